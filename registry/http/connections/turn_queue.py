"""A queue for work that may use only a part of each turn of the event loop.

    work --room in this turn--> starts at once
         --no room--> waits --some in each turn--> starts
                            --waited too long--> Overloaded

A turn is one iteration of the event loop. Raft runs on the same loop, and followers
start an election after a few tenths of a second of silence. So a turn must stay short,
however many clients there are. Excess work is queued instead of refused: waiting costs
nothing, while a refused client sends its request again at once.

A short queue is first come, first served. In a long queue, the oldest client is about
to give up. The work for that client would be wasted if it were served first, and the
queue would never get shorter. So a long queue serves the newest first (adaptive LIFO).
Now and then it still serves the oldest, so that a patient client is not starved.
"""

import asyncio
from collections import OrderedDict
from collections.abc import Callable
from typing import NamedTuple

from registry.errors import Overloaded
from registry.limits.overload import LONG_WAIT_S
from registry.ports import Clock

# The maximum number of waiters refused per iteration of the event loop, because a
# refusal also takes time.
MAX_REFUSED_PER_TURN = 16
# How often a queue checks whether it may continue, while ``is_held_back`` pauses it.
HELD_BACK_S = 0.005


class Share(NamedTuple):
    """A share of the event loop.

    At most ``starts`` pieces of work may begin in each period. A period is ``turns``
    iterations of the loop.
    """

    starts: int
    turns: int
    # Work that has waited this long is refused.
    max_wait_s: float
    # If a small piece of work starts without waiting, it counts as only this fraction
    # of one start.
    small_costs: float = 1
    # While the queue is long, it serves the newest waiter first. But one in every
    # ``oldest_every`` starts goes to the oldest waiter.
    oldest_every: int = 4


class TurnQueue:
    """A queue that starts work no faster than its ``Share`` allows.

    The share is counted per period, which is ``Share.turns`` iterations of the event
    loop.

    Invariant: if any work is waiting, or has started in the current period, then the
    callback that begins the next period is scheduled.
    """

    def __init__(
        self, share: Share, clock: Clock, on_refused: Callable[[], None]
    ) -> None:
        self._loop = asyncio.get_running_loop()
        self._clock = clock
        self._share = share
        self._on_refused = on_refused
        # How many more pieces of work may start in the current period.
        self.room: float = share.starts
        # The number of loop iterations until the next period, or 0 if no period is
        # scheduled.
        self._turns_left = 0
        self._starts = 0
        # While this returns True, the queue is paused: ``room`` is not refilled.
        self.is_held_back: Callable[[], bool] = bool
        # Each piece of waiting work, with the time of its arrival.
        self._waiting: OrderedDict[asyncio.Future[None] | Callable[[], None], float] = (
            OrderedDict()
        )

    def __len__(self) -> int:
        return len(self._waiting)

    def waited_s(self) -> float:
        """Return how long the oldest waiter has waited."""
        now_s = self._clock.now_s()
        return now_s - next(iter(self._waiting.values()), now_s)

    def enter(self, *, is_small: bool = False) -> bool:
        """Return True if a piece of work may start now."""
        if self._waiting or self.room <= 0:
            return False
        self.room -= self._share.small_costs if is_small else 1
        if not self._turns_left:
            self._schedule()
        return True

    def wait(self) -> asyncio.Future[None]:
        """Return a future that is done when a piece of work may start.

        It fails with Overloaded after ``max_wait_s``. Cancel it to leave the queue.
        """
        waiter: asyncio.Future[None] = self._loop.create_future()
        self._waiting[waiter] = self._clock.now_s()
        waiter.add_done_callback(self._remove)
        self._schedule()
        return waiter

    # ``renew`` and ``call`` are an alternative to ``enter`` and ``wait``, for work that
    # is very short. For such work, scheduling a callback in each loop iteration would
    # be a measurable overhead. These two methods do not charge for the work, so the
    # calling code must subtract the cost from ``room`` itself.

    def renew(self) -> bool:
        """Refill ``room`` and return True, unless a refill is already scheduled.

        Call this when ``room`` is used up. The refill happens at once, possibly in the
        same iteration of the event loop that used up ``room``. So one iteration can
        start up to twice as much work as the share allows.
        """
        if self._turns_left:
            return False
        self.room = self._share.starts
        self._schedule()
        return True

    def call(self, start: Callable[[], None]) -> None:
        """Call ``start`` as soon as the budget allows, however long that takes."""
        self._waiting.setdefault(start, self._clock.now_s())
        self._schedule()

    def _remove(self, waiter: asyncio.Future[None]) -> None:
        self._waiting.pop(waiter, None)

    def _schedule(self) -> None:
        if not self._turns_left:
            self._turns_left = self._share.turns
            self._loop.call_soon(self._turn)

    def _turn(self) -> None:
        self._turns_left -= 1
        if self._turns_left:
            self._loop.call_soon(self._turn)
            return
        if self.is_held_back():
            self._turns_left = 1
            self._loop.call_later(HELD_BACK_S, self._turn)
            return
        self.room = self._share.starts
        try:
            self._start_waiting()
        finally:  # Keep serving the other waiters, even if a callback has raised.
            if self._waiting or self.room < self._share.starts:
                self._schedule()

    def _start_waiting(self) -> None:
        refused, max_wait_s = 0, self._share.max_wait_s
        while self._waiting and self.room > 0 and refused < MAX_REFUSED_PER_TURN:
            waited_s = self.waited_s()
            is_in_time = waited_s <= max_wait_s
            self._starts += is_in_time
            is_long = is_in_time and waited_s > LONG_WAIT_S
            takes_newest = is_long and self._starts % self._share.oldest_every != 0
            waiter, _ = self._waiting.popitem(last=takes_newest)
            if not isinstance(waiter, asyncio.Future):
                waiter()
            elif waiter.done():
                continue
            elif is_in_time:
                waiter.set_result(None)
                self.room -= 1
            else:
                self._on_refused()
                waiter.set_exception(Overloaded("too many requests are waiting"))
                refused += 1
