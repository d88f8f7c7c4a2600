"""Hands the leader's probes to worker processes, as many as the load needs.

1. While no worker is ready, the leader probes on its own loop.
2. All probes of an address go to the same worker, as long as the set of workers does
   not change. The workers share the replica's budget of kept connections.
3. If a worker loses a probe, for example by crashing, the leader repeats the probe in
   its own process, so no probe is lost twice. A request that must not be repeated
   counts as inconclusive instead. The leader then makes that check's next probe itself,
   since a second inconclusive result would raise an alert.
4. The leader collects the DNS answers of all workers, and sends them with the probes.
   So a check that moves to another process during a DNS outage still has its host's
   last known addresses.
5. Workers repeat passing checks by themselves: see ``standing_orders``.
"""

import asyncio
import time
from collections import deque
from collections.abc import Awaitable, Callable
from functools import partial
from itertools import count
from math import inf

import structlog

from registry.health.probes.resolver import Resolver
from registry.health.scheduler import MAX_AT_ONCE
from registry.health.standing_orders import StandingOrder, StandingOrders
from registry.health.workers.backlog import Backlog
from registry.health.workers.count import WorkerCount
from registry.health.workers.process import TICK_S, Answer, Program, WorkerProcess
from registry.ports import Prober, ProbeResult, ProbeTarget

LOST = ProbeResult(False, "a worker of the registry failed", is_inconclusive=True)
MAX_LOST = 4 * MAX_AT_ONCE
REPEAT_BURST = 8
# The pause before a failed worker is restarted doubles with each failure. It is reset
# after FORGET_AFTER_S without a failure.
FIRST_PAUSE_S, MAX_PAUSE_S, FORGET_AFTER_S = 0.5, 60.0, 120.0
REAP_WITHIN_S = 1.0
WARN_EACH_S = 3_600.0
# Checks are delegated to workers only while this much memory is spare. Each delegated
# check takes 1 kB in its worker. Scarce memory is better spent on the workers
# themselves and on probes in flight.
SPARE_FOR_ORDERS_BYTES = 128 * 2**20

# The pool needs to know how much CPU the probes take. It cannot time the probes that
# the leader runs itself, because their steps are interleaved with all the leader's
# other work. So it estimates: each probe has a cost in units of work
# (`ProbeTarget.work`), and the workers measure the CPU time per unit. Until they have
# run MEASURED_WORK units, a unit is assumed to take FIRST_COST_S.
FIRST_COST_S, MEASURED_WORK = 0.000_25, 1_000
# The load is averaged over this many intervals of TICK_S.
LOAD_TICKS = 4

log = structlog.get_logger()


class WorkerPool:
    """The leader's pool of worker processes, which exist only while ``run`` runs."""

    def __init__(
        self,
        local: Prober,
        keep_share: Callable[[float], None],
        resolver: Resolver,
        program: Program,
        rule: WorkerCount,
    ) -> None:
        """``local`` is the prober in this process, and ``resolver`` is its resolver.

        ``keep_share(share)`` sets the fraction of the connection pool that ``local``
        may use.
        """
        self._local, self._keep_share = local, keep_share
        self._resolver, self._program = resolver, program
        self._rule, self._wanted = rule, 0
        # The memory that neither the replica nor its workers use.
        self.spare_bytes = inf
        self._workers: dict[WorkerProcess, asyncio.Task[None]] = {}
        self._ready: list[WorkerProcess] = []
        self.standing: StandingOrders | None = None
        self.room = 0
        self._numbers = count()
        self._repeats = Backlog(REPEAT_BURST)
        self._lost: set[ProbeTarget] = set()
        self._failures = 0
        self._failed_s, self._pause_s = -FORGET_AFTER_S, 0.0
        # Running totals: the ``ProbeTarget.work`` of all probes, and the CPU time of
        # all workers.
        self._work, self._cpu_s = 0, 0.0
        # The values of ``_work`` and ``_cpu_s`` when the current cost measurement
        # began.
        self._measured_from = 0, 0.0
        self._cost_s = FIRST_COST_S

    def probe(self, target: ProbeTarget) -> Awaitable[ProbeResult]:
        self._work += target.work
        if self._lost and target in self._lost:
            self._lost.remove(target)
        elif self._ready:
            worker = self._worker_of(target.host, target.port)
            return worker.probe(next(self._numbers), target)
        return self._local.probe(target)

    @property
    def take_orders(self) -> bool:
        if self.spare_bytes < SPARE_FOR_ORDERS_BYTES:
            return False
        return bool(self._ready) and all(worker.has_room for worker in self._ready)

    @property
    def repeating(self) -> int:
        return sum([worker.repeating for worker in self._ready])

    def stand(self, order: StandingOrder) -> None:
        worker = self._worker_of(order.target.host, order.target.port)
        worker.instructions().orders.append(order)

    def recall(self, number: int, host: str, port: int) -> None:
        if self._ready:
            self._worker_of(host, port).instructions().recalled.append(number)

    def end_orders(self) -> None:
        for worker in self._ready:
            worker.end_orders()
        if self.standing is not None:
            self.standing.all_ended()

    def _worker_of(self, host: str, port: int) -> WorkerProcess:
        return self._ready[hash((host, port)) % len(self._ready)]

    async def run(self) -> None:
        """Adjust the number of workers to the load. When cancelled, stop them all."""
        # Backdate the first sample, so that even the first average covers a whole
        # window. Otherwise a short burst at the start would count as a high load.
        first = time.monotonic() - LOAD_TICKS * TICK_S, self._work
        samples, warn_at_s = deque([first], LOAD_TICKS), -inf
        try:
            while True:
                self._measure_cost()
                now_s, (since_s, work) = time.monotonic(), samples[0]
                samples.append((now_s, self._work))
                cores = (self._work - work) * self._cost_s / (now_s - since_s)
                running = len(self._workers)
                self._resize(self._rule.wanted(now_s, cores, running, self.spare_bytes))
                if self._rule.for_load > self._wanted and now_s >= warn_at_s:
                    warn_at_s = now_s + WARN_EACH_S
                    log.warning(
                        "Too little memory for health check workers",
                        workers=self._wanted,
                        needed=self._rule.for_load,
                    )
                await asyncio.sleep(TICK_S)
        finally:
            self._resize(0)

    async def close(self) -> None:
        """Kill and reap the workers that are left."""
        if tasks := list(self._workers.values()):
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks, timeout=REAP_WITHIN_S)

    def restart_with(self, program: Program) -> None:
        """Replace all workers. The old workers first finish their running probes."""
        self._program = program
        for worker in self._workers:
            worker.retire()

    def pids(self) -> list[int]:
        """Return the process ids of all workers, even starting or stopping ones."""
        return [worker.pid for worker in self._workers if worker.pid]

    def limit_memory(self, spare_bytes: float, max_kept_tls: int) -> None:
        """Set the spare memory, and how many TLS connections all workers may keep."""
        self.spare_bytes = spare_bytes
        for worker in self._workers:
            worker.max_kept_tls = max_kept_tls

    def lag_s(self) -> float:
        """Return how long probes wait here before they begin."""
        return max([self._repeats.lag_s, *(worker.lag_s for worker in self._ready)])

    def counters(self) -> dict[str, float]:
        """Return the current value of each metric, by its name."""
        return {
            "registry_health_workers": float(len(self._ready)),
            "registry_health_worker_failures_total": float(self._failures),
            "registry_health_worker_cpu_seconds_total": self._cpu_s,
        }

    def count_use(self, cpu_s: float, work: int) -> None:
        self._work += work
        self._cpu_s += cpu_s

    def _measure_cost(self) -> None:
        work, cpu_s = self._measured_from
        if self._ready and self._work - work >= MEASURED_WORK:
            cost_s = (self._cpu_s - cpu_s) / (self._work - work)
            # We count a probe's work when we hand the probe out, but the worker may
            # spend the CPU time some time later. One measurement can therefore be off,
            # so use a moving average.
            self._cost_s += (cost_s - self._cost_s) / 4
            self._measured_from = self._work, self._cpu_s

    def _resize(self, wanted: int) -> None:
        if wanted != self._wanted:
            log.info("Number of health check workers changes", workers=wanted)
        self._wanted = wanted
        staying = [worker for worker in self._workers if not worker.is_leaving]
        for worker in staying[wanted:]:
            worker.retire()
            if self.spare_bytes < 0:
                self._workers[worker].cancel()
        # Start at most one worker per tick, as starting one briefly blocks the loop.
        if len(staying) < wanted and time.monotonic() >= self._failed_s + self._pause_s:
            worker = WorkerProcess(self._resolver, self)
            task = self._workers[worker] = asyncio.create_task(self._employ(worker))
            task.add_done_callback(lambda _: self._workers.pop(worker))

    async def _employ(self, worker: WorkerProcess) -> None:
        reason = await worker.run(self._program)
        if worker.is_leaving:
            return
        since_s = time.monotonic() - self._failed_s
        if since_s >= FORGET_AFTER_S:
            self._pause_s = FIRST_PAUSE_S
        # If several workers fail within one pause, double the pause only once.
        elif since_s >= self._pause_s:
            self._pause_s = min(MAX_PAUSE_S, 2 * self._pause_s)
        self._failed_s += since_s
        self._failures += 1
        log.warning(
            "Health check worker failed",
            reason=reason,
            effect="the others probe" if self._ready else "the leader probes",
            restart_in_s=self._pause_s,
        )

    def share_out(self) -> None:
        ready = [worker for worker in self._workers if worker.is_ready]
        if bool(ready) != bool(self._ready):
            self._keep_share(0.0 if ready else 1.0)
            self._measured_from = self._work, self._cpu_s
        if ready != self._ready:
            self.end_orders()
        self._ready = ready
        for worker in ready:
            worker.kept_share = 1 / len(ready)
            worker.unsent_hosts = list(self._resolver.of_redirects)

    def recover(self, number: int, target: ProbeTarget, answer: Answer) -> None:
        if answer.done():
            return
        if target.may_be_repeated:
            self._repeats.add(
                number, target.work, partial(self._repeat, target, answer)
            )
            answer.add_done_callback(lambda _: self._repeats.cancel(number))
            return
        if len(self._lost) >= MAX_LOST:
            self._lost.pop()
        self._lost.add(target)
        answer.set_result(LOST)

    async def _repeat(self, target: ProbeTarget, answer: Answer) -> None:
        result = await self._local.probe(target)
        if not answer.done():
            answer.set_result(result)
