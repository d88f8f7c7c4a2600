"""Bytes at a replica with the fast path and at one without: both answer the same."""

import asyncio

from tests.support.api.differential import both
from tests.support.api.http_bytes import get, heartbeat, register, report, request

SAMPLES = (
    get() + heartbeat() + get("/services/api"),
    register() + get() + report(),
    get("/services/web", 'If-None-Match: W/"cafe-3"') + get("/route/api"),
    request("POST", "/heartbeat/web-1", body=b'{"status":"unhealthy"}') + get(),
)


def compare(data: bytes) -> None:
    """Send bytes at once, and in halves."""
    half = len(data) // 2

    async def run() -> None:
        async with asyncio.timeout(20.0), both() as sides:
            await sides.agree([data])
            await sides.agree([data[:half], data[half:]])

    asyncio.run(run())
