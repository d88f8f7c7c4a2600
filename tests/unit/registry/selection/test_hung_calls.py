"""Which given-up calls have hung."""

import pytest

from registry.selection.hung_calls import SUCCESSES, HungCalls


def after_successes(took_s, instance="other"):
    calls = HungCalls()
    for number in range(SUCCESSES):
        calls.passed(instance, took_s, f"/orders/{number}")
    return calls


@pytest.mark.parametrize(
    ("usual_s", "waited_s", "has_hung"),
    [(0.001, 0.04, False), (0.01, 0.2, True), (1.5, 2, False), (1.5, 3, True)],
)
def test_a_call_has_hung_if_it_waited_far_longer(usual_s, waited_s, has_hung):
    assert (
        after_successes(usual_s).has_hung("one", waited_s, 0, "/orders/1") == has_hung
    )


def test_a_sole_instance_gets_a_second():
    calls = after_successes(0.01, "one")
    assert [calls.has_hung("one", wait_s, 0) for wait_s in (0.9, 1)] == [False, True]


def test_a_tight_timeout_counts_if_only_others_respond():
    assert after_successes(1.5).has_hung("one", 2, 0, others_respond=True)
    assert not after_successes(1.9).has_hung("one", 2, 0, others_respond=True)


def test_a_tight_timeout_counts_once_nothing_succeeds():
    calls = after_successes(1.5)
    found = [calls.has_hung("one", 2, now_s) for now_s in (0, 4, 8, 12)]
    assert found == [False, False, False, True]


def test_a_long_wait_is_a_poll_unless_its_path_is_usually_quick():
    calls = after_successes(0.01)
    assert not any(calls.has_hung("one", 25, 25 * n, "/watch") for n in range(9))
    assert calls.has_hung("one", 25, 300, "/orders/77")


def test_no_call_is_overdue_on_the_path_of_a_given_up_poll():
    calls, new = after_successes(0.01), HungCalls()
    assert calls.is_overdue(11, 10, "/watch/1")
    for one in (calls, new):
        one.has_hung("one", 25, 0, "/watch/1")
    assert not calls.is_overdue(11, 10, "/watch/2")
    assert calls.is_overdue(11, 10, "/orders/2")
    assert new.is_overdue(11, 10, "/watch/2")


def test_an_early_hang_up_on_another_path_has_not_hung():
    assert not after_successes(0.01).has_hung("one", 0.5, 0, "/watch")
