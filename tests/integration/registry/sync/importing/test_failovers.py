"""An import leaves out the instances that a failover lists."""

import pytest

from tests.integration.registry.sync.importing.rig import (
    listed,
    registrations,
    rig_of,
    run,
)
from tests.support.api.harness import running
from tests.support.api.links import Link


async def fail_over(api):
    """List `shop` of the west, and `web` of this datacenter."""
    await (await Link(api).report(failover=["*"])).put("10.1.0.1")
    await api.add("web", host="10.0.0.1", port=80, service_id="web.dc1")


@pytest.mark.parametrize("kind", ["consul", "eureka"])
async def test_both_ways_exports_no_stand_in(kind):
    async with rig_of(kind) as rig:
        await fail_over(rig.here)
        await rig.start(is_both_ways=True)
        assert await listed(rig.there, "web") == ["10.0.0.1:80"]
        assert registrations(rig.there) == 1


@pytest.mark.parametrize("kind", ["consul", "eureka"])
async def test_stand_ins_of_the_source_are_not_copied(kind):
    async with rig_of(kind) as rig:
        await fail_over(rig.there)
        await rig.start()
        assert (registrations(rig.here), rig.run.missing) == (1, 0)


async def test_stand_ins_are_not_copied_through_our_own_api():
    async with running() as there, running() as here:
        there.consensus.refound("old")
        await fail_over(there)
        result = await run(here.url, there.url, "--health-endpoint", "")
        assert (result.exit_code, registrations(here)) == (0, 1), result.output
