"""Lets workers repeat the checks that pass, so that a pass costs the leader little.

    scheduler --passed, and nothing to do--> worker --the same pass--> reported in bulk
        ^----------- anything else ------------'

A *standing order* tells a worker to probe a check at its interval. The worker decides
nothing. It returns the check to the leader as soon as a result differs from the last
one, or if it has no capacity for the probe. The leader then handles the check as usual.

1. A check is in the scheduler or has one standing order, never both.
2. Only a reported pass renews a lease. An order by itself proves nothing.
3. The leader recalls an order when anything happens to its instance. A probe in
   progress finishes, and its result comes back with the check.
4. All orders end when the set of workers changes, as when one dies or hangs. The checks
   keep their due times, so they count as late. A probe may then be made twice, so a
   request that must not be repeated gets no order.
5. Orders run only while the workers use less than half of the probe limit, and their
   probes count against the scheduler's limit. So only the scheduler has to deal with a
   shortage.
6. A worker that lacks CPU keeps its orders, and reports its lag. Returning them would
   cost more CPU, so the overload would never end. The leader recalls an order before
   its lease could end.
"""

import asyncio
from collections.abc import Sequence
from itertools import count
from math import inf
from typing import Protocol

import msgspec

from registry.health.running_check import RunningCheck
from registry.health.scheduler import HURRIED_TURN_WORK, Scheduler
from registry.ports import Clock, Prober, ProbeResult, ProbeTarget

# The number of the order, when the probe began, and how long it took.
Pass = tuple[int, float, float]
# The number of the order, when its last probe began, and that probe's result if it has
# not been reported as a pass.
Returned = tuple[int, float, ProbeResult | None]

# A worker may outlive a leadership, so no number is used twice.
_numbers = count(1)


class StandingOrder(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """An order to probe one check periodically.

    Times are monotonic, and the same in all processes.
    """

    number: int
    target: ProbeTarget
    # See ``RunningCheck.holder``.
    holder: str
    due_s: float
    period_s: float
    # The result that the leader last saw. A different result ends the order.
    cause: str
    is_warning: bool


class Workers(Prober, Protocol):
    """Other processes that probe. They report to ``standing``, if there is one."""

    standing: StandingOrders | None
    # The workers start no probe for an order while they have this many probes in total.
    room: int

    @property
    def take_orders(self) -> bool:
        """True if there are workers, with capacity and memory for more orders."""

    @property
    def repeating(self) -> int:
        """The number of standing-order probes in flight, as last reported."""

    def stand(self, order: StandingOrder) -> None:
        """Give an order to the worker of its address."""

    def recall(self, number: int, host: str, port: int) -> None:
        """Ask the worker of an address to return an order."""

    def end_orders(self) -> None:
        """Make all workers forget their orders, and tell ``standing``."""


class Owner(Protocol):
    """Judges the checks."""

    def passed_again(self, checked: RunningCheck, at_s: float, took_s: float) -> None:
        """Take a pass of a check that keeps its order."""

    def probed(
        self, checked: RunningCheck, result: ProbeResult, started_s: float
    ) -> None:
        """Take a result, and enter the check again."""


class _Given(msgspec.Struct, gc=False):
    checked: RunningCheck
    period_s: float
    due_s: float
    # For a recalled order, the latest time for the check's next probe.
    by_s: float = inf


class StandingOrders:
    """The standing orders of the current leader. Empty if there are no workers."""

    def __init__(
        self,
        owner: Owner,
        scheduler: Scheduler[RunningCheck],
        workers: Workers | None,
        clock: Clock,
        max_at_once: int,
    ) -> None:
        self._owner, self._scheduler = owner, scheduler
        self._workers, self._clock = workers, clock
        self._given: dict[int, _Given] = {}
        # The orders that the workers have dropped, and since when the oldest has been
        # waiting to return to the scheduler.
        self._ended: list[int] = []
        self._ended_s = inf
        self._has_ended = asyncio.Event()
        self.limit(max_at_once)
        if workers is not None:
            workers.standing = self

    def __len__(self) -> int:
        return len(self._given)

    @property
    def repeating(self) -> int:
        """See ``Workers.repeating``."""
        return 0 if self._workers is None else self._workers.repeating

    @property
    def has_room(self) -> bool:
        """True if a worker can take an order now."""
        return self._workers is not None and self._workers.take_orders

    @property
    def lag_s(self) -> float:
        """How long checks have been neither with a worker nor in the scheduler."""
        return max(0.0, self._clock.now_s() - self._ended_s)

    def limit(self, max_at_once: int) -> None:
        """Change the limit on all concurrent probes, including the scheduler's."""
        self._max_at_once = max_at_once
        if self._workers is not None:
            self._workers.room = max_at_once // 2
        self.share_room()

    def share_room(self) -> None:
        """Give the scheduler the part of the limit that standing orders do not use."""
        most = self._max_at_once
        self._scheduler.limit(most - min(self.repeating, most // 2))

    def give(
        self, checked: RunningCheck, result: ProbeResult, due_s: float, period_s: float
    ) -> None:
        """Move a check that has just passed to a worker. Requires ``has_room``."""
        target = checked.plan.target
        if self._workers is None or not target.may_be_repeated:
            return
        self._scheduler.drop(checked)
        number = checked.order = next(_numbers)
        self._given[number] = _Given(checked, period_s, due_s)
        expected = result.cause, result.is_warning
        order = StandingOrder(
            number, target, checked.holder(), due_s, period_s, *expected
        )
        self._workers.stand(order)

    def recall(self, checked: RunningCheck, by_s: float = inf) -> None:
        """Get a check back if it has an order, and probe it by ``by_s``."""
        given = self._given.get(checked.order)
        if given is not None and self._workers is not None:
            given.by_s = min(given.by_s, by_s)
            self._workers.recall(checked.order, checked.plan.host, checked.plan.port)

    def drop(self, checked: RunningCheck) -> None:
        """End the order of a check that no longer exists, and ignore its results."""
        self.recall(checked)
        self._given.pop(checked.order, None)

    def take_passes(self, passes: Sequence[Pass]) -> None:
        """Process the passes in a worker's report."""
        find, passed_again = self._given.get, self._owner.passed_again
        try:
            for number, started_s, took_s in passes:
                if (given := find(number)) is not None:
                    given.due_s = started_s + given.period_s
                    passed_again(given.checked, started_s + took_s, took_s)
        except Exception as defect:
            self._scheduler.fail(defect)

    def take_back(self, returned: Sequence[Returned]) -> None:
        """Process the checks that a worker has returned. Call after ``take_passes``."""
        try:
            for number, started_s, result in returned:
                if (given := self._given.pop(number, None)) is None:
                    continue
                given.checked.order = 0
                if result is None:
                    due_s = min(given.due_s, given.by_s)
                    self._scheduler.enter(given.checked, due_s, is_ailing=False)
                else:
                    self._owner.probed(given.checked, result, started_s)
        except Exception as defect:
            self._scheduler.fail(defect)

    def all_ended(self) -> None:
        """Note that the workers have forgotten all orders."""
        self._ended = list(self._given)
        self._ended_s = min(self._ended_s, self._clock.now_s())
        self._has_ended.set()

    async def run(self) -> None:
        """Move the checks of ended orders to the scheduler, until cancelled."""
        while True:
            await self._has_ended.wait()
            self.share_room()
            while numbers := self._ended[-HURRIED_TURN_WORK:]:
                del self._ended[-HURRIED_TURN_WORK:]
                self.take_back([(number, 0.0, None) for number in numbers])
                await asyncio.sleep(0)
            self._has_ended.clear()
            self._ended_s = inf

    def close(self) -> None:
        """End all orders, because this replica no longer leads."""
        self._given.clear()
        if self._workers is not None:
            self._workers.standing = None
            self._workers.end_orders()
