"""A client sends its heartbeats in time, and no other requests when idle."""

import asyncio

import pytest

from registry.client import AsyncRegistry
from registry.client.asking.transport import MAX_CONNECTIONS
from tests.support.fakes.scripted_registry import ScriptedRegistry, scripted_registry
from tests.support.until import until

LIST = "GET /services/billing"


def times(replica: ScriptedRegistry, asked: str) -> int:
    """Return how often a replica was asked something."""
    return sum(line.startswith(asked) for line in replica.asked)


@pytest.mark.slow
async def test_idle_client_sends_only_heartbeats() -> None:
    loop = asyncio.get_running_loop()
    async with scripted_registry() as replica, AsyncRegistry(replica.url) as registry:
        began_s = loop.time()
        async with registry.registered("billing", port=80, ttl_s=0.6, drain_s=0) as me:
            await until(lambda: times(replica, "POST /heartbeat") == 5)
            took_s = loop.time() - began_s
            asked = replica.asked[2:]  # Before: ``GET /cluster`` and the registration.

        assert set(asked) == {f"POST /heartbeat/{me.service_id}"}
        assert took_s >= 0.95  # Five thirds, and timers that are a little early.


async def test_heartbeats_do_not_queue_behind_reads() -> None:
    async with scripted_registry() as replica, AsyncRegistry(replica.url) as registry:
        replica.delays[LIST] = 60.0
        async with registry.registered("billing", port=80, ttl_s=60, drain_s=0) as me:
            reads = [
                asyncio.create_task(registry.discover("billing"))
                for _ in range(MAX_CONNECTIONS + 1)
            ]
            await until(lambda: times(replica, LIST) == MAX_CONNECTIONS)
            me.report("healthy")
            await until(lambda: times(replica, "POST /heartbeat") == 1)

            assert times(replica, LIST) == MAX_CONNECTIONS, "one read still waits"
            for read in reads:
                read.cancel()
