"""Which instances the leader compares a suspect with."""

import asyncio

import pytest

from registry.model import BreakerState
from registry.routing.breakers.peers import NEW_S
from registry.routing.policies.policies import parsed
from registry.state.catalog.commands import Counts, SetPolicy
from tests.support.registrations import register_command
from tests.support.simulation.virtual import virtually
from tests.unit.registry.routing.breakers.outlier_world import (
    HOST,
    World,
    judged,
    key_of,
)

FAILING = (1, 2, 3)


def split(pct):
    shares = {"v2": pct, "v1": 100 - pct}.items()
    return {
        "routes": [{"split": [{"subset": {"version": v}, "pct": p} for v, p in shares]}]
    }


async def ejected_after_failures(world):
    await world.tell_of([*map(key_of, FAILING)], Counts(errors=30, trailing=30))
    await judged()
    return sum(world.state(port) is BreakerState.OPEN for port in FAILING)


@pytest.mark.parametrize(
    ("policy", "ejected"),
    [
        ({"routes": [{"match": {"header.x": "1"}, "subset": {"version": "v2"}}]}, 2),
        (split(50), 2),
        (split(99), 0),
        (split(100), 0),
        (split(100) | {"breaker": {"max_ejection_pct": 100}}, 3),
    ],
)
@virtually
async def test_a_silent_version_counts_if_it_has_calls_or_can_take_over(
    policy, ejected
):
    world = World()
    for port in (*FAILING, 4):
        version = "v2" if port in FAILING else "v1"
        world.apply(register_command(f"web-{port}", "web", HOST, port, version=version))
    world.apply(SetPolicy(name="web", policy=parsed(policy, "web"), at_ms=0))
    async with world.leading():
        assert await ejected_after_failures(world) == ejected


@virtually
async def test_an_instance_that_starts_during_an_outage_is_no_peer_at_first():
    world = World()
    world.register(*FAILING)
    async with world.leading():
        assert not await ejected_after_failures(world)
        world.register(4)
        for ejected in (0, 2):
            await asyncio.sleep(0.6 * NEW_S)
            assert await ejected_after_failures(world) == ejected


@pytest.mark.parametrize(
    ("counts", "at_first"),
    [
        pytest.param(Counts(ok=30, slow=30), BreakerState.CLOSED, id="slow"),
        pytest.param(Counts(errors=30, trailing=30), BreakerState.OPEN, id="failing"),
    ],
)
@virtually
async def test_beside_only_a_new_instance_slow_calls_eject_later(counts, at_first):
    async def state_after_calls():
        await world.tell_of([key_of(1)], counts)
        await judged()
        return world.state(1)

    world = World()
    world.register(1)
    async with world.leading():
        assert await state_after_calls() is BreakerState.CLOSED
        world.register(2)
        await asyncio.sleep(0.6 * NEW_S)
        assert await state_after_calls() is at_first
        await asyncio.sleep(0.6 * NEW_S)
        assert await state_after_calls() is not BreakerState.CLOSED
