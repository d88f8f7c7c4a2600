"""Lets workers repeat the checks that pass, so that a pass costs the leader little.

    scheduler --passed, and nothing to do--> worker --the same pass--> reported in bulk
        ^----------- anything else ------------'

A *standing order* tells a worker process to probe a check at its interval. The worker
decides nothing. It returns the check to the leader as soon as a result differs from the
previous result, or if it has no capacity for the probe. The leader then handles the
check as usual.

1. A check is in the scheduler or has one standing order, never both.
2. Only a reported pass renews a lease. Having a standing order does not renew it.
3. The leader recalls an order when anything happens to its instance. A probe in
   progress finishes, and its result comes back with the check.
4. All orders end when the set of workers changes, for example when a worker dies or
   hangs. The checks keep their due times, so any delay shows as lag. A probe may then
   be made twice, so a check whose request must not be repeated never gets an order.
5. Orders run only while the workers use less than half of the probe limit, and the
   orders' probes count against the scheduler's limit. So only the scheduler has to deal
   with reaching the limit.
6. A worker that lacks CPU keeps its orders, and reports its lag. Returning the orders
   would cost more CPU, so the overload would never end. The leader recalls an order
   before the instance's lease could end.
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

# A passed probe, as a worker reports it: (number of the standing order, start time,
# duration).
Pass = tuple[int, float, float]
# A check that a worker hands back to the leader: (number of the standing order, start
# time of its last probe, that probe's result). The last field is None if the leader has
# no result to handle.
Returned = tuple[int, float, ProbeResult | None]

# Numbers for standing orders. A worker may outlive a term of leadership, so no number
# is ever used twice.
_numbers = count(1)


class StandingOrder(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """Tells a worker process to probe one check periodically.

    Times come from the monotonic clock, which is the same in all processes.
    """

    number: int
    target: ProbeTarget
    # The probe limit is shared fairly among services (see `fair_queue`). This is the
    # service name that this check's probes are counted under.
    holder: str
    due_s: float
    period_s: float
    # ``cause`` and ``is_warning`` describe the last result that the leader saw. If a
    # probe has a different result, the worker hands the check back.
    cause: str
    is_warning: bool


class Workers(Prober, Protocol):
    """The worker processes that probe for the leader.

    They report the results of repeated checks to ``standing``, unless that is None.
    """

    standing: StandingOrders | None
    # While the workers together run at least this many probes, they start no probe for
    # a standing order.
    room: int

    @property
    def take_orders(self) -> bool:
        """True if workers exist, with the capacity and memory to repeat more checks."""

    @property
    def repeating(self) -> int:
        """How many probes are in flight that the workers started by themselves."""

    def stand(self, order: StandingOrder) -> None:
        """Give a standing order to the worker that handles its target's address."""

    def recall(self, number: int, host: str, port: int) -> None:
        """Ask the worker that handles this address to hand a repeated check back."""

    def end_orders(self) -> None:
        """Make all workers stop repeating checks, and notify ``standing``."""


class Owner(Protocol):
    """The component that handles the results of the checks."""

    def passed_again(self, checked: RunningCheck, at_s: float, took_s: float) -> None:
        """Handle a pass of a check that a worker continues to repeat."""

    def probed(
        self, checked: RunningCheck, result: ProbeResult, started_s: float
    ) -> None:
        """Handle a probe's result, and schedule the check's next probe."""


class _Given(msgspec.Struct, gc=False):
    checked: RunningCheck
    period_s: float
    due_s: float
    # When we ask the worker to hand the check back, we can set a deadline for the
    # check's next probe. This is that deadline, or infinity if there is none.
    by_s: float = inf


class StandingOrders:
    """The checks that the current leader has delegated to worker processes."""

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
        # The numbers of the standing orders that the workers have dropped. The checks
        # of those orders must return to the scheduler. ``_ended_s`` is when the first
        # of these checks began to wait for that.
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
        """True if another check can be delegated to a worker now."""
        return self._workers is not None and self._workers.take_orders

    @property
    def lag_s(self) -> float:
        """How long the checks that the workers have dropped have been waiting.

        These checks are not probed until ``run`` has put them back into the scheduler.
        """
        return max(0.0, self._clock.now_s() - self._ended_s)

    def limit(self, max_at_once: int) -> None:
        """Change the limit on all concurrent probes, including the scheduler's."""
        self._max_at_once = max_at_once
        if self._workers is not None:
            self._workers.room = max_at_once // 2
        self.share_room()

    def share_room(self) -> None:
        """Give the scheduler the part of the probe limit that workers do not use."""
        most = self._max_at_once
        self._scheduler.limit(most - min(self.repeating, most // 2))

    def give(
        self, checked: RunningCheck, result: ProbeResult, due_s: float, period_s: float
    ) -> None:
        """Delegate a check to a worker after a passed probe. Requires ``has_room``."""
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
        """Take a check back if a worker has it, and probe it by ``by_s``."""
        given = self._given.get(checked.order)
        if given is not None and self._workers is not None:
            given.by_s = min(given.by_s, by_s)
            self._workers.recall(checked.order, checked.plan.host, checked.plan.port)

    def drop(self, checked: RunningCheck) -> None:
        """Stop repeating a check that no longer exists, and ignore its results."""
        self.recall(checked)
        self._given.pop(checked.order, None)

    def take_passes(self, passes: Sequence[Pass]) -> None:
        """Process the passed probes that a worker has reported."""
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
        """Note that the workers no longer repeat any check."""
        self._ended = list(self._given)
        self._ended_s = min(self._ended_s, self._clock.now_s())
        self._has_ended.set()

    async def run(self) -> None:
        """Reschedule the checks that the workers have dropped, until cancelled."""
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
        """Make the workers stop repeating checks, as this replica no longer leads."""
        self._given.clear()
        if self._workers is not None:
            self._workers.standing = None
            self._workers.end_orders()
