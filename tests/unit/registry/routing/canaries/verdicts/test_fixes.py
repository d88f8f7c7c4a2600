"""A canary beside an old version that breakers leave hardly any calls."""

import pytest

from registry.routing.canaries.verdicts.judging import judge
from registry.routing.canaries.verdicts.measures import Period, Totals

FIX, BROKEN = Totals(calls=300, errors=3), Totals(calls=10, errors=6)


@pytest.mark.parametrize(
    ("new", "old", "verdict"),
    [
        (FIX, BROKEN, "good"),
        (FIX, Totals(calls=8, given_up=8), "good"),
        (FIX, Totals(calls=4, errors=4), "too_few_calls"),
        (FIX, Totals(calls=90, errors=9), "too_few_calls"),
        (Totals(calls=299), BROKEN, "too_few_calls"),
        (Totals(calls=300, errors=12), BROKEN, "too_few_calls"),
        (Totals(calls=300, given_up=12), BROKEN, "too_few_calls"),
        (Totals(calls=300, client_errors=12), BROKEN, "too_few_calls"),
    ],
)
def test_it_is_good_only_if_it_works_and_the_old_version_fails(new, old, verdict):
    period = Period(0, 0, frozenset(), since_ms=0, counts={"v1": old, "v2": new})
    assert judge("v2", [period], 60_000, step_ms=0, is_new=True).verdict == verdict
