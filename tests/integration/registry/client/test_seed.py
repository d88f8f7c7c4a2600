"""The client of the first version."""

import asyncio

from registry.client import Instance, ServiceRegistryClient
from tests.support.fakes.scripted_registry import scripted_registry
from tests.support.services.calling import lists


async def test_discovered_fields_make_an_instance() -> None:
    listed = {"service_id": "a", "host": "shop", "port": 8443, "scheme": "https"}
    async with scripted_registry() as replica:
        lists(replica, {"shop": [listed]})
        client = ServiceRegistryClient(replica.url)
        [fields] = await asyncio.to_thread(client.discover, "shop")
        await asyncio.to_thread(client._registry.close)

    assert Instance(**fields).url() == "https://shop:8443/"
    assert not [name for name in fields if name.startswith("_")]
