"""The computed share of each version is what real picks give it."""

from collections import Counter
from random import Random

import pytest

from registry.errors import NoAvailableInstance
from registry.model import BreakerState, Status
from registry.selection.balancing import POLICIES
from registry.selection.destinations import CallKind, taker
from registry.selection.lookups import callee_in, destinations_in
from registry.selection.shares import shares_of
from registry.state.catalog.policies.policy import Balancing, Route, Share, Subset
from tests.unit.registry.routing.picks.pick_world import World, policy_of

PICKS = 1_500
VERSIONS = ("v1", "v2", "v3", "")


def _subset(random: Random) -> Subset:
    tags = ("blue",) if random.random() < 0.2 else ()
    return Subset(random.choice((*VERSIONS, "V1")), tags)


def _route(random: Random, match: dict[str, str]) -> Route:
    if random.random() < 0.2:
        return Route(match, _subset(random))
    pcts = list(random.choice(((95, 5), (100, 0, 0), (0, 60, 40), (50, 30, 20, 0))))
    random.shuffle(pcts)
    return Route(match, split=tuple(Share(_subset(random), pct) for pct in pcts))


def _world(random: Random, strategy: str) -> World:
    is_its_own = random.random() < 0.5
    world = World(strategy="round_robin" if is_its_own else strategy)
    balancing = Balancing(
        strategy if is_its_own else "", panic_pct=random.choice((0, 50))
    )
    routes = (_route(random, {"beta": "1"}), _route(random, {}))[: random.randint(1, 4)]
    world.driver.set_policy("web", policy_of(balancing, routes=routes))
    for port in range(1, random.randint(2, 8)):
        is_healthy = random.random() < 0.8
        world.add(
            port,
            version=random.choice(VERSIONS),
            weight=random.choice((0, 1, 1, 5)),
            tags=random.choice(((), ("blue",))),
            status=Status.HEALTHY if is_healthy else Status.UNHEALTHY,
        )
        if is_healthy and random.random() < 0.3:
            states = (BreakerState.OPEN, BreakerState.FORCED_OPEN)
            world.breaker(port, random.choice(states))
    return world


@pytest.mark.slow
@pytest.mark.parametrize("strategy", POLICIES)
@pytest.mark.parametrize(
    "seeds", [range(6), pytest.param(range(6, 60), marks=pytest.mark.before_release)]
)
def test_shares_are_those_of_real_picks(strategy: str, seeds: range) -> None:
    for seed in seeds:
        world = _world(Random(f"{strategy}{seed}"), strategy)
        catalog = world.driver.catalog
        web = callee_in(catalog, "web")
        for attributes in ({"beta": "1"}, {}):
            found = destinations_in(catalog, web, CallKind(attributes=attributes))
            shares = shares_of(taker(found), strategy)
            if not shares:
                with pytest.raises(NoAvailableInstance):
                    world.pick(key="k", attributes=attributes)
                continue
            picks = (
                world.pick(key=f"k{n}", attributes=attributes) for n in range(PICKS)
            )
            counts = Counter(one.instance.registration.version for one in picks)
            real = {version: 100 * n / PICKS for version, n in counts.items()}
            assert real == pytest.approx(shares, abs=6), (seed, attributes)
