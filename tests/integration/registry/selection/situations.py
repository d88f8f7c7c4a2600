"""The situations in which rules meet. Few random worlds are in any one of them."""

from collections.abc import Callable, Iterator
from random import Random

from tests.support.oracles import naive_destinations as model
from tests.support.random_worlds import GONE, Call, Instance, World, draw_world

# The rarest situation comes about once in 500 worlds.
MAX_DRAWS = 100_000


def seeds_in(situation: Callable[[World], bool], first: int) -> Iterator[int]:
    for seed in range(first, first + MAX_DRAWS):
        if situation(draw_world(Random(seed))):
            yield seed
    raise AssertionError(f"The draws do not reach the situation {situation.__name__}")


def _takers(world: World, name: str = "shop") -> list[Instance]:
    first = model.places(world, Call(name))[:1]
    return [x for place in first for _, group in place.takers() for x in group.active]


def _goes_west(world: World) -> bool:
    return any(one.id.startswith("shop-west") for one in _takers(world))


def _ours(world: World, *conditions: str) -> list[Instance]:
    return [x for x in world.services["shop"].instances if x.condition in conditions]


def anything(world: World) -> bool:
    return True


def the_west_runs_our_canary_and_an_unnamed_version(world: World) -> bool:
    release = world.services["shop"].release
    if not (release and release.phase != "promoted" and _goes_west(world)):
        return False
    place = model.places(world, Call())[0]
    old, unnamed, *_ = place.groups
    has_canary = any(one.version == release.version for one in place.instances)
    return has_canary and bool(unnamed.active) and not old.active


def the_west_has_rolled_back(world: World) -> bool:
    ranks = [one.rank for one in model.places(world, Call("shop@west"))]
    has_release = world.services["shop@west"].release is not None
    return has_release and ranks == ["ready", "held back"] and _goes_west(world)


def only_a_held_back_version_is_left(world: World) -> bool:
    return any(model.is_held_back(world, one) for one in _takers(world))


def a_route_waits_for_the_next_leader(world: World) -> bool:
    return (
        model.is_for_leader(world, "shop", Call())
        and "shop@west" in model.policy_of(world, "shop").get("failover", ())
        and any(one.leads for one in model.listed(world, "shop@west"))
        and not _takers(world)
    )


def the_leader_is_gone_in_a_failover(world: World) -> bool:
    holds_elections = world.services["shop"].holds_elections
    return holds_elections and bool(model.stand_ins(world, "shop"))


def no_stand_in_fits_a_service_that_may_be_empty(world: World) -> bool:
    may_be_empty = world.services["shop"].expected == 0
    return may_be_empty and bool(model.stand_ins(world, "shop")) and not _takers(world)


def the_west_uses_a_vacated_address(world: World) -> bool:
    vacated = {one.address for one in _ours(world, *GONE)}
    there = _takers(world, "shop@west")
    return any(one.address in vacated for one in there) and _goes_west(world)


def breakers_send_all_calls_west(world: World) -> bool:
    return bool(_ours(world, "open") and model.stand_ins(world, "shop"))


def only_cut_off_instances_are_left(world: World) -> bool:
    return [one.rank for one in model.places(world, Call())][:1] == ["cut off"]


def a_canary_runs_beside_few_old_instances(world: World) -> bool:
    if not world.services["shop"].release or _goes_west(world):
        return False
    first = model.places(world, Call())[:1]
    proven = [model.is_proven(world, at, x) for at in first for x in _takers(world)]
    return False in proven and proven.count(True) in (1, 2)


def a_weak_zone_spills_over(world: World) -> bool:
    call = Call(zone="a")
    return model.shares(world, call) != model.shares(world, call, "library")


def a_failover_service_has_its_own_split(world: World) -> bool:
    first = model.places(world, Call())[:1]
    return any(at.service == "spare" and len(at.takers()) > 1 for at in first)


ALL = (
    anything,
    the_west_runs_our_canary_and_an_unnamed_version,
    the_west_has_rolled_back,
    only_a_held_back_version_is_left,
    a_route_waits_for_the_next_leader,
    the_leader_is_gone_in_a_failover,
    no_stand_in_fits_a_service_that_may_be_empty,
    the_west_uses_a_vacated_address,
    breakers_send_all_calls_west,
    only_cut_off_instances_are_left,
    a_canary_runs_beside_few_old_instances,
    a_weak_zone_spills_over,
    a_failover_service_has_its_own_split,
)
