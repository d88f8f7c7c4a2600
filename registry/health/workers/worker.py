"""The worker process: it runs the leader's probes, and reports their results."""

import asyncio
import time
from functools import partial
from itertools import count
from math import inf

from msgspec.structs import replace

from registry.health.guarded_prober import GuardedProber
from registry.health.probes.prober import TableProber
from registry.health.probes.resolver import Resolution
from registry.health.workers.backlog import Backlog, Probing
from registry.health.workers.messages import Order, Report, framed, receive
from registry.health.workers.repeater import Repeater
from registry.ports import Clock, ProbeResult, ProbeTarget

BURST = 64
# How long the worker delays a result to collect further results, so that the leader
# wakes up only once for all of them.
GATHER_S = 0.025
# The worker sends a report at least this often, even without results, so that the
# leader knows that it is alive.
REPORT_EACH_S = 0.5
# The interval of a timer that detects stalls. The event loop counts as stalled if two
# intervals pass without the timer firing.
BEAT_S = 0.05


class Worker:
    """Runs the probes in a worker process. Create it in a running event loop."""

    def __init__(self, prober: TableProber, clock: Clock) -> None:
        self._loop = asyncio.get_running_loop()
        self._prober = prober
        self._guarded = GuardedProber(prober, clock)
        self._names: dict[str, Resolution] = {}
        prober.resolver.on_answer = self._names.__setitem__
        self._backlog = Backlog(BURST)
        self._results: list[tuple[int, ProbeResult | None]] = []
        self._must_report = asyncio.Event()
        self._gathering: asyncio.TimerHandle | None = None
        self._report_at_s = inf
        self._beating: asyncio.TimerHandle | None = None
        self._awake_s = time.monotonic()
        # The total time for which the loop was stalled or idle.
        self._stalled_s = 0.0
        self.running = 0
        self._repeater = Repeater(self, clock)
        # The probes that the worker repeats by itself get negative numbers, so that
        # they cannot collide with the numbers of the leader's probes.
        self._own_numbers = count(-1, -1)

    async def run(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        """Work until the leader closes the connection."""
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(self._report(writer))
                group.create_task(self._repeater.scheduler.run())
                await self._take_orders(reader)
        except* EOFError, OSError:
            pass

    async def _take_orders(self, reader: asyncio.StreamReader) -> None:
        share = 1.0
        while True:
            order = await receive(reader, Order)
            if order.kept_share != share:
                share = order.kept_share
                self._prober.keep_share(share)
            self._prober.kept.limit_tls(order.max_kept_tls)
            self._prober.resolver.learn(order.names)
            for number, target in order.probes:
                self._backlog.add(
                    number, target.work, partial(self._answer, number, target)
                )
            for number in order.cancelled:
                self._backlog.cancel(number)
            self._repeater.follow(order.standing)

    def queue(self, work: int, probing: Probing) -> None:
        self._backlog.add(next(self._own_numbers), work, probing)

    async def _answer(self, number: int, target: ProbeTarget) -> None:
        result = await self.probe(target)
        self._results.append((number, result))
        # No other probe is queued or running, so report now instead of waiting for more
        # results.
        if len(self._backlog) == 1:
            self._must_report.set()
        else:
            self.report_within(GATHER_S)

    async def probe(self, target: ProbeTarget) -> ProbeResult | None:
        # Import the gRPC library first, so that the import does not use up the probe's
        # timeout.
        if target.kind == "grpc":
            await self._prober.load_grpc()
        if self._beating is None:
            self._beat()
        began_s, stalled_s = self._note_time(), self._stalled_s
        self.running += 1
        try:
            result = await self._guarded.probe(target)
        finally:
            self.running -= 1
        result = replace(result, took_s=self._note_time() - began_s)
        # Discard a failure if this process was stalled for much of the probe. A stall
        # shortens the time that the target has to respond, even if the stall ends
        # before the timeout.
        has_stalled = self._stalled_s - stalled_s > target.timeout_s / 4
        is_valid = result.passed or not (has_stalled or result.is_inconclusive)
        if len(self._backlog) == 1:
            self._stop_beating()
        return result if is_valid else None

    def report_within(self, wait_s: float) -> None:
        if (at_s := self._loop.time() + wait_s) < self._report_at_s:
            if self._gathering is not None:
                self._gathering.cancel()
            self._report_at_s = at_s
            self._gathering = self._loop.call_later(wait_s, self._must_report.set)

    def _note_time(self) -> float:
        now_s = time.monotonic()
        if now_s - self._awake_s > 2 * BEAT_S:
            self._stalled_s += now_s - self._awake_s
        self._awake_s = now_s
        return now_s

    def _stop_beating(self) -> None:
        if self._beating is not None:
            self._beating.cancel()
            self._beating = None

    def _beat(self) -> None:
        """Run the timer that detects stalls of the event loop.

        The timer is set again only while there are probes, since waking up is costly.
        """
        self._note_time()
        is_needed = len(self._backlog) > 0
        self._beating = self._loop.call_later(BEAT_S, self._beat) if is_needed else None

    async def _report(self, writer: asyncio.StreamWriter) -> None:
        cpu_s = time.process_time()
        while True:
            self._must_report.clear()
            self._report_at_s = inf
            self.report_within(REPORT_EACH_S)
            results, self._results = self._results, []
            before_s, cpu_s = cpu_s, time.process_time()
            now_s = time.monotonic()
            lag_s = self._backlog.lag_s + self._repeater.scheduler.lag_s
            used_s, progress = cpu_s - before_s, self._repeater.take_progress()
            report = Report(results, self._names, used_s, lag_s, now_s, progress)
            writer.write(framed(report))
            self._names.clear()
            await writer.drain()
            await self._must_report.wait()
