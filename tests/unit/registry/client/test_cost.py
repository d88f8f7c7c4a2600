"""A pick from a view is fast, as it comes before every call of a program."""

import time

import pytest

from registry.balancing import NAMES
from registry.client import View
from registry.client.watching.view import Freshness
from tests.unit.registry.client.instances import instances

PICKS = 50_000
# 16 probes of a ring are dear, and so are three costs; all others keep to 5 us.
MAX_US = {"consistent_hash": 20.0, "adaptive": 12.0}


@pytest.mark.soak
@pytest.mark.parametrize("policy", NAMES)
async def test_pick_takes_microseconds(
    policy: str, capsys: pytest.CaptureFixture[str]
) -> None:
    view = View("billing", Freshness(), lambda _: None)
    view.update(instances(1_000))
    view.pick(policy, key="user-7")
    began_s = time.process_time()
    for _ in range(PICKS):
        view.pick(policy, key="user-7")
    cost_us = (time.process_time() - began_s) / PICKS * 1e6
    with capsys.disabled():
        print(f"\n  {policy}: {cost_us:.1f} us")  # noqa: T201

    assert cost_us <= MAX_US.get(policy, 5.0)
