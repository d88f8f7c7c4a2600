"""The last policies of a service: what is kept, for how long, and what causes say."""

from random import Random

import pytest

from bench.fakes.catalog import AgreedMachine
from registry.state.catalog.causes.cause_kinds import CauseKind, author_in, kind_of
from registry.state.catalog.commands import Forget, SetPolicy
from registry.state.catalog.limits import MAX_CAUSE_LENGTH, Limits
from registry.state.catalog.policies.policy import (
    BreakerSettings,
    Policy,
    Retry,
    Route,
    Share,
    Subset,
)
from registry.state.catalog.policies.policy_history import (
    CHANGE_BYTES,
    Release,
    ReleasePhase,
)
from tests.support.catalog_driver import T0_MS, CatalogDriver
from tests.support.oracles import catalog_invariants
from tests.support.oracles.pair import Pair

RUNNING = Release("v2", ReleasePhase.RUNNING, 1, 1)


def split(pct: float) -> Policy:
    shares = Share(Subset("v1"), 100 - pct), Share(Subset("v2"), pct)
    return Policy(routes=(Route(split=shares),))


def numbered(number: int) -> Policy:
    return Policy(breaker=BreakerSettings(open_ms=100 + number))


def put(log: CatalogDriver, policy: Policy | None, name: str = "web", **more) -> None:
    log.apply(SetPolicy(name=name, policy=policy, at_ms=T0_MS, **more))


def kept(log: CatalogDriver, name: str = "web") -> list[Policy | None]:
    return [one.policy for one in log.catalog.policies.changes(name)]


def test_ten_changes_by_people_can_be_undone_whatever_the_leader_adapts() -> None:
    log = CatalogDriver()
    for number in range(12):
        put(log, numbered(number))
        put(log, split(number), is_automatic=True)
        put(log, split(50 + number), is_automatic=True)

    last_ten = [p for n in range(2, 12) for p in (numbered(n), split(50 + n))]
    assert kept(log) == [split(51), *last_ten]


def test_a_policy_that_is_set_again_and_again_pushes_nothing_out() -> None:
    log = CatalogDriver()
    put(log, numbered(1), by="anna")
    for _ in range(12):
        put(log, numbered(1), by="ci")

    first, last = log.catalog.policies.changes("web")
    assert (first.policy, last.by, last.position) == (None, "anna", log.position)


def test_the_policy_from_before_the_upgrade_is_the_first_one() -> None:
    log = CatalogDriver(schema=11)
    put(log, numbered(1), by="anna")
    put(log, numbered(2), by="anna")
    causes = [line.cause for line in log.catalog.history.of("web")]
    assert (causes, kept(log)) == (["policy set", "policy replaced"], [numbered(2)])

    log.machine.agreed(12)
    put(log, None)

    assert kept(log) == [numbered(2), None]


def test_a_full_history_drops_the_oldest_past_but_no_release() -> None:
    log = CatalogDriver(Limits(past_policy_bytes=3 * CHANGE_BYTES))
    put(log, split(10), "web", release=RUNNING)
    put(log, numbered(1), "old")
    put(log, None, "old")
    assert kept(log) == [split(10)]

    put(log, numbered(1), "new")

    assert (kept(log, "old"), kept(log, "new")) == ([], [None, numbered(1)])
    assert log.catalog.policies.release("web") == RUNNING


def test_only_the_history_of_a_removed_policy_is_forgotten() -> None:
    log = CatalogDriver()
    put(log, numbered(1), "web")
    put(log, numbered(1), "old")
    put(log, None, "old")
    assert log.catalog.oldest_gone() == log.position

    log.apply(Forget(before=log.position + 1, at_ms=T0_MS))

    assert (kept(log), kept(log, "old")) == ([None, numbered(1)], [])
    assert log.catalog.oldest_gone() == 0


BETA = Route({"header.x-beta": "1"}, Subset("v2", ("blue",), "eu", {"new": True}))


@pytest.mark.parametrize(
    ("policy", "fields", "cause"),
    [
        (
            split(25),
            {"by": "ci"},
            'policy replaced by "ci": calls go 75 % to version v1, 25 % to version v2',
        ),
        (
            split(0),
            {"by": "ci", "release": Release("v2", ReleasePhase.ROLLED_BACK, 1, 2)},
            'policy replaced by "ci": v2 rolled back; calls go to version v1',
        ),
        (
            None,
            {"is_automatic": True},
            "policy removed automatically: calls go to all instances",
        ),
        (None, {"restores": 0}, "policy removed: undo; calls go to all instances"),
        (split(10), {}, "policy replaced: no difference"),
        (
            Policy(
                retry=Retry(on=()),
                routes=(BETA, *split(10).routes),
                failover=("secret",),
            ),
            {},
            "policy replaced: calls with header.x-beta=1 go to version v2 and zone eu"
            " and tag blue and new=true; failover changed;"
            " retry.on from connect_error, reset, 503 to empty",
        ),
    ],
)
def test_the_stored_cause_says_who_and_what_and_never_changes(
    policy: Policy | None, fields: dict[str, object], cause: str
) -> None:
    log = CatalogDriver()
    put(log, split(10))
    put(log, policy, **fields)

    assert log.catalog.history.of("web")[-1].cause == cause
    assert (kind_of(cause), author_in(cause)) == (CauseKind.POLICY, fields.get("by"))


def test_a_long_cause_is_cut_behind_its_author() -> None:
    log = CatalogDriver()
    put(log, Policy(routes=(Route({"a": "b" * 256}, Subset()),)), by="x" * 100)

    cause = log.catalog.history.of("web")[-1].cause
    assert (len(cause), author_in(cause)) == (MAX_CAUSE_LENGTH, "x" * 100)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_long_histories_agree_with_the_naive_catalog_across_snapshots(
    seed: int,
) -> None:
    random, limits = Random(seed), Limits(past_policy_bytes=40 * CHANGE_BYTES)
    pair = Pair(limits=limits)
    for step in range(150):
        policy = random.choice((None, numbered(1), split(10), split(20)))
        command = SetPolicy(
            name=random.choice(("web", "web", "web", "api", "db")),
            policy=policy,
            at_ms=step,
            is_automatic=random.random() < 0.3,
            release=random.choice((None, RUNNING))
            if policy and policy.routes
            else None,
        )
        pair.apply(command if step % 20 else Forget(before=pair.position, at_ms=0))
        if step % 50 == 49:
            chunks, pair.machine = list(pair.machine.snapshot()), AgreedMachine(limits)
            list(pair.machine.restore(iter(chunks)))
        catalog_invariants.check(pair.machine.state)
        pair.compare()
