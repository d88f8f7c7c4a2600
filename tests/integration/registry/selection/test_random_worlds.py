"""Picks, the library, xDS, commands and states agree with a naive model.

A seed stands for a world, some kinds of calls, and some changes. All are checked again
after each change, so a stale cache shows. If a seed fails, write its world down in a
test, or add its situation to `situations.py`.
"""

from itertools import islice
from pprint import pformat
from random import Random

import pytest

from registry.selection.retries import groups_to_try
from registry.state.catalog.outages.setbacks import LOOKS_OF_A_MISS
from tests.integration.registry.selection import checks, situations
from tests.integration.registry.selection.stage import staged
from tests.support.examples import ALL_EXAMPLES
from tests.support.oracles import naive_destinations as model
from tests.support.random_worlds import (
    BREAKER,
    NAMES,
    Call,
    Instance,
    Service,
    World,
    draw_calls,
    draw_change,
    draw_world,
)
from tests.support.seeds import policy_seed

pytestmark = pytest.mark.slow

SEEDS_PER_SITUATION = 30 if ALL_EXAMPLES else 2
CHANGES = 3


async def check_seed(seed: int) -> None:
    random = Random(seed)
    worlds, calls = [draw_world(random)], draw_calls(random)
    for _ in range(CHANGES):
        worlds.append(draw_change(random, worlds[-1]))
    await check_worlds(worlds, calls, seed, random)


async def check_worlds(
    worlds: list[World], calls: list[Call], seed: int, random: Random
) -> None:
    async with staged(seed) as stage:
        try:
            for changes, world in enumerate(worlds):
                where = moment = f"Seed {seed}, after {changes} changes"
                await stage.become(world)
                for check in checks.OF_A_WORLD:
                    await check(stage)
                for call in random.sample(calls, len(calls)):
                    where = f"{moment}, {call}"
                    for check in checks.OF_A_CALL:
                        await check(stage, call, random)
                await checks.route_command(stage, call)
            where = f"Seed {seed}, at the end"
            for check in checks.AT_THE_END:
                await check(stage)
        except Exception as error:
            error.add_note(f"{where}:\n{pformat(stage.world, width=200)}")
            raise


@pytest.mark.parametrize("situation", situations.ALL)
async def test_all_callers_agree_with_the_model(situation):
    first = Random(f"{policy_seed()} {situation.__name__}").getrandbits(32)
    for seed in islice(situations.seeds_in(situation, first), SEEDS_PER_SITUATION):
        await check_seed(seed)


def failing_over(shop: Service, stand_in: Instance) -> World:
    services = {"shop": shop, "shop@west": Service((stand_in,))}
    world = World(dict.fromkeys(NAMES, Service()) | services, fails_over=("shop",))
    assert model.stand_ins(world, "shop") == [stand_in]
    return world


async def test_an_ejected_instance_does_not_hide_that_no_stand_in_has_its_tag():
    ours = Instance("shop-0", 0, "v1", tags=("blue",), condition="forced_open")
    shop = Service((ours,), {"breaker": BREAKER})
    async with staged(policy_seed()) as stage:
        await stage.become(failing_over(shop, Instance("shop-west-1", 1, "v1")))
        assert (await stage.callers.state("shop"))["health"] == "degraded"

        for _ in range(LOOKS_OF_A_MISS):
            await stage.east.get("/services/shop?tag=blue")
            await stage.callers.report()

        assert (await stage.callers.state("shop"))["health"] == "down"


async def test_a_route_to_the_leader_reaches_no_stand_in_by_a_share_of_0_percent():
    pcts = {"leader": 100, "blue": 0}
    split = [{"subset": {"tags": [tag]}, "pct": pct} for tag, pct in pcts.items()]
    ours = Instance("shop-0", 0, "v1", condition="unhealthy")
    shop = Service((ours,), {"routes": [{"split": split}]}, holds_elections=True)
    world = failing_over(shop, Instance("shop-west-1", 1, "v1", tags=("blue",)))

    assert not model.shares(world, Call())
    await check_worlds([world], [Call()], policy_seed(), Random(policy_seed()))


# What is replaced, by what, and where that must show.
DEFECTS = {
    "leader fails over": (
        "registry.selection.destinations.stays_local",
        lambda _: False,
        situations.a_route_waits_for_the_next_leader,
    ),
    "library calls held-back versions": (
        "registry.client.picking.router._Registration.is_held_back",
        False,
        situations.the_west_has_rolled_back,
    ),
    "retry goes to the canary": (
        "registry.client.watching.view.groups_to_try",
        lambda *given, is_retry: groups_to_try(*given, is_retry=False),
        situations.a_canary_runs_beside_few_old_instances,
    ),
    "zone keeps too few calls": (
        "registry.selection.pools.ServicePools.stays_near",
        lambda self, key, part: part == 1 or self._random() < 0.7 * part,
        situations.a_weak_zone_spills_over,
    ),
    "xDS misses changes of a failover service": (
        "registry.protocols.xds.resource_cache.ResourceCache._stamp",
        lambda self, kind, name: self._changes.stamp(self.service_of(kind, name)),
        situations.a_failover_service_has_its_own_split,
    ),
    "printed shares ignore weights": (
        "registry.selection.shares.weight_of",
        lambda *_: 1,
        situations.a_weak_zone_spills_over,
    ),
    "misses raise no outage": (
        "registry.state.catalog.outages.state_handlers.miss",
        lambda *_: None,
        situations.anything,
    ),
}


@pytest.mark.before_release
@pytest.mark.parametrize("defect", DEFECTS)
async def test_planted_defect_is_found(defect, monkeypatch):
    target, replacement, situation = DEFECTS[defect]
    for seed in islice(situations.seeds_in(situation, 0), 30):
        with monkeypatch.context() as patches:
            patches.setattr(target, replacement)
            try:
                await check_seed(seed)
            except AssertionError:
                break
    else:
        pytest.fail("No world has shown the defect")
    await check_seed(seed)  # So the defect was the cause.
