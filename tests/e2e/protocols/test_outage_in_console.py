"""A killed service is red in the console of every replica, with its callers."""

import asyncio
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest

from bench.launchers.browser import browsing
from bench.launchers.cluster import ProcessCluster
from bench.launchers.replica import TOP

pytestmark = [pytest.mark.browser, pytest.mark.before_release]

# A service without a check. It watches the services that it needs until its input ends.
PROGRAM = """
import socket, sys
from registry.client import Registry

url, name, *needed = sys.argv[1:]
with socket.create_server(("127.0.0.1", 0)) as server, Registry(url) as registry:
    host, port = server.getsockname()
    with registry.registered(name, host=host, port=port, ttl_s=3):
        watches = [registry.watch(other) for other in needed]
        print("ready", flush=True)
        sys.stdin.read()
"""


@asynccontextmanager
async def _service(*arguments: str) -> AsyncIterator[asyncio.subprocess.Process]:
    pipe = asyncio.subprocess.PIPE
    process = await asyncio.create_subprocess_exec(
        sys.executable, "-c", PROGRAM, *arguments, cwd=TOP, stdin=pipe, stdout=pipe
    )
    try:
        assert await process.stdout.readline() == b"ready\n"
        yield process
    finally:
        if process.returncode is None:
            process.kill()
        await process.communicate(b"")


async def test_a_killed_service_is_red_and_names_its_callers_at_every_replica(
    cluster: ProcessCluster,
) -> None:
    first, second, third = (replica.url for replica in cluster)
    async with (
        browsing() as page,
        _service(first, "checkout") as checkout,
        _service(second, "storefront", "checkout"),
    ):
        await page.open(f"{third}/#/map")
        await page.until_shows("checkout", within=".map-node[data-level=ok]")

        checkout.kill()

        for url in (third, first, second):
            await page.open(f"{url}/#/map")
            await page.until_shows(
                "checkout", "down", within=".map-node[data-level=bad]"
            )
            await page.until_shows("storefront", "calls checkout", within=".map-node")
            await page.open(f"{url}/#/")
            await page.until_gone(".map-node")
            facts = ("checkout", "lease expired", "storefront")
            await page.until_shows(*facts, within="[data-level=bad]")
            await page.open(f"{url}/#/services/checkout")
            await page.until_shows(*facts, within="#state[data-level=bad]")
        assert page.complaints == []
