"""A pick comes before every call of a program, so it must not scan the instances.

The test counts lines of Python. The benchmarks ``picks`` and ``library_picks`` measure
the time.
"""

import sys

import pytest

from registry.selection.balancing import NAMES
from tests.unit.registry.client.instances import instances, view_of

PICKS = 200


def lines_per_pick(strategy, count):
    view, lines = view_of(instances(count)), 0
    view.pick(strategy, key="user-7")

    def trace(_frame, event, _argument):
        nonlocal lines
        lines += event == "line"
        return trace

    former = sys.gettrace()
    sys.settrace(trace)
    try:
        for _ in range(PICKS):
            view.pick(strategy, key="user-7")
    finally:
        sys.settrace(former)
    return lines / PICKS


@pytest.mark.parametrize("strategy", NAMES)
def test_the_work_of_a_pick_does_not_grow_with_the_instances(strategy):
    assert lines_per_pick(strategy, 1_000) < 2 * lines_per_pick(strategy, 10)
