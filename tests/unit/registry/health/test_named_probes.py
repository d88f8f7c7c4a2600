"""An instance with several probes: all must pass, and each has a result of its own."""

import asyncio

from registry.catalog.commands import Register
from registry.model import REPORTED_KIND, NamedCheck, Status
from registry.ports import ProbeResult
from tests.support.simulation.virtual import virtually
from tests.unit.registry.health.world import BROKEN, HOST, PASSED, REFUSED, World

BUSY = ProbeResult(passed=True, cause="429", is_warning=True)
API = NamedCheck("http", "/", 10.0, 1.0, 1, id="api")
ADMIN = NamedCheck("tcp", "", 60.0, 5.0, 1, id="admin", port=81)


async def register(world, *checks):
    await world.propose(
        Register(
            "web",
            HOST,
            80,
            checks=checks,
            service_id="id-80",
            at_ms=0,
            ttl_seconds=0.0,
            initial_status=Status.STARTING,
        )
    )


def results(world):
    return [(r.state.value, r.output) for r in world.instance().results]


@virtually
async def test_a_probe_on_another_port_takes_the_instance_off_the_list_and_back():
    world = World(others=("b", "c"))
    probers = (world.prober, *world.probers.values())
    async with world.leading():
        await register(world, API, ADMIN)
        await asyncio.sleep(1.0)
        assert results(world) == [("passing", "200"), ("passing", "200")]
        for prober in probers:
            prober.answers[81] = REFUSED
        await asyncio.sleep(11.0)
        cause = "check_failed: admin: connect refused (1 of 1)"
        assert world.shown() == (Status.UNHEALTHY, cause)
        assert results(world) == [("passing", "200"), ("failing", "connect refused")]
        world.prober.answers = {80: BROKEN}
        await asyncio.sleep(11.0)
        assert results(world) == [("failing", "503"), ("passing", "200")]
        world.prober.answers = {}
        await asyncio.sleep(11.0)

    assert world.shown() == (Status.HEALTHY, "check_passed")
    assert results(world) == [("passing", "200"), ("passing", "200")]


@virtually
async def test_a_probe_that_fails_only_at_the_leader_is_shown_as_passing():
    world = World(others=("b", "c"))
    world.prober.answers[81] = REFUSED
    async with world.leading():
        await register(world, API, ADMIN)
        await asyncio.sleep(60.0)

    assert world.shown()[0] is Status.HEALTHY
    assert [state for state, _ in results(world)] == ["passing", "passing"]


@virtually
async def test_a_warning_comes_and_goes_with_one_command_each():
    world = World()
    async with world.leading():
        await register(world, API)
        await asyncio.sleep(100.0)
        world.prober.answers[80] = BUSY
        await asyncio.sleep(100.0)
        assert world.shown() == (Status.HEALTHY, "warning: api: 429")
        world.prober.answers[80] = PASSED
        await asyncio.sleep(100.0)

    assert world.shown() == (Status.HEALTHY, "check_passed")
    assert world.commands("set_status") == 3


@virtually
async def test_a_slow_probe_has_its_whole_time_beside_a_frequent_one():
    world = World()
    world.prober.delays_s[81] = 4.0
    async with world.leading():
        await register(world, NamedCheck("tcp", "", 1.0, id="often"), ADMIN)
        await asyncio.sleep(30.0)

    assert world.shown() == (Status.HEALTHY, "check_passed")


@virtually
async def test_a_reported_check_is_not_probed():
    world = World()
    async with world.leading():
        await register(world, NamedCheck(REPORTED_KIND, id="ttl"))
        await asyncio.sleep(100.0)

    assert world.prober.asked == []
