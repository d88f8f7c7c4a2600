"""Which version does worse, by the counts that the replicas write."""

from random import Random

import pytest

from registry.diagnosis.service_states.survey import survey_of
from registry.diagnosis.service_states.verdict import verdict_of
from registry.routing.canaries.verdicts import comparisons
from registry.routing.canaries.versions import Versions
from registry.routing.traffic.latencies import add_sample
from registry.routing.traffic.meter import TrafficMeter
from registry.state.catalog.commands import NoteVersions, ServiceCounts, VersionCounts
from tests.unit.registry.routing.canaries.release_world import SHOP, Shop, split


class CalledShop(Shop):
    def __init__(self):
        super().__init__()
        context = self.cases.context
        self.versions = Versions(context, TrafficMeter(context), "round_robin")

    async def round(self, times=1, *, step_ms=None, **versions):
        """Each version has its calls, its errors, and perhaps a sample of latencies."""
        release, each = self.catalog.policies.release(SHOP), []
        for version, (calls, errors, *sample_ms) in versions.items():
            each.append(VersionCounts(version, calls, errors))
            if sample_ms:
                add_sample(each[-1].latencies, calls, sample_ms)
                each[-1].squares = calls * calls / len(sample_ms)
        if step_ms is None:
            step_ms = release.step_ms if release else 0
        counts = ServiceCounts(SHOP, 10_000, step_ms, tuple(each))
        for _ in range(times):
            self.clock.advance(10)
            at_ms = self.clock.wall_ms()
            await self.cases.propose(
                NoteVersions(versions=(counts,), instances=(), at_ms=at_ms)
            )

    def verdict(self, version="v2"):
        return self.versions.comparisons.of(SHOP)[version].verdict

    def problems(self):
        found = verdict_of(self.catalog, self.versions, SHOP, now_ms=0).problems
        return [(problem.code, problem.version) for problem in found]


async def called(pct=None):
    shop = CalledShop()
    await shop.start("v1")
    shop.clock.advance(7_200)
    await shop.start("v2")
    if pct:
        await shop.share("v2", pct)
    return shop


@pytest.mark.parametrize(
    ("v1", "v2", "verdict"),
    [
        ((800, 0), (200, 50), "worse"),
        ((1_900, 0), (100, 10), "worse"),
        ((38_000, 1_900), (2_000, 200), "worse"),
        ((19_000, 950), (1_000, 100), "too_few_calls"),
        ((1_900, 0), (19, 19), "too_few_calls"),
        ((1_900, 0), (99, 0), "too_few_calls"),
        ((99, 0), (1_900, 0), "too_few_calls"),
        ((1_900, 0), (100, 2), "too_few_calls"),
        ((1_900, 0), (100, 0), "good"),
        ((1_900, 1_900), (100, 0), "good"),
        ((19_000, 1_900), (1_000, 105), "good"),
        ((900_000, 0), (100_000, 100), "good"),
        ((1_900, 1_900), (100, 100), "failing"),
    ],
)
async def test_the_verdict_follows_calls_and_errors(v1, v2, verdict):
    shop = await called(5)

    await shop.round(v1=v1, v2=v2)

    assert shop.verdict() == verdict


async def test_a_fault_of_both_versions_blames_none_while_the_shares_change():
    shop = await called()
    await shop.round(20, v1=(1_000, 0), v2=(10, 0))

    await shop.round(v1=(500, 200), v2=(500, 200))

    assert (shop.verdict("v1"), shop.problems()) == ("good", [])
    assert shop.verdict() != "worse"


async def test_a_long_good_past_does_not_hide_a_new_fault():
    shop = await called(50)
    await shop.round(300, v1=(1_000, 0), v2=(1_000, 0))

    await shop.round(2, v1=(1_000, 0), v2=(1_000, 100))

    assert shop.verdict() == "worse"


async def test_versions_are_compared_if_their_callers_report_to_different_replicas():
    shop = await called()

    for _ in range(3):
        await shop.round(v1=(200, 0))
        await shop.round(v2=(200, 40))

    assert shop.verdict() == "worse"


async def test_few_calls_add_up_over_a_long_step():
    shop = await called(25)

    for _ in range(120):
        await shop.round(v1=(3, 0))
        await shop.round(v2=(1, 0))

    assert shop.verdict() == "good"


async def test_each_step_needs_calls_of_its_own():
    shop = await called(5)
    first_ms = shop.catalog.policies.release(SHOP).step_ms
    await shop.round(v1=(1_900, 0), v2=(100, 0))

    await shop.share("v2", 25)
    await shop.round(step_ms=first_ms, v1=(1_900, 0), v2=(100, 0))
    assert shop.verdict() == "too_few_calls"

    await shop.round(v1=(300, 0), v2=(100, 0))
    assert shop.verdict() == "good"


async def test_a_rollback_ends_the_problem_and_a_new_attempt_forgets_the_verdict():
    shop = await called(20)
    first_ms = shop.catalog.policies.release(SHOP).step_ms
    await shop.round(v1=(800, 0), v2=(200, 50))
    assert shop.problems() == [("worse_version", "v2")]

    await shop.roll_back()
    assert (shop.verdict(), shop.problems()) == ("worse", [])

    await shop.share("v2", 20)
    await shop.round(step_ms=first_ms, v1=(800, 0), v2=(200, 50))
    await shop.round(v1=(800, 0), v2=(200, 0))
    assert shop.verdict() == "good"


async def test_a_retired_version_is_a_problem_if_its_calls_go_on():
    shop = await called(20)
    await shop.round(v1=(800, 0), v2=(200, 50))
    await shop.roll_back()

    await shop.round(2, v1=(800, 0), v2=(200, 50))
    assert shop.problems() == []

    await shop.round(v1=(800, 0), v2=(200, 50))
    assert shop.problems() == [("worse_version", "v2")]


async def test_a_worse_version_degrades_its_service_until_it_gets_no_calls():
    shop = await called()
    await shop.round(v1=(800, 0), v2=(200, 20))
    survey = await survey_of(shop.cases.context, shop.versions, lambda _: True)
    assert [(one.name, one.health) for one in survey.unwell] == [(SHOP, "degraded")]

    await shop.round(7, v1=(1_000, 0))
    assert shop.problems() == []

    await shop.round(66, v1=(1_000, 0))
    assert shop.versions.comparisons.names() == []


async def test_states_lag_by_seconds_while_very_many_services_are_compared():
    shop = await called()
    both = (VersionCounts("v1", 10), VersionCounts("v2", 10))
    many = tuple(ServiceCounts(f"s{number}", 1, 0, both) for number in range(1_600))
    at_ms = shop.clock.wall_ms()
    await shop.cases.propose(NoteVersions(versions=many, instances=(), at_ms=at_ms))
    await shop.round(v1=(800, 0), v2=(200, 0))
    assert shop.problems() == []

    await shop.round(v1=(800, 0), v2=(200, 50))
    assert (shop.verdict(), shop.problems()) == ("worse", [])

    shop.clock.advance(6)
    assert shop.problems() == [("worse_version", "v2")]


QUICK, SLOW = [10.0] * 32, [100.0] * 32


async def test_a_slow_canary_is_worse_but_not_while_it_warms_up():
    shop = await called(20)

    await shop.round(3, v1=(800, 0, *QUICK), v2=(200, 0, *SLOW))
    assert shop.verdict() == "too_few_calls"
    assert "may still be warming up" in shop.versions.comparisons.of(SHOP)["v2"].reason

    await shop.round(v1=(800, 0, *QUICK), v2=(200, 0, *SLOW))
    reason = shop.versions.comparisons.of(SHOP)["v2"].reason
    assert (shop.verdict(), "took longer than 36 ms" in reason) == ("worse", True)


async def test_a_time_in_which_all_were_slow_does_not_hide_a_slow_canary():
    shop = await called(20)

    await shop.round(3, v1=(800, 0, *[5e3] * 50), v2=(200, 0, *[5e3] * 50))
    await shop.round(12, v1=(800, 0, *QUICK), v2=(200, 0, *SLOW))

    assert shop.verdict() == "worse"


async def test_a_canary_that_was_slow_only_at_first_is_good():
    shop = await called(20)

    await shop.round(3, v1=(800, 0, *QUICK), v2=(200, 0, *SLOW))
    await shop.round(4, v1=(800, 0, *QUICK), v2=(200, 0, *QUICK))

    assert shop.verdict() == "good"


async def test_one_slow_latency_that_stands_for_many_calls_proves_nothing():
    shop = await called(20)

    await shop.round(5, v1=(8_000, 0, 10.0), v2=(2_000, 0, 100.0))

    assert shop.verdict() != "worse"


async def test_only_a_new_version_is_blamed_for_being_slow():
    shop = await called()
    await shop.round(6, v1=(500, 0, *SLOW), v2=(500, 0, *QUICK))
    assert shop.problems() == []

    await shop.round(66, v1=(500, 0, *QUICK), v2=(500, 0, *SLOW))
    assert shop.problems() == [("worse_version", "v2")]

    await shop.round(300, v1=(500, 0, *QUICK), v2=(500, 0, *SLOW))
    assert shop.problems() == []

    await shop.write(split(v1=90, v2=10))
    assert shop.problems() == [("worse_version", "v2")]


@pytest.mark.slow
async def test_equal_versions_that_run_side_by_side_for_hours_have_no_problem():
    random, shop = Random(1), await called()

    for _ in range(720):
        errors = [sum(random.random() < 0.05 for _ in range(50)) for _ in range(2)]
        await shop.round(v1=(50, errors[0]), v2=(50, errors[1]))
        assert shop.problems() == []


@pytest.mark.parametrize("pct", [None, 10])
async def test_an_older_version_is_blamed_for_a_lasting_fault_but_not_for_a_crash(pct):
    shop = await called(pct)
    await shop.round(9, v1=(900, 0), v2=(900, 0))

    await shop.round(4, v1=(900, 200), v2=(900, 0))
    assert shop.problems() == []
    await shop.round(12, v1=(900, 0), v2=(900, 0))
    assert shop.problems() == []

    await shop.round(15, v1=(900, 200), v2=(900, 0))
    assert shop.problems() == [("worse_version", "v1")]


async def test_a_version_after_a_finished_release_is_new():
    shop = await called(10)
    await shop.promote()
    shop.clock.advance(10)
    await shop.start("v3")

    await shop.round(6, v2=(500, 0, *QUICK), v3=(500, 0, *SLOW))

    assert shop.problems() == [("worse_version", "v3")]


async def test_a_long_good_past_does_not_hide_that_a_canary_has_become_slow():
    shop = await called(50)
    await shop.round(300, v1=(500, 0, *QUICK), v2=(500, 0, *QUICK))

    await shop.round(6, v1=(500, 0, *QUICK), v2=(500, 0, *SLOW))

    assert shop.verdict() == "worse"


async def test_a_canary_that_begins_to_fail_is_not_good_until_that_is_proved():
    shop = await called(50)
    await shop.round(119, v1=(30, 0), v2=(30, 0))

    await shop.round(v1=(30, 0), v2=(30, 12))

    assert shop.verdict() == "too_few_calls"


@pytest.mark.parametrize(
    ("times", "calls", "verdict"),
    [
        (8, {"v1": (900, 0)}, "too_few_calls"),
        (8, {"v2": (100, 20)}, "alone"),
        (1, {"v2": (100, 100)}, "failing"),
        (1, {"v1": (900, 900), "v2": (100, 100)}, "failing"),
    ],
)
async def test_earlier_calls_do_not_keep_a_canary_good(times, calls, verdict):
    shop = await called(10)
    await shop.round(29, v1=(900, 0), v2=(100, 0))
    assert shop.verdict() == "good"

    await shop.round(times, **calls)

    assert shop.verdict() == verdict


async def test_a_replica_whose_clock_is_behind_does_not_end_a_problem():
    shop = await called()
    await shop.round(v1=(800, 0), v2=(200, 50))
    counts = ServiceCounts(SHOP, 10_000, 0, (VersionCounts("v2", 20, 5),))
    at_ms = shop.clock.wall_ms() - 120_000

    await shop.cases.propose(
        NoteVersions(versions=(counts,), instances=(), at_ms=at_ms)
    )

    assert shop.problems() == [("worse_version", "v2")]


async def test_running_releases_are_compared_up_to_a_limit(monkeypatch):
    monkeypatch.setattr(comparisons, "MAX_WITH_RELEASES", 0)
    shop = await called(10)

    await shop.round(v1=(900, 0), v2=(100, 0))

    assert shop.versions.comparisons.names() == []
