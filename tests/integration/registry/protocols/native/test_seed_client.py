"""The Python client of the earlier registry works unchanged."""

import asyncio

from tests.support.api.harness import running
from tests.support.seed_client import seed_client


async def test_the_earlier_client_registers_renews_and_leaves() -> None:
    async with running() as harness:
        client = seed_client(harness.url)

        service_id = await asyncio.to_thread(
            client.register, "my-service", "my-service", 8500
        )
        await asyncio.to_thread(client.heartbeat)
        found = await asyncio.to_thread(client.discover, "my-service")
        await asyncio.to_thread(client.deregister)
        left = await asyncio.to_thread(client.discover, "my-service")

    assert list(found[0])[:5] == [
        "service_id",
        "host",
        "port",
        "status",
        "last_heartbeat",
    ]
    assert found[0]["service_id"] == service_id
    assert found[0]["status"] == "healthy"
    assert left == []


async def test_the_earlier_client_survives_an_election() -> None:
    async with running() as harness:
        harness.consensus.not_caught_up()
        client = seed_client(harness.url)
        registering = asyncio.create_task(
            asyncio.to_thread(client.register, "web", "web", 80)
        )
        while not harness.consensus.proposed:
            await asyncio.sleep(0.001)

        await harness.consensus.elect()

        assert await registering == client.service_id
