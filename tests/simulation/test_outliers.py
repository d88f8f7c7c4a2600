"""Some simulated troubles of a service. `make outliers` runs all of them."""

from dataclasses import replace

import pytest

from tests.programs.outliers.cases import CASES
from tests.programs.outliers.limits import MAX_EJECTED_PCT, judge
from tests.programs.outliers.world import run
from tests.support.seeds import policy_seed

IN_GATE = (
    "hangs busy rr of-5",
    "hangs busy hashed of-5",
    "hangs quiet rr of-2",
    "500 busy rr alone",
    "slower busy adaptive alone",
    "429 busy adaptive of-5",
    "caller quiet rr of-5",
    "path picks rr of-2",
    "every-5th busy rr of-5",
    "key busy rr of-5",
    "dependency busy rr of-50",
    "all-hang picks adaptive of-5",
    "all-slow busy rr of-5",
    "caller busy elected",
    "hangs busy elected",
    "three-of-four busy",
    "zone-caller busy uneven",
    "whole-zone busy uneven",
    "in-turn picks uneven",
    "recovers 500 busy hashed",
    "recovers slower busy adaptive",
)


@pytest.mark.parametrize("name", IN_GATE)
def test_a_trouble_stays_within_its_limit(name):
    is_kept, line = judge(name, range(policy_seed(), policy_seed() + 1))
    assert is_kept, line


def test_thresholds_alone_would_eject_healthy_instances():
    policy = {"breaker": {"compare": False}}
    case = replace(CASES["dependency busy rr of-5"], policy=policy)
    assert run(case, policy_seed()).ejected_pct > 10 * MAX_EJECTED_PCT
