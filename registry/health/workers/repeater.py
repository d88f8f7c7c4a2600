"""Inside a worker process: repeats the passing checks that the leader has delegated.

The module ``standing_orders`` has the rules.
"""

import asyncio
from functools import partial
from math import inf
from typing import Protocol

from registry.health.guarded_prober import DEFECT
from registry.health.scheduler import MAX_AT_ONCE, Scheduler
from registry.health.standing_orders import StandingOrder
from registry.health.workers.backlog import Probing
from registry.health.workers.messages import Instructions, Progress
from registry.ports import Clock, ProbeResult, ProbeTarget

# If the leader sends nothing for this long, the worker stops repeating checks. The
# leader may have stalled, and another leader may be running the checks by then.
LEADER_SILENT_S = 2.0
# PASS_WAITS_S is the longest delay before the worker reports a passed probe.
# RETURN_WAITS_S is the longest delay before the worker hands a check back to the
# leader.
PASS_WAITS_S, RETURN_WAITS_S = 0.1, 0.005


class Process(Protocol):
    """The worker process that a repeater runs in."""

    # How many probes the worker is running, including those without a standing order.
    running: int

    def queue(self, work: int, probing: Probing) -> None:
        """Queue ``probing`` behind the worker's other probes."""

    async def probe(self, target: ProbeTarget) -> ProbeResult | None:
        """Probe once; return None if it failed in a way that may be our own fault."""

    def report_within(self, wait_s: float) -> None:
        """Send the leader a report within ``wait_s``."""


class Repeater:
    """Probes each delegated check at its interval, until the result changes.

    Invariant: a delegated check is in the scheduler, is being probed, or was handed
    back to the leader.
    """

    def __init__(self, process: Process, clock: Clock) -> None:
        self._loop = asyncio.get_running_loop()
        self._process, self._clock = process, clock
        self.scheduler: Scheduler[int] = Scheduler(
            self, self, clock, MAX_AT_ONCE, lambda number: self._orders[number].holder
        )
        self._orders: dict[int, StandingOrder] = {}
        self._probing: set[int] = set()
        self._room, self._heard_s = 0, -inf
        self._progress = Progress()

    def follow(self, instructions: Instructions) -> None:
        """Apply the leader's instructions."""
        self._room, self._heard_s = instructions.room, self._clock.now_s()
        if instructions.ends_all:
            self._orders.clear()
            self.scheduler.clear()
        for order in instructions.orders:
            self._orders[order.number] = order
            self.scheduler.enter(order.number, order.due_s, is_ailing=False)
        for number in instructions.recalled:
            if self._orders.pop(number, None) and number not in self._probing:
                self.scheduler.drop(number)
                self._return(number)

    def take_progress(self) -> Progress:
        """Return what has happened since the last call."""
        progress, self._progress = self._progress, Progress()
        progress.repeating = len(self._probing)
        progress.has_room = self._process.running < self._room
        return progress

    def target(self, number: int) -> ProbeTarget:
        self._probing.add(number)
        return self._orders[number].target

    def probe(self, target: ProbeTarget) -> asyncio.Future[ProbeResult]:
        answer = self._loop.create_future()
        self._process.queue(target.work, partial(self._probe, target, answer))
        return answer

    async def _probe(
        self, target: ProbeTarget, answer: asyncio.Future[ProbeResult]
    ) -> None:
        result = None
        is_led = self._clock.now_s() < self._heard_s + LEADER_SILENT_S
        if is_led and self._process.running < self._room:
            self._progress.work += target.work
            self._process.report_within(PASS_WAITS_S)
            result = await self._process.probe(target)
        if not answer.done():
            answer.set_result(result or DEFECT)

    def probed(self, number: int, result: ProbeResult, started_s: float) -> None:
        self._probing.remove(number)
        order = self._orders.get(number)
        if order is None or not _is_expected(result, order):
            # Hand the check back. An inconclusive result is left out, so that the
            # leader schedules another probe.
            self._return(number, started_s, None if result.is_inconclusive else result)
            return
        took_s = result.took_s or self._clock.now_s() - started_s
        self._progress.passes.append((number, started_s, took_s))
        self.scheduler.enter(number, started_s + order.period_s, is_ailing=False)
        self._process.report_within(PASS_WAITS_S)

    def _return(
        self, number: int, started_s: float = 0.0, result: ProbeResult | None = None
    ) -> None:
        self._orders.pop(number, None)
        self._progress.returned.append((number, started_s, result))
        self._process.report_within(RETURN_WAITS_S)


def _is_expected(result: ProbeResult, order: StandingOrder) -> bool:
    is_same = result.cause == order.cause and result.is_warning == order.is_warning
    return result.passed and is_same
