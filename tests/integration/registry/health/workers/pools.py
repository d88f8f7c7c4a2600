"""A pool with real workers, whose number a test chooses."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from bench.fakes.clock import LoopClock
from registry.config.settings import HealthCheckConfig
from registry.health.guarded_prober import GuardedProber
from registry.health.probes.kept_connections import KeptConnections
from registry.health.workers.count import WorkerCount
from registry.health.workers.pool import WorkerPool
from registry.health.workers.process import Program
from registry.node.check_worker import program_of, setup_of
from tests.integration.registry.health.probes import servers
from tests.support.until import until

WITH_NAME_SERVERS = """
from functools import partial
from registry.node import health_checks
health_checks.TableProber = partial(health_checks.TableProber, nameservers={!r})
"""


class Staffed:
    """Stands in for the pool's rule, and notes what the pool tells it."""

    for_load = 0
    pool: WorkerPool
    kept: KeptConnections
    leading: asyncio.Task[None]

    def __init__(self, size: int) -> None:
        self.size = size
        self.loads: list[float] = []
        self.local_shares: list[float] = []

    def wanted(self, _now_s: float, load_cores: float, *_: float) -> int:
        self.loads.append(load_cores)
        return self.size

    @property
    def failures(self) -> float:
        return self.pool.counters()["registry_health_worker_failures_total"]

    async def ready(self) -> None:
        counters = self.pool.counters
        await until(lambda: counters()["registry_health_workers"] == self.size)


@asynccontextmanager
async def staffed(
    size: int = 1,
    program: Program | None = None,
    *,
    waits: bool = True,
    rule: WorkerCount | None = None,
    **of_local: object,
) -> AsyncIterator[Staffed]:
    made, program = Staffed(size), program or program_of(setup_of(HealthCheckConfig()))
    async with servers.prober(**of_local) as local:
        guarded = GuardedProber(local, LoopClock())
        made.pool = WorkerPool(
            guarded, made.local_shares.append, local.resolver, program, rule or made
        )
        made.kept = local.kept
        made.leading = asyncio.create_task(made.pool.run())
        try:
            if waits:
                await made.ready()
            yield made
        finally:
            made.leading.cancel()
            await asyncio.wait([made.leading])
            await made.pool.close()


def beginning_with(code: str, health: HealthCheckConfig | None = None) -> Program:
    """Return a worker's program that first runs this code."""
    program = program_of(setup_of(health or HealthCheckConfig()))
    at = program.command.index("-c") + 1
    program.command[at] = program.command[at].replace("; main()", f"\n{code}\nmain()")
    return program
