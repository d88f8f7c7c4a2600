"""A service without a listed instance lists those of another datacenter."""

import pytest

from registry.state.catalog.limits import Limits
from tests.support.api.harness import running
from tests.support.api.links import Link


async def listed(api, name="shop", query=""):
    found = (await api.get(f"/services/{name}{query}")).json["instances"]
    return sorted((one["host"], one.get("datacenter", "")) for one in found)


async def test_remote_instances_are_a_service_of_their_own():
    async with running() as api:
        west = await Link(api).report()
        await west.put("10.0.0.1")
        assert await listed(api) == []
        await api.add("shop")
        assert await listed(api) == [("10.0.0.1", "")]
        assert await listed(api, "shop@west") == [("10.0.0.1", "west")]


async def test_service_fails_over_and_returns():
    async with running() as api:
        await api.add("shop")
        west = await Link(api).report(failover=["*"])
        first = await west.put("10.1.0.1")
        assert await listed(api) == [("10.0.0.1", "")]
        await api.request("DELETE", "/deregister/shop-1")
        assert await listed(api) == [("10.1.0.1", "west")]
        await west.put("10.1.0.2")
        await west.remove(first)
        assert await listed(api) == [("10.1.0.2", "west")]
        await api.add("shop", initial_status="starting")
        both = [("10.0.0.1", ""), ("10.1.0.2", "west")]
        assert await listed(api, query="?status=all") == both
        await api.add("shop", 2)
        assert await listed(api) == [("10.0.0.2", "")]


async def test_a_link_is_told_that_it_has_used_its_share_of_the_catalog():
    async with running(limits=Limits(registrations=2)) as api:
        west = await Link(api).report()
        await west.put("10.1.0.1")
        with pytest.raises(AssertionError, match="only to 50% of this limit"):
            await west.put("10.1.0.2")
        await api.add("shop")
