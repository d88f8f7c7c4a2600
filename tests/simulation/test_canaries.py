"""A few simulated releases. `make canaries` runs enough to find rare mistakes, too."""

import re
from math import comb

import pytest

from registry.routing.canaries.verdicts import measures
from registry.selection import outliers
from tests.programs.canaries.kinds import EQUAL, scenario_of
from tests.programs.canaries.release import Ending, release
from tests.programs.canaries.results import (
    MIN_ENLARGED,
    TESTS,
    ending_of,
    joint_violations,
    most_by_chance,
    sample,
    violations,
)
from tests.support.seeds import policy_seed

# As many kinds as fit into the gate, at the cheapest rate.
IN_GATE = (
    "poison bursts user-in-100 user-fails host-hangs cold dependency reporters"
    " fails crashes hangs 404 429 slow-3x slow-functions slow-tail excused excused-slow"
    " late some-users fails-released mixed-bad untimed"
)


def first_seeds(count):
    return range(policy_seed(), policy_seed() + count)


@pytest.mark.parametrize("kind", IN_GATE.split())
def test_releases_end_as_they_should(kind):
    name = f"{kind}@10"
    lines = violations(name, sample(name, first_seeds(1)))
    assert not lines, "\n".join(lines)


@pytest.mark.before_release
def test_a_verdict_that_overlooks_slow_calls_is_caught(monkeypatch):
    monkeypatch.setattr(measures, "SLOW_FACTOR", 100)
    name = "slow-3x@10"
    endings = {seed: ending_of(name, seed) for seed in first_seeds(MIN_ENLARGED)}
    assert "were promoted" in violations(name, endings)[0]


# -- rare situations: if a seed no longer leads to its own, find one that does


def replayed(name, seed):
    lines = []
    return release(scenario_of(name, seed), lines.append), "\n".join(lines)


@pytest.mark.parametrize(("part", "seed"), [("some", 106), ("all", 165)])
def test_an_outage_that_ejects_old_instances_does_not_stop_an_equal_version(
    part, seed, monkeypatch
):
    # Only breakers that do not compare are likely to open in a common outage.
    monkeypatch.setattr(outliers, "compares", lambda _: False)
    ending, log = replayed("dependency", seed)
    assert ending.is_promoted
    assert f"{part} old instances are ejected, but the canary is not" in log
    # The canary has failed in the outage, too.
    assert re.search(r" [1-9][\d.]* % of [\d,]+ calls failed", log)


def test_a_slow_user_and_a_hanging_old_instance_do_not_hide_a_slow_version():
    ending, log = replayed("mixed-bad", 45)
    assert not ending.is_promoted
    assert {"USER-SLOW", "HOST-HANGS", "SLOW"} <= {*scenario_of("mixed-bad", 45).notes}
    # After the warm-up, so many old calls were slow that only a doubt held it back.
    warm = log.rpartition("warming up")[2]
    shares_pct = re.findall(r"calls ([\d.]+) %, so it may still be slower", warm)
    assert any(float(pct) > 40 for pct in shares_pct)


def test_a_failing_user_and_a_sick_old_instance_do_not_hide_a_failing_version():
    ending, log = replayed("mixed-bad", 1)
    assert not ending.is_promoted
    assert "without their worst instances and keys" in log


def test_a_fix_is_promoted_although_the_old_version_is_ejected():
    ending, log = replayed("fix", 11)
    assert ending.is_promoted
    assert "speed was not judged, as the others have too few calls" in log


def test_a_seed_repeats_each_verdict_and_each_trial_of_a_breaker():
    ending, log = replayed("fix@10", 0)
    assert replayed("fix@10", 0) == (ending, log)
    assert "from half_open" in log


# -- the bounds

PROMOTED = Ending(True, False, "", ())
WORSE = Ending(False, True, "", ())
UNDECIDED = Ending(False, False, "", ())


def scripted(name, size, wrong, wrong_seeds):
    right = PROMOTED if name in EQUAL else WORSE
    return sample(
        name,
        range(size),
        lambda _, seeds: [wrong if one in wrong_seeds else right for one in seeds],
    )


@pytest.mark.parametrize(
    ("name", "wrong", "allowed"),
    [
        ("plain", WORSE, 22),
        ("plain", UNDECIDED, 56),
        ("fix", UNDECIDED, 56),
        ("fails", PROMOTED, 22),
        ("slow-3x", WORSE._replace(steps=2), 91),
        ("untimed", PROMOTED, 0),
    ],
)
def test_one_mistake_more_than_chance_explains_is_a_violation(name, wrong, allowed):
    assert not violations(name, scripted(name, 100, wrong, range(allowed)))
    lines = violations(name, scripted(name, 100, wrong, range(allowed + 1)))
    assert f"{allowed + 1} of 500" in lines[0]
    assert f"{name} --replay 0" in lines[1]


def test_only_a_sample_that_exceeds_a_rate_is_enlarged():
    assert len(scripted("fails", 100, PROMOTED, {3})) == 100
    assert len(scripted("fails", 100, PROMOTED, {3, 4})) == 500


def test_a_single_seed_tells_a_broken_verdict_from_bad_luck():
    assert not violations("fails", scripted("fails", 1, PROMOTED, {0}))
    assert violations("fails", scripted("fails", 1, PROMOTED, range(0, 100, 3)))


@pytest.mark.parametrize(("one_in", "is_caught"), [(100, False), (40, True)])
def test_all_kinds_together_show_a_small_excess(one_in, is_caught):
    samples = {n: scripted(n, 100, WORSE, range(0, 500, one_in)) for n in EQUAL}
    assert not any(violations(*one) for one in samples.items())
    assert bool(joint_violations(samples, range(100))) == is_caught


@pytest.mark.parametrize("pct", [1, 5, 15])
@pytest.mark.parametrize("size", [20, 500])
def test_at_most_one_run_in_a_million_fails_by_chance(size, pct):
    rate, most = pct / 100, most_by_chance(size, pct)
    chances = [
        comb(size, n) * rate**n * (1 - rate) ** (size - n) for n in range(size + 1)
    ]
    assert sum(chances[most + 1 :]) <= 1e-6 / TESTS < sum(chances[most:])
