"""Scripted tries that the judge of retries must accept, and ones that it must reject.

A string stands for the tries of one request: "012" goes to the addresses 0, 1 and 2.
"""

import pytest

from tests.integration.registry.selection import checks
from tests.integration.registry.selection.stage import staged
from tests.support.oracles import naive_destinations as model
from tests.support.random_worlds import (
    BREAKER,
    NAMES,
    Call,
    Instance,
    Release,
    Service,
    World,
)
from tests.support.seeds import policy_seed

OLD, CANARY, LATER = "v1", "v2", "v3"
NOTHING = World(dict.fromkeys(NAMES, Service()))


def releasing(*versions, ejected=""):
    """Return a world with an instance of each version, during a release of CANARY."""
    instances = tuple(
        Instance(f"shop-{at}", at, version, condition=condition)
        for at, version in enumerate(versions)
        for condition in ["open" if str(at) in ejected else "healthy"]
    )
    split = [
        {"subset": {"version": OLD}, "pct": 75},
        {"subset": {"version": CANARY}, "pct": 25},
        {"subset": {}, "pct": 0},
    ]
    policy = {
        "routes": [{"split": split}],
        "balancing": {"panic_pct": 50},
        "breaker": BREAKER,
    }
    release = Release(CANARY, "running")
    return NOTHING.having("shop", instances=instances, policy=policy, release=release)


HEALTHY = releasing(OLD, OLD, CANARY, CANARY)
# The old version's share is empty. The share of 0 % has all four, so it is in panic.
OLD_EJECTED = releasing(OLD, OLD, CANARY, CANARY, ejected="01")
# The old version's own share is in panic, so its ejected instance takes calls.
OLD_IN_PANIC = releasing(OLD, OLD, CANARY, CANARY, ejected="1")
# Only the share of 0 % has an instance that is not ejected, and it is in panic.
BOTH_EJECTED = releasing(OLD, CANARY, CANARY, LATER, ejected="012")
# The west stands in. The release does not name LATER, so only a share of 0 % has it.
STAND_INS = World(releasing().services, fails_over=("shop",)).having(
    "shop@west",
    instances=tuple(
        Instance(f"shop-west-{at}", at, version)
        for at, version in enumerate((OLD, LATER, CANARY))
    ),
)
WITH_A_SPARE = NOTHING.having(
    "shop",
    instances=(Instance("shop-0", 0), Instance("shop-1", 1)),
    policy={"failover": ["spare"]},
).having(
    "spare",
    instances=(Instance("spare-2", 2), Instance("spare-3", 3, condition="drained")),
)


def judge(world, tries, refusing, key=""):
    ids = {str(one.address): id for id, one in model.by_id(world).items()}
    tried = [ids[address] for address in tries]
    checks.judge_tries(world, Call(), tried, {ids[at] for at in refusing}, key)


@pytest.mark.parametrize(
    ("world", "tries", "refusing"),
    [
        pytest.param(HEALTHY, "010101", "", id="stays with the old version"),
        pytest.param(HEALTHY, "201010", "", id="leaves the canary"),
        pytest.param(HEALTHY, "0123", "0123", id="canary if all others refuse"),
        pytest.param(OLD_EJECTED, "2301", "", id="canary before an ejected 0 %"),
        pytest.param(BOTH_EJECTED, "103200", "", id="canary after an ejected 0 %"),
        pytest.param(OLD_IN_PANIC, "012", "01", id="canary after a share in panic"),
        pytest.param(STAND_INS, "012", "01", id="canary after a healthy 0 %"),
        pytest.param(WITH_A_SPARE, "012", "", id="failover after our own"),
    ],
)
def test_careful_retries_are_accepted(world, tries, refusing):
    judge(world, tries, refusing)


@pytest.mark.parametrize(
    ("world", "tries", "refusing", "violation"),
    [
        (HEALTHY, "021", "0", "skipped a safer one"),
        (HEALTHY, "2301", "", "skipped a safer one"),
        (OLD_IN_PANIC, "021", "0", "skipped a safer one"),
        (STAND_INS, "021", "0", "skipped a safer one"),
        (HEALTHY, "012", "0", "left a reachable one"),
        (OLD_IN_PANIC, "012", "0", "left a reachable one"),
        (STAND_INS, "012", "0", "left a reachable one"),
        (HEALTHY, "001", "", "repeated early"),
        (HEALTHY, "010", "0", "repeated a refusal"),
        (HEALTHY, "0", "", "gave up early"),
        (OLD_EJECTED, "0123", "01", "wrong first try"),
        (WITH_A_SPARE, "021", "", "skipped a place"),
        (WITH_A_SPARE, "0123", "", "forbidden instance"),
    ],
)
def test_careless_retries_are_rejected(world, tries, refusing, violation):
    with pytest.raises(AssertionError, match=violation):
        judge(world, tries, refusing)


def test_a_routing_key_may_keep_its_retries_with_the_canary():
    judge(HEALTHY, "2301", "", key="user")


@pytest.mark.slow
async def test_the_library_prefers_a_healthy_canary_to_an_ejected_instance():
    """So the product does what the judge excuses."""
    async with staged(policy_seed()) as stage:
        await stage.become(OLD_EJECTED)

        tried = checks.failed_tries(stage, Call(), set(), "")

        assert {*tried} == {"shop-2", "shop-3"}
        checks.judge_tries(OLD_EJECTED, Call(), tried, set(), "")


@pytest.mark.slow
async def test_the_library_tries_each_instance_if_both_versions_are_ejected():
    async with staged(policy_seed()) as stage:
        await stage.become(BOTH_EJECTED)

        tried = checks.failed_tries(stage, Call(), set(), "")

        assert {*tried[:4]} == {"shop-0", "shop-1", "shop-2", "shop-3"}
        checks.judge_tries(BOTH_EJECTED, Call(), tried, set(), "")
