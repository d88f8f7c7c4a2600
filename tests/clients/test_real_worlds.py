"""Real calls on two linked clusters go where the naive model says."""

import math
from collections import Counter
from itertools import islice
from pprint import pformat
from random import Random

import orjson
import pytest

from bench.launchers.waiting import wait_until
from tests.clients.real_worlds import HANG_UP, Stage, host_of, running_bed
from tests.clients.xds_callers import FAILED
from tests.integration.registry.selection import situations
from tests.support.examples import examples
from tests.support.oracles import naive_destinations as naive
from tests.support.random_worlds import (
    BREAKER,
    NAMES,
    Call,
    Instance,
    Release,
    Service,
    World,
    draw_calls,
    draw_world,
)
from tests.support.seeds import policy_seed

pytestmark = pytest.mark.clients

WORLDS_PER_SITUATION = 4
PICKS, CALLS, RETRIED_CALLS = 100, examples(60), examples(8)
# A count is wrong if chance would give it less often than this.
LEAST_CHANCE = 1e-12
FAILOVERS = ("link", "policy")


@pytest.fixture(scope="module")
def bed(tmp_path_factory):
    with (
        pytest.MonkeyPatch.context() as patch,
        running_bed(tmp_path_factory.mktemp("worlds"), patch) as bed,
    ):
        yield bed


@pytest.fixture
def stage(bed):
    with Stage(bed, "silent") as stage:
        yield stage


# -- comparing a world with the model


def hosts(*addresses):
    return set(map(host_of, addresses))


def check_first_tries(real, call):
    world = real.world
    answers = {
        "pick": real.by_picks(call, PICKS),
        "library": real.by_library(call, CALLS),
    }
    if not call.tag:  # Envoy cannot ask for one.
        answers["xds"] = real.by_envoy(call, CALLS)
    for client, reached in answers.items():
        parts = naive.summed(world, naive.shares(world, call, client), "address")
        shares = {host_of(address): part for address, part in parts.items()}
        counts, calls = Counter(reached), len(reached)
        seen = f"{client}, {call}: {counts} instead of {shares}"
        assert set(counts) <= set(shares or [FAILED]), seen
        for host, part in shares.items():
            count = counts[host]
            chance = (
                math.comb(calls, count) * part**count * (1 - part) ** (calls - count)
            )
            assert chance > LEAST_CHANCE, seen


def check_retries(real, call):
    world = real.world
    is_proven = {
        host_of(one.address): naive.is_proven(world, place, one)
        for place in reversed(naive.places(world, call, "library"))
        for one in place.instances
    }
    with real.bed.failing(
        (one.address for one in naive.by_id(world).values()), HANG_UP
    ):
        for _ in range(RETRIED_CALLS if is_proven else 0):
            tries = real.tries_of_library(call)
            seen = f"{call} has tried {tries} of {is_proven}"
            assert len(tries) == 3, seen
            assert set(tries) <= set(is_proven), seen
            if is_proven[tries[0]]:
                assert False not in map(is_proven.get, tries), seen


def check_state(real):
    def is_down():
        real.by_picks(Call(), 1)  # An empty service is down only if callers ask for it.
        return real.state()["health"] == "down"

    # A name that has never had an instance may be a typo.
    if naive.must_be_down(real.world) and real.world.services["shop"].instances:
        wait_until(is_down, "the outage")
    elif not naive.may_be_down(real.world):
        assert not is_down(), real.state()


def printed_pcts(document):
    versions = document["versions"]
    pcts = {one["version"]: one["share_pct"] for one in versions if one["share_pct"]}
    return pytest.approx(pcts, abs=0.01)


def check_commands(real):
    fails = not naive.shares(real.world, Call())
    pcts = naive.version_pcts(real.world, Call())
    route = real.command("route", "shop", "--key", "user")
    assert route.exit_code in ((1, 3) if fails else (0,)), route.output

    policy = orjson.dumps(real.policy("shop"))
    preview = real.command("policy", "shop", "set", "-", "--dry-run", input=policy)
    ordinary = orjson.loads(preview.stdout)["routes"][-1]
    assert ordinary["fails"] == fails
    assert printed_pcts(ordinary) == pcts, preview.output

    table = real.command("canary", "shop")
    shown = {} if table.exit_code else printed_pcts(orjson.loads(table.stdout))
    assert shown == pcts, table.output


def check_rollback(real):
    release = real.world.services["shop"].release
    if release and release.phase != "promoted":
        done = real.command("canary", "shop", release.version, "--abort")
        real.read_release("shop", Release(release.version, "rolled_back"))
        keeps_calls = release.version in naive.version_pcts(real.world, Call())
        assert done.exit_code == int(keeps_calls), done.output


def check_worlds(stage, cases):
    """Take worlds and their calls by label. They wait for the real timers together."""
    worlds = stage.set_up(*(world for world, _ in cases.values()))
    reals, failures = dict(zip(cases, worlds, strict=True)), []
    # This starts the waits for a hand-over, and for the outage of an empty service.
    for label, real in reals.items():
        for name in {call.service for call in cases[label][1]}:
            real.by_library(Call(name), 1)
    for label, real in reals.items():
        try:
            # The state comes first, because failed calls for a tag can change it.
            check_state(real)
            check_commands(real)
            # Retries come last, as the library then avoids the instances that failed.
            for check in (check_first_tries, check_retries):
                for call in dict.fromkeys(cases[label][1]):
                    check(real, call)
            check_rollback(real)
        except AssertionError as error:
            error.add_note(f"in the world {label}:\n{pformat(real.world, width=200)}")
            failures.append(error)
    if failures:
        raise ExceptionGroup("the clusters differ from the model", failures)
    return reals


# -- random worlds


def drawn(seeds):
    randoms = {seed: Random(seed) for seed in seeds}
    return {seed: (draw_world(one), draw_calls(one)) for seed, one in randoms.items()}


@pytest.mark.gate
def test_a_few_random_worlds_agree_with_the_model(stage):
    # The chosen worlds below lack these.
    wanted = (
        situations.a_weak_zone_spills_over,
        situations.a_failover_service_has_its_own_split,
        situations.only_cut_off_instances_are_left,
    )
    check_worlds(stage, drawn(next(situations.seeds_in(one, 0)) for one in wanted))


@pytest.mark.parametrize("situation", situations.ALL)
def test_fresh_random_worlds_agree_with_the_model(stage, situation):
    first = Random(f"{policy_seed()} {situation.__name__}").getrandbits(32)
    seeds = islice(situations.seeds_in(situation, first), WORLDS_PER_SITUATION)
    check_worlds(stage, drawn(seeds))


# -- chosen worlds


def ours(address, version="v1", **fields):
    return Instance(f"shop-{address}", address, version, **fields)


def theirs(address, version="v1", **fields):
    return Instance(f"shop-west-{address}", address, version, **fields)


def world_of(shop, west, failover=None):
    services = dict.fromkeys(NAMES, Service()) | {"shop": shop, "shop@west": west}
    world = World(services, ("shop",) if failover == "link" else ())
    if failover == "policy":
        return world.having("shop", policy=shop.policy | {"failover": ["shop@west"]})
    return world


def chosen_worlds(failover):
    """Yield a label, a world, and the addresses that its ordinary calls may reach."""
    failed = (ours(0, "v2", condition="unhealthy"), ours(1, "v3", condition="crashed"))
    west = Service((theirs(200), theirs(201), theirs(202), theirs(203, "v3")))
    for phase, canary in (("running", {203}), ("rolled_back", set())):
        shop = Service(failed, release=Release("v3", phase))
        yield (
            f"our canary is {phase}",
            world_of(shop, west, failover),
            {200, 201, 202, *canary},
        )

    for condition, reached in (("healthy", {200}), ("unhealthy", {201})):
        both = (theirs(200, condition=condition), theirs(201, "v2"))
        west = Service(both, release=Release("v2", "rolled_back"))
        yield (
            f"the west has rolled back, and v1 is {condition}",
            world_of(Service(), west, failover),
            reached,
        )

    to_leader = {"routes": [{"subset": {"tags": ["leader"]}}]}
    follower = ours(0, condition="unhealthy" if failover == "link" else "healthy")
    shop = Service((follower,), to_leader, holds_elections=True)
    west = Service((theirs(200, leads=True), theirs(201)), holds_elections=True)
    yield "a hand-over", world_of(shop, west, failover), set()

    conditions = ("crashed", "drained", "stopped_in_drain")
    shop = Service(tuple(ours(n, condition=one) for n, one in enumerate(conditions)))
    west = Service((theirs(0), theirs(1), theirs(2), theirs(200)))
    yield "shared addresses", world_of(shop, west, failover), {200}


@pytest.mark.gate
def test_failovers_respect_releases_leaders_and_shared_addresses(stage):
    chosen = {
        f"{label}, by the {failover}": rest
        for failover in FAILOVERS
        for label, *rest in chosen_worlds(failover)
    }
    cases = {label: (world, [Call()]) for label, (world, _) in chosen.items()}
    for label, real in check_worlds(stage, cases).items():
        world, addresses = chosen[label]
        allowed = hosts(*addresses) or {FAILED}
        assert set(real.by_picks(Call(), PICKS)) <= allowed, label
        if world.services["shop@west"].release:
            check_first_tries(real, Call("shop@west"))


def state_of(real):
    state = real.state()
    return state["health"], *(one["code"] for one in state["problems"][:1])


@pytest.mark.gate
def test_a_service_that_may_be_empty_is_down_if_the_west_lacks_its_version(stage):
    shop = Service(policy={"routes": [{"subset": {"version": "v1"}}]}, expected=0)
    (real,) = stage.set_up(world_of(shop, Service((theirs(200, "v2"),)), "link"))
    assert real.by_picks(Call(), 1) == real.by_library(Call(), 1) == [FAILED]
    assert real.command("route", "shop").exit_code == 3
    wait_until(lambda: state_of(real) == ("down", "unrouted"), "the outage")


@pytest.mark.gate
def test_a_rolled_back_instance_does_not_meet_an_expectation(stage):
    shop = Service(
        (ours(0), ours(1, "v2")), release=Release("v2", "running"), expected=2
    )
    (real,) = stage.set_up(world_of(shop, Service()))
    assert state_of(real) == ("healthy",)
    assert real.command("canary", "shop", "--abort").exit_code == 0
    wait_until(lambda: state_of(real) == ("degraded", "too_few"), "the shortage")


@pytest.mark.gate
def test_retries_leave_the_canary_but_never_move_to_it(stage):
    shop = Service((ours(0), ours(1), ours(2, "v2")), release=Release("v2", "running"))
    (real,) = stage.set_up(world_of(shop, Service()))
    first_tries = set()

    def has_begun_at_each():
        first, *retries = real.tries_of_library(Call())
        assert len(retries) == 2
        assert set(retries) <= hosts(0, 1) <= {first, *retries}
        first_tries.add(first)
        return first_tries == hosts(0, 1, 2)

    with stage.bed.failing((0, 1, 2), HANG_UP):
        assert any(has_begun_at_each() for _ in range(1000))


@pytest.mark.gate
def test_calls_go_west_while_all_instances_answer_500_and_come_back(bed):
    quick = {"open_ms": 3000, "open_max_ms": 3000, "half_open_successes": 1}
    shop = Service((ours(0), ours(1)), {"breaker": BREAKER | quick})
    west = Service((theirs(200), theirs(201)))

    def expect(*addresses):
        for real in reals:
            for by in (real.by_library, real.by_picks, real.by_envoy):
                wait_until(
                    lambda by=by: set(by(Call(), 10)) == hosts(*addresses),
                    f"{real.name('shop')} at {addresses} {by.__name__}",
                )

    with Stage(bed, "reporter") as stage:
        reals = stage.set_up(*(world_of(shop, west, one) for one in FAILOVERS))
        expect(0, 1)
        # The library makes trial calls only for a steady caller.
        stage.repeat(lambda: [one.by_library(Call(), 1) for one in reals], every_s=0.1)
        with bed.failing((0, 1), 500):
            expect(200, 201)
        expect(0, 1)
    for real in reals:
        history = bed.east.ask("GET", f"/services/{real.name('shop')}/history")
        assert b"1 of 1 trial calls passed" in history.body
