"""A caller's own circuit breakers."""

import pytest

from registry.client.instance import Instance
from registry.client.listing import Entry
from registry.client.picking.avoidance import Avoidance
from registry.client.picking.call_state import CallState
from registry.model import BreakerState
from registry.state.catalog.policies.policy import BreakerMode, BreakerSettings


class Caller:
    """It has called the instances a to d, with success."""

    def __init__(self, usual_s=0.01, **settings):
        self.avoidance, self.now_s = Avoidance("shop"), 100.0
        self.instances = {n: Instance(service_id=n, host=n, port=1) for n in "abcd"}
        self.settings = BreakerSettings(**settings)
        self.update()
        for name in 4 * "abcd":
            self.end(self.begin(name), "ok", usual_s)

    def update(self, **breakers):
        entries = {
            one.address: Entry(one, breaker=breakers.get(name, BreakerState.CLOSED))
            for name, one in self.instances.items()
        }
        self.avoidance.update(entries, self.settings)

    def begin(self, name, key=""):
        call = CallState(self.instances[name])
        call.began_s, call.key = self.now_s, key
        self.avoidance.began(name, call)
        return call

    def end(self, call, meaning, after_s=0.1, outcome=""):
        self.now_s += after_s
        call.answered_s, call.meaning, call.outcome = self.now_s, meaning, outcome
        self.avoidance.ended(call.instance.host, call, self.now_s)
        return call

    def fail(self, names, key=""):
        return [self.end(self.begin(name, key), "failed") for name in names]

    def avoided(self):
        return self.avoidance.avoided(self.now_s)


def test_the_wait_doubles_until_a_trial_call_passes(caplog):
    caller, waits_s = Caller(), []
    caller.fail("aaaaa")
    assert caplog.messages == ["Avoiding a of shop: 5 errors in a row"]
    for meaning in (*4 * ["failed"], "ok"):
        assert caller.avoided() == {"a": True}
        waits_s.append(round(caller.avoidance.changes_s - caller.now_s))
        caller.now_s = caller.avoidance.changes_s
        assert not caller.avoided()
        caller.end(caller.begin("a"), meaning)
    assert (waits_s, caller.avoided()) == ([5, 10, 20, 30, 30], {})


@pytest.mark.parametrize(("meaning", "after"), [("ok", {}), ("given_up", {"a": True})])
def test_overdue_calls_move_keys_only_after_a_failure(meaning, after):
    caller = Caller()
    calls = [caller.begin("a", key) for key in "12345"]
    caller.now_s += 0.6
    caller.begin("a")
    assert caller.avoided() == {"a": False}
    caller.end(calls[0], meaning)
    assert caller.avoided() == after


def test_open_breakers_count_against_the_limit():
    caller = Caller()
    caller.update(d=BreakerState.OPEN)
    caller.fail("aaaaabbbbb")
    assert [*caller.avoided()] == ["a"]


@pytest.mark.parametrize("mode", [BreakerMode.MONITOR, BreakerMode.DISABLED])
def test_nothing_is_avoided_unless_breakers_are_enforced(mode):
    caller = Caller(mode=mode)
    caller.fail(9 * "a")
    assert not caller.avoided()


def test_one_failing_key_is_excused_while_others_work():
    caller = Caller()
    calls = caller.fail(9 * "a", key="poison")
    assert [one.is_excused for one in calls] == [False, *8 * [True]]
    assert not caller.avoided()


@pytest.mark.parametrize(("usual_s", "is_excused"), [(0.01, False), (1.8, True)])
def test_timeouts_of_an_overloaded_service_are_excused(usual_s, is_excused):
    caller = Caller(usual_s)
    call = caller.begin("a")
    caller.end(caller.begin("a"), "ok", usual_s)
    assert caller.end(call, "failed", 2 - usual_s, "timeout").is_excused == is_excused


def test_a_trial_call_counts_even_if_it_outlasts_the_next_wait():
    caller, downloads = Caller(), []
    caller.fail("aaaaa")
    for _ in range(3):
        caller.now_s += 30
        downloads.append(caller.begin("a"))
        downloads[-1].answered(200)
    caller.end(downloads[0], "ok")
    assert not caller.avoided()


def test_no_call_follows_a_trial_call_that_still_waits():
    caller = Caller()
    caller.fail("aaaaa")
    caller.now_s += 30
    trial = caller.begin("a")
    caller.update(a=BreakerState.OPEN)
    caller.update()
    caller.now_s += 3_600
    assert caller.avoided() == {"a": True}
    caller.end(trial, "ok")
    assert not caller.avoided()


def test_a_trial_call_of_the_shared_breaker_is_awaited_until_others_have_passed():
    caller = Caller()
    caller.update(a=BreakerState.HALF_OPEN)
    trial = CallState(caller.instances["a"])
    trial.is_trial = True
    caller.avoidance.began("a", trial)
    caller.update()
    assert caller.avoidance.changes_s <= caller.now_s
    assert caller.avoided() == {"a": True}
    trial.began_s -= 60
    assert not caller.avoided()


def test_a_new_registration_does_not_wait_for_the_trial_call_of_the_last():
    caller = Caller()
    caller.fail("aaaaa")
    caller.now_s += 30
    caller.begin("a")
    caller.instances["a"] = Instance(service_id="new", host="a", port=1)
    caller.update()
    assert not caller.avoided()


def test_a_long_timeout_has_hung_and_is_followed_by_a_longer_wait():
    caller = Caller()
    for _ in range(6):
        assert caller.end(caller.begin("a"), "failed", 30, "timeout").has_hung
    assert caller.avoided()
    assert caller.avoidance.changes_s == caller.now_s + 60
