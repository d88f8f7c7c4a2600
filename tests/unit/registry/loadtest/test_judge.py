"""The drill's judges find each broken promise, and accuse no sound cluster."""

import pytest

from registry.loadtest.drill.judge import Leases, Writes

TTL_S = 100.0


def registered(writes):
    writes.registered(number := writes.registering(), 0.0)
    return number


def read(writes, *listed, at_s=1.0):
    writes.read(writes.reading(), set(listed), at_s)


def verdict(writes):
    return writes.missed(is_lost=True), writes.missed(is_lost=False)


def test_a_missed_registration_is_lost_until_a_later_read_has_it():
    writes = Writes(TTL_S)
    number = registered(writes)

    read(writes)
    assert verdict(writes) == ([(number, "registration")], [])
    read(writes, number)
    assert verdict(writes) == ([], [(number, "registration")])


def test_a_removed_instance_that_is_listed_is_lost_until_a_later_read_lacks_it():
    writes = Writes(TTL_S)
    number = registered(writes)
    writes.removed(writes.removing())

    read(writes, number)
    assert verdict(writes) == ([(number, "removal")], [])
    read(writes)
    assert verdict(writes) == ([], [(number, "removal")])


@pytest.mark.parametrize("listed", [set(), {1, 2, 3, 4}])
def test_writes_without_a_response_or_during_a_read_prove_nothing(listed):
    writes = Writes(TTL_S)
    registered(writes), registered(writes), writes.removing(), writes.registering()
    expected = writes.reading()
    writes.removed(writes.removing())
    registered(writes)

    writes.read(expected, listed, 1.0)

    assert verdict(writes) == ([], [])


def test_a_registration_may_expire():
    writes = Writes(TTL_S)
    registered(writes)

    read(writes, at_s=TTL_S)

    assert verdict(writes) == ([], [])


@pytest.mark.parametrize(("seen_s", "early"), [(8.0, [("a", 7.0)]), (11.0, [])])
def test_an_expiry_is_judged_by_the_renewal_before_it_in_the_log(seen_s, early):
    leases = Leases(["a"], 10.0)
    leases.renewed("a", 5, 1.0)
    leases.renewed("a", 7, seen_s - 0.5)  # It has revived the instance.

    leases.expired("a", 6, seen_s)
    leases.expired("a", 6, seen_s + 0.1)

    assert leases.early == early
