import pytest

from registry.selection.bad_keys import WORKS_FOR_S, BadKeys, ServiceKeys


def instances():
    service = ServiceKeys()
    return [BadKeys(service) for _ in range(3)]


def failures(instance, key, now_s):
    return [instance.excuses(key, now_s) for _ in range(3)]


def test_a_lone_key_counts_at_its_first_instance_but_not_at_the_next():
    first, second, other = instances()
    other.passed("good", 0)

    assert failures(first, "hot", 1) == [False, False, False]
    assert failures(second, "hot", 2) == [False, True, True]
    assert failures(first, "hot", 3) == [True, True, True]
    assert not second.excuses("good", 4)


@pytest.mark.parametrize(("passed", "at_s"), [("hot", 2), ("good", WORKS_FOR_S)])
def test_a_key_counts_everywhere_unless_another_has_succeeded_lately(passed, at_s):
    first, second, other = instances()
    other.passed(passed, 0)
    failures(first, "hot", 1)

    assert failures(second, "hot", at_s) == [False, False, False]


def test_failures_at_another_instance_long_ago_excuse_nothing():
    first, second, other = instances()
    failures(first, "hot", 0)
    other.passed("good", WORKS_FOR_S)

    assert failures(second, "hot", WORKS_FOR_S) == [False, False, False]
