"""Waiters do not use up the connections of renewals, heartbeats and reads."""

import asyncio

import pytest

from registry.client.asking.transport import MAX_CONNECTIONS, HttpTransport
from tests.support.fakes.scripted_registry import scripted_registry
from tests.support.until import until


@pytest.mark.parametrize("path", ["/locks/job?index=7", "/locks/job/id"])
async def test_requests_that_hang_leave_connections_for_others(path) -> None:
    method = "GET" if "?" in path else "PUT"
    async with scripted_registry() as replica:
        replica.delays[f"{method} {path.partition('?')[0]}"] = 60.0
        transport = HttpTransport()

        def send(method: str, path: str):
            return transport.exchange(replica.url, method, path, None, within_s=60)

        hanging = [
            asyncio.create_task(send(method, path)) for _ in range(MAX_CONNECTIONS)
        ]
        await until(lambda: len(replica.asked) == MAX_CONNECTIONS)
        for other in ("POST /locks/job/id", "POST /heartbeat/id", "GET /services/db"):
            await send(*other.split())

        assert not any(one.done() for one in hanging)
        for one in hanging:
            one.cancel()
        await transport.close()
