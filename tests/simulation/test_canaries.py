"""A few simulated releases. `make canaries` runs enough of them to check the bounds."""

import pytest

from tests.programs.canaries.kinds import scenario_of
from tests.programs.canaries.release import Ending, release
from tests.programs.canaries.results import ending_of, violations

# As many kinds as fit into the gate, at the cheapest rate.
EQUAL = "poison bursts user-in-100 user-fails host-hangs cold dependency reporters"
BAD = (
    "fails crashes hangs 404 429 slow-functions slow-tail excused excused-slow late"
    " some-users fails-released mixed-bad untimed"
)


@pytest.mark.parametrize("kind", [*EQUAL.split(), *BAD.split()])
def test_a_release_ends_as_it_should(kind):
    name = f"{kind}@10"
    assert violations(name, {0: ending_of(name, 0)}) == []


@pytest.mark.parametrize("seed", [106, 165], ids=["some", "all"])
def test_an_outage_that_cuts_off_old_instances_does_not_stop_an_equal_version(seed):
    assert ending_of("dependency", seed).is_promoted


def test_a_slow_user_and_a_hanging_old_instance_do_not_hide_a_slow_version():
    assert not ending_of("mixed-bad", 45).is_promoted


def test_a_seed_repeats_each_verdict_and_each_trial_of_a_breaker():
    first, second = [], []
    for lines in (first, second):
        release(scenario_of("fix@10", 0), lines.append)
    assert first == second
    assert any("from half_open" in line for line in first)


@pytest.mark.parametrize(
    ("name", "wrong", "allowed"),
    [
        ("plain", Ending(False, True, "", ()), 1),
        ("plain", Ending(False, False, "", ()), 5),
        ("fails", Ending(True, False, "", ()), 1),
        ("untimed", Ending(True, False, "", ()), 0),
    ],
)
def test_one_mistake_more_than_a_bound_allows_is_a_violation(name, wrong, allowed):
    right = Ending(not wrong.is_promoted, False, "", ())
    endings = {seed: wrong if seed < allowed else right for seed in range(100)}
    assert not violations(name, endings)
    assert f"{name} --replay 99" in violations(name, endings | {99: wrong})[-1]
