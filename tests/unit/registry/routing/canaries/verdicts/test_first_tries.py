"""Verdicts by the kinds of bad calls, by keys and by instances, through the counter."""

import pytest
from msgspec.structs import replace

from registry.routing.traffic.first_tries import Tries
from registry.selection.results import GROUPS
from tests.unit.registry.routing.traffic.figures_world import World

OLD = ("a", "b", "c", "d")


def tries(calls=100, errors=0, ms=10.0, **more):
    return Tries(calls, errors, sample_ms=[ms] * min(calls, 20) if ms else (), **more)


def users(numbers, calls=20, **special):
    """`u3={"errors": 20}` changes the calls of the user 3."""
    usual = {"calls": calls}
    return [tries(key_hash=n, **usual | special.get(f"u{n}", {})) for n in numbers]


class Release(World):
    """v1 runs on the hosts in OLD, and v2 on all others."""

    # Whether given-up calls also reach the traffic figures, as from schema 14.
    has_given_up = False

    def add(self, host, first):
        calls = sum(one.calls - one.given_up for one in first)
        errors = sum(one.errors for one in first)
        sample_ms = [ms for one in first for ms in one.sample_ms]
        version = "v1" if host in OLD else "v2"
        given_up = sum(one.given_up for one in first) if self.has_given_up else 0
        key = ("shop", host, 80)
        self.a.counter.add(key, version, calls, errors, sample_ms, first, given_up)

    async def calls(self, seconds=60, old=None, step_s=10, **hosts):
        for _ in range(seconds // step_s):
            for host, first in (dict.fromkeys(OLD, old or [tries()]) | hosts).items():
                self.add(host, first)
            self.clock.advance(step_s)
            await self.a.counter.report()
        return self.of("v2")

    def of(self, version):
        return next(v for v in self.a.versions.versions("shop") if v.version == version)

    async def next_step(self):
        policies = self.catalog.policies
        step = replace(policies.release("shop"), step_ms=self.clock.wall_ms())
        await self.set_policy(policies.in_force("shop"), release=step)


async def released():
    shop = Release(replicas="a")
    for host in (*OLD, "new"):
        await shop.start(host, "v1" if host in OLD else "v2")
    await shop.release("v2", 20)
    return shop


@pytest.mark.parametrize(
    ("old", "new", "verdict", "reason"),
    [
        ({}, {"given_up": 50}, "worse", "50 % of 600 calls failed or were given up"),
        ({}, {"given_up": 100, "ms": 0}, "worse", "were given up"),
        ({}, {"client_errors": 100}, "worse", "got a 4xx answer"),
        ({"given_up": 70}, {"given_up": 70}, "good", ""),
        ({"client_errors": 60}, {"client_errors": 60}, "good", ""),
        ({"client_errors": 60}, {"client_errors": 55, "errors": 5}, "worse", "5 %"),
        ({"errors": 10}, {"client_errors": 10}, "good", ""),
        ({"ms": 0}, {"ms": 0}, "good", "speed was not judged"),
        ({}, {"has_status": False}, "good", "4xx answers were not judged"),
    ],
)
async def test_each_kind_of_bad_call_is_compared(old, new, verdict, reason):
    shop = await released()
    found = await shop.calls(old=[tries(**old)], new=[tries(**new)])

    assert found.verdict == verdict
    assert reason in found.reason
    assert bool(found.not_compared) == ("ms" in new or "has_status" in new)


async def test_failed_retries_count_as_traffic_but_not_against_their_version():
    shop = await released()
    shop.a.counter.add(("shop", "new", 80), "v2", 100, 100, (), ())

    found = await shop.calls(10, new=[tries()])

    assert (found.verdict, found.errors, found.traffic.error_ratio) == ("good", 0, 0.5)


@pytest.mark.parametrize("has_release", [True, False])
async def test_given_up_calls_count_if_a_replica_hears_of_no_others(has_release):
    shop = await released()
    if not has_release:
        await shop.set_policy(None)
    await shop.calls(10)
    shop.add("new", [tries(given_up=100, ms=0)])
    await shop.a.counter.report()

    assert shop.of("v2").given_up == 100


async def test_older_replicas_get_no_counts_without_calls(monkeypatch):
    shop = await released()
    monkeypatch.setattr(shop.catalog.rules, "rounds_without_calls", False)
    shop.add("new", [tries(given_up=100, ms=0)])
    await shop.a.counter.report()
    assert shop.written() == []

    await shop.calls(10, new=[tries(given_up=100, ms=0)])
    ((command, _),) = shop.written()
    assert [one.version for one in command.versions[0].versions] == ["v1"]


@pytest.mark.parametrize("kind", ["errors", "given_up", "client_errors"])
@pytest.mark.parametrize("bad", [0, 2, 8])
async def test_a_sick_old_instance_excuses_nothing(kind, bad):
    shop = await released()
    found = await shop.calls(d=[tries(**{kind: 30})], new=[tries(**{kind: bad})])

    assert (found.verdict == "good") == (not bad)
    assert ("0 % without their worst instances" in found.reason) == bool(bad)


async def test_a_slow_old_instance_does_not_hide_a_slow_canary():
    shop = await released()
    found = await shop.calls(d=[tries(ms=500)], new=[tries(ms=500)])

    assert found.verdict == "worse"


async def test_a_version_that_works_is_not_slower_than_one_that_fails_quickly():
    shop = await released()
    old = [tries(50, 50, ms=1), tries(50, ms=200)]

    assert (await shop.calls(old=old, new=[tries(ms=200)])).verdict == "good"


@pytest.mark.parametrize("fault", [{"errors": 20}, {"client_errors": 20}, {"ms": 900}])
@pytest.mark.parametrize(("bad_users", "verdict"), [(1, "good"), (4, "worse")])
async def test_one_key_is_no_proof_but_several_are(fault, bad_users, verdict):
    shop = await released()
    new = users(range(5), **{f"u{number}": fault for number in range(bad_users)})

    assert (await shop.calls(old=users(range(GROUPS), 5), new=new)).verdict == verdict


@pytest.mark.parametrize("fault", [{"errors": 20}, {"ms": 900}])
async def test_a_canary_whose_only_key_does_badly_has_no_verdict(fault):
    shop = await released()
    found = await shop.calls(new=users([0], 100, u0=fault))

    assert found.verdict == "too_few_calls"


@pytest.mark.parametrize("fault", [{"errors": 20}, {"ms": 900}])
@pytest.mark.parametrize("rest", [[], [tries(50)], users([2], 50)])
async def test_key_of_a_whole_crowd_is_not_excused(fault, rest):
    """A sticky route's users may share an address, beside a few other callers."""
    shop = await released()
    old, new = users([1], 100) + rest, users([1], 100, u1=fault) + rest

    assert (await shop.calls(old=old, new=new)).verdict == "too_few_calls"


@pytest.mark.parametrize(("before", "verdict"), [(80, "good"), (0, "too_few_calls")])
async def test_a_heavy_key_is_excused_only_if_it_failed_before(before, verdict):
    shop = await released()
    await shop.calls(d=users([9], 80, u9={"errors": before}), new=users(range(9)))
    await shop.next_step()

    found = await shop.calls(new=users(range(10), u9={"calls": 80, "errors": 80}))

    assert found.verdict == verdict


@pytest.mark.parametrize("kind", ["errors", "given_up"])
@pytest.mark.parametrize(
    ("before", "verdict"), [(80, "good"), (0, "too_few_calls"), (None, "too_few_calls")]
)
@pytest.mark.parametrize("steps", [1, 2])
async def test_a_heavy_key_of_the_first_step_must_have_failed_before_the_release(
    kind, before, verdict, steps
):
    shop = Release(replicas="a")
    shop.has_given_up = True
    for host in (*OLD, "new"):
        await shop.start(host, "v1" if host in OLD else "v2")
    if before is not None:
        await shop.calls(d=users([9], 80, u9={kind: before}))
    await shop.release("v2", 20)
    new = users(range(10), u9={"calls": 80, kind: 80})

    for _ in range(steps):
        found = await shop.calls(new=new)
        await shop.next_step()

    assert found.verdict == verdict


async def test_an_instance_that_is_added_later_may_warm_up_too():
    shop = await released()
    await shop.calls(new=[tries()])
    await shop.start("later", "v2")
    await shop.next_step()

    found = await shop.calls(30, new=[tries()], later=[tries(ms=900)])
    assert (found.verdict, "warming up" in found.reason) == ("too_few_calls", True)

    found = await shop.calls(20, new=[tries()], later=[tries(ms=900)])
    assert found.verdict == "worse"


async def test_a_short_pause_does_not_prove_a_canary_slow():
    shop = await released()
    await shop.calls(58, step_s=2, new=[tries()])

    assert (await shop.calls(2, step_s=2, new=[tries(ms=900)])).verdict != "worse"


async def test_an_old_version_with_many_calls_is_the_baseline():
    shop = await released()
    found = await shop.calls(new=[tries(5)])

    assert (shop.of("v1").verdict, found.verdict) == ("baseline", "too_few_calls")
    assert shop.of("v1").period_seconds == 60


@pytest.mark.parametrize("has_status", [True, False])
async def test_calls_without_an_answer_need_no_status(has_status):
    shop = await released()
    first = [tries(has_status=has_status), tries(2, 1, given_up=1, has_status=False)]
    found = await shop.calls(old=first, new=first)

    assert "given-up calls" in found.compared
    assert ("4xx answers" in found.compared) == has_status
    assert bool(found.not_compared) != has_status


async def test_no_key_is_excused_if_more_than_two_stand_out():
    shop = await released()
    failing = {f"u{n}": {"calls": c, "errors": c} for n, c in enumerate((40, 30, 5))}
    new = users(range(GROUPS), **failing)

    found = await shop.calls(old=users(range(GROUPS)), new=new)

    assert found.verdict == "too_few_calls"


async def test_few_latencies_with_a_slow_tail_are_not_good_yet():
    shop = await released()

    found = await shop.calls(10, new=[tries(90), tries(2, ms=900), tries(20)])
    assert (found.verdict, "longer than" in found.reason) == ("too_few_calls", True)

    assert (await shop.calls(20, new=[tries()] * 3)).verdict == "good"


async def test_a_few_given_up_calls_are_proof_only_after_the_warm_up():
    shop = await released()

    assert (await shop.calls(30, new=[tries(given_up=10)])).verdict == "too_few_calls"
    assert (await shop.calls(40, new=[tries(given_up=10)])).verdict == "worse"


async def test_one_burst_of_failures_is_no_proof_but_many_are():
    shop = await released()
    verdicts = []
    for _ in range(10):
        verdicts.append((await shop.calls(2, step_s=2, new=[tries(errors=45)])).verdict)
        await shop.calls(8, step_s=2, new=[tries()])

    assert (verdicts[0], verdicts[-1]) == ("too_few_calls", "worse")


@pytest.mark.parametrize(("ms", "verdict"), [(900, "too_few_calls"), (10, "worse")])
async def test_only_a_slow_start_excuses_early_failures(ms, verdict):
    shop = await released()

    found = await shop.calls(20, step_s=2, new=[tries(errors=10, ms=ms)])

    assert found.verdict == verdict


async def test_a_quiet_canary_warms_up_by_its_calls():
    shop = await released()

    assert (await shop.calls(140, new=[tries(5, ms=900)])).verdict == "too_few_calls"
    assert (await shop.calls(100, new=[tries(5, ms=900)])).verdict == "worse"


@pytest.mark.parametrize(("ms", "verdict"), [(150, "good"), (300, "worse")])
async def test_old_instances_that_lose_load_do_not_make_a_canary_slow(ms, verdict):
    shop = await released()
    await shop.calls(old=[tries(ms=100)], new=[tries(ms=150)])
    await shop.next_step()

    assert (await shop.calls(old=[tries(ms=65)], new=[tries(ms=ms)])).verdict == verdict
