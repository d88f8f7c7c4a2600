"""Runs a benchmark in steps.

Each step ramps up to a number of instances (its *size*), holds that size, and checks
the limits.
"""

import asyncio
import random
import secrets
import string
import time
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from itertools import count

from msgspec import Struct

from registry.loadtest.bench import results
from registry.loadtest.bench.guard import Guard
from registry.loadtest.bench.mix import Mix, Share
from registry.loadtest.bench.results import Ended, Period, Result
from registry.loadtest.bench.tally import Series, Tally
from registry.loadtest.bench.worker import STALLED, TICK_S, Worker
from registry.loadtest.connection import Connection, Failed, Target
from registry.wire.cluster import Cluster

# LEAST_ADDED and MOST_ADDED bound the number of instances that are started per second.
# That number is also capped at the larger of FEW and a tenth of the current instances.
# So the load cannot grow much between two runs of the ``Guard``, which examines the
# cluster once a second.
LEAST_ADDED, FEW, MOST_ADDED = 5, 50, 300
# The ramp-up rate is halved if the p90 latency of registrations exceeds this value.
QUICK_START_MS = 200.0
MAX_POINTS = 300
_ROUND = (10, 12, 15, 20, 25, 30, 40, 50, 60, 80)


class Plan(Struct, frozen=True):
    """The parameters of a run. It stays at each of the ``sizes`` for ``seconds``."""

    mix: Mix
    sizes: Sequence[int]
    seconds: float
    p99_ms: float
    prefix: str
    # The command that runs ``worker_main.py``, and the number of such processes.
    worker_command: Sequence[str]
    processes: int = 1
    check_host: str = ""


class _Listed(Struct):
    instances: list[object]


def steps(first: int, last: int) -> Iterator[int]:
    """Yield instance counts from ``first`` to ``last``, in round numbers.

    Below 10,000, the counts are at least 50 % apart.

    >>> list(steps(2_000, 22_000))
    [2000, 3000, 5000, 8000, 10000, 12000, 15000, 20000, 22000]
    """
    size = first
    for following in (n * 10**power for power in count() for n in _ROUND):
        if size >= last:
            break
        if following >= 1.5 * size or (following > size and following >= 10_000):
            yield size
            size = following
    yield last


def next_growth(added: int, size: int, second: Tally) -> int:
    """Return how many instances to start in the next second.

    Starting an instance is expensive: its TLS handshake costs as much as several
    minutes of its requests. So at a fixed rate of starts, the run would measure how
    fast instances can start, not how many the cluster can carry. Instead, the rate
    rises while registrations are fast, and is halved when they become slow.
    """
    is_quick = second.percentile(Series.REGISTRATIONS, 90) <= QUICK_START_MS
    wanted = added + LEAST_ADDED if is_quick else added // 2
    return max(LEAST_ADDED, min(wanted, MOST_ADDED, max(FEW, size // 10)))


class Bench:
    """Runs a plan, and calls ``show`` with the metrics of each second and each step."""

    def __init__(
        self,
        target: Target,
        plan: Plan,
        stopped: asyncio.Event,
        show: Callable[[Period, bool], None],
    ) -> None:
        self._target, self._plan = target, plan
        self._stopped, self._show = stopped, show
        self._result = Result(list(target.urls), plan.mix, plan.p99_ms)
        self._workers: list[Worker] = []
        self._size, self._added = 0, LEAST_ADDED
        self._began_s = self._ticked_s = self._point_s = time.monotonic()
        self._point = Tally()
        # The generator's own scheduling delays in each of the last three seconds.
        # Earlier seconds are kept because a pause of the generator also slows requests
        # that finish in later seconds.
        self._delays = deque[Tally](maxlen=3)

    async def run(self) -> Result:
        """Run the benchmark, then remove its instances.

        Raises Failed if the benchmark cannot begin.
        """
        result = self._result
        try:
            guard = await self._begin()
            for size in self._plan.sizes:
                await self._step(size, guard)
                result.carries = size
            raise Ended("size", "")
        except Ended as end:
            result.limit = end.limit
            result.summary = results.summary(result.carries, self._size, end)
        finally:
            stops = await asyncio.gather(*[one.stop() for one in self._workers])
        result.is_clean = all(stops)
        return result

    async def _begin(self) -> Guard:
        plan, connection = self._plan, Connection(self._target)
        try:
            before = (await connection.ask("GET", "/cluster")).read(Cluster)
            own_address = connection.own_address
            prefix = await _free_prefix(connection, plan.prefix)
        finally:
            connection.close()
        guard = Guard(self._target, f"{prefix}0", before)
        await guard.look()
        run = prefix, secrets.token_hex(4), random.randrange(1_024, 65_536)
        # The address in --check-host may belong to a NAT in front of us, so listen on
        # all interfaces in that case.
        everywhere = "::" if ":" in own_address else "0.0.0.0"
        hosts = (plan.check_host, everywhere) if plan.check_host else (own_address,) * 2
        for number in range(plan.processes):
            share = Share(plan.mix, *run, hosts[0], hosts[1], number, plan.processes)
            self._workers.append(await Worker.start(plan.worker_command, share))
        return guard

    async def _step(self, size: int, guard: Guard) -> None:
        while self._size < size:
            self._size = min(size, self._size + self._added)
            await self._tick(guard, second := Tally())
            self._added = next_growth(self._added, self._size, second)
        await self._tick(guard, Tally())  # Give the newest instances a second to start.
        held, began_s, delay = Tally(), self._ticked_s, self._delays[-1]
        try:
            while self._ticked_s < began_s + self._plan.seconds - TICK_S / 2:
                await self._tick(guard, held)
        finally:
            if held.buckets:
                self._result.steps.append(self._period(held, began_s))
                self._show(self._result.steps[-1], True)
        held.add(delay)
        results.judge_step(held, self._plan.p99_ms)

    async def _tick(self, guard: Guard, step: Tally) -> None:
        """Wait for the next second, and add its measurements to ``step``."""
        plan, tally, since_s = self._plan, Tally(), self._ticked_s
        trouble: Ended | None = None
        try:
            await guard.look()
            await asyncio.sleep(since_s + TICK_S - time.monotonic())
        except Failed as error:
            tally.fail(str(error))
            trouble = Ended("cluster", f"a replica failed a request ({error})")
        except Ended as end:
            trouble = end
        if self._stopped.is_set():
            raise Ended("interrupted", "")
        self._ticked_s = time.monotonic()
        size = 0 if trouble else self._size
        try:
            for part in await asyncio.gather(
                *[one.tick(size, self._target) for one in self._workers]
            ):
                tally.add(part)
        except Failed:
            raise Ended("generator", STALLED) from None
        step.add(tally)
        self._point.add(tally)
        each_s = plan.seconds * len(plan.sizes) / MAX_POINTS
        if trouble or self._ticked_s >= self._point_s + each_s:
            self._result.timeline.append(self._period(self._point, self._point_s))
            self._point, self._point_s = Tally(), self._ticked_s
        self._show(self._period(tally, since_s), False)
        delay = Tally({Series.DELAY: tally.buckets.get(Series.DELAY, {})})
        for earlier in self._delays:
            tally.add(earlier)
        self._delays.append(delay)
        if trouble and trouble.limit == "cluster":
            raise results.blamed(tally, plan.p99_ms, str(trouble))
        if trouble:
            raise trouble
        results.judge_second(tally, plan.p99_ms)

    def _period(self, tally: Tally, since_s: float) -> Period:
        at_s, seconds = self._ticked_s - self._began_s, self._ticked_s - since_s
        return Period.of(tally, self._size, at_s, seconds)


async def _free_prefix(connection: Connection, prefix: str) -> str:
    """Return a prefix for service names that no running benchmark uses.

    We take the first free letter instead of a random name, so that a run reuses the
    service names of earlier runs. The catalog remembers services that have ended, and
    new names in each run would keep adding to that list.
    """
    for letter in string.ascii_lowercase:
        path = f"/services/{prefix}{letter}-0?status=all&consistent=true"
        if not (await connection.ask("GET", path)).read(_Listed).instances:
            return f"{prefix}{letter}-"
    raise Failed("too many other runs use this prefix")
