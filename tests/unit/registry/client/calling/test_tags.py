"""A call by tag never reaches an instance without the tag."""

import asyncio
import time
from unittest.mock import Mock

import pytest

from registry.client import Instance, NoInstance
from registry.client.calling.attempts import Attempts
from registry.client.calling.calls import Calls
from registry.client.listing import Entry, Routing, listed_in
from registry.client.presence.registrations import DRAIN_S
from registry.client.watching import view as views
from registry.client.watching.view import HAND_OVER_S, Freshness, View
from registry.state.catalog.policies.policy import Balancing, Policy, Retry


def at(port, *tags, breaker="", **more):
    instance = Instance(service_id=str(port), host="a", port=port, tags=tags, **more)
    return Entry(instance, not breaker, breaker)


def show(view, *entries, policy=None):
    view.update(listed_in(entries), policy and Routing(policy, entries), entries)
    return view


def view_of(*entries, name="db", policy=None):
    return show(View(name, Freshness(), lambda _: None), *entries, policy=policy)


@pytest.mark.parametrize(
    "policy", [None, Policy(balancing=Balancing(spill_factor=1.0, panic_pct=100))]
)
@pytest.mark.parametrize("more", [{}, {"weight": 0}, {"breaker": "open"}], ids=str)
@pytest.mark.parametrize(
    "choice",
    [{}, {"zone": "near"}, {"exclude": ["a:2"]}, {"policy": "consistent_hash"}],
    ids=str,
)
def test_no_option_leads_to_another_instance(policy, more, choice):
    others = at(1, zone="near"), at(3, "Main", zone="near", breaker="open")
    db = view_of(*others, at(2, "main", **more), policy=policy)
    for number in range(20):
        assert db.pick(key=str(number), **choice).port
        main = db.pick(key=str(number), tag="main", **choice)
        assert main.port == 2
        db.ended(main, is_reached=number % 2 == 0)


def test_a_failover_needs_the_tag_too():
    db = view_of(at(1), policy=Policy(failover=("dr",)))
    db.standbys = (dr := view_of(at(2), name="dr"),)
    with pytest.raises(NoInstance, match="tag 'main'; its failover dr has none either"):
        db.pick(tag="main")

    show(dr, at(2), at(3, "main"))
    assert [db.pick(tag="main").port for _ in range(3)] == [3, 3, 3]


async def test_a_call_waits_for_its_own_leader_before_it_fails_over(monkeypatch):
    async def call():
        limits = {"connect_s": 1200, "answer_s": None, "tags": ("leader",)}
        calls = Calls(Mock(), Mock(), Mock())
        async with Attempts(calls, db, {}, "GET", {}, **limits) as tries:
            return tries.call.instance.port

    monkeypatch.setattr(views, "HAND_OVER_S", 600.0)
    policy = Policy(failover=("dr",))
    db = view_of(at(1, "leader"), at(2), policy=policy)
    db.standbys = (view_of(at(3, "leader"), name="dr"),)
    show(db, at(1), at(2), policy=policy)
    called = asyncio.create_task(call())
    await asyncio.sleep(0)

    show(db, at(1), at(2, "leader"), policy=policy)

    assert await called == 2


@pytest.mark.parametrize(
    ("outcome", "ports"), [("connect_error", [2]), ("reset", [2, 2, 2])]
)
@pytest.mark.parametrize("policy", [None, Policy(retry=Retry(attempts=3))])
def test_retries_keep_to_the_tag(policy, outcome, ports):
    db = view_of(at(1), at(2, "main"), at(3), policy=policy)
    limits = {"connect_s": 600, "answer_s": 600, "tags": ("main",)}
    with Attempts(Calls(Mock(), Mock(), Mock()), db, {}, "GET", {}, **limits) as tries:
        assert tries.connect_s == 600  # No time is kept for other instances.
        tried = [tries.call.instance.port]
        while tries.failed(outcome):
            tried.append(tries.call.instance.port)
    assert tried == ports


def test_a_trial_call_needs_the_tag():
    plain, tagged = at(2, breaker="half_open"), at(3, "main", breaker="half_open")
    db, trials = view_of(at(1, "main"), plain, tagged), Mock()
    db.half_open, trials.take.return_value = (plain.instance, tagged.instance), None
    with Calls(Mock(), Mock(), trials).made(db, tag="main"):
        _, is_suitable = trials.take.call_args.args
    assert list(filter(is_suitable, db.half_open)) == [tagged.instance]


@pytest.mark.parametrize("entries", [(), (at(1, "other"),)], ids=["empty", "listed"])
def test_a_missing_tag_counts_only_against_a_service_without_instances(entries):
    source, reporter = Mock(), Mock()
    with (
        pytest.raises(NoInstance, match="db has no healthy instance with the tag 'x'"),
        Calls(source, reporter, Mock()).made(view_of(*entries), tag="x"),
    ):
        pass
    assert source.misses.add.called == reporter.count.called == (not entries)


def test_the_error_names_a_tag_whose_capitals_a_url_may_have_lost():
    with pytest.raises(NoInstance, match="it has 'Main', and in a URL"):
        view_of(at(1, "Main")).pick(tag="main")


async def test_calls_wait_only_for_a_moment_after_a_tag_has_gone(monkeypatch):
    clock = Mock(wraps=time)
    clock.monotonic.return_value = 0.0
    monkeypatch.setattr(views, "time", clock)
    db = view_of(at(1, "leader"), at(2))
    db._retagged = waits = Mock()

    def waited_s():
        waits.reset_mock()
        with pytest.raises(NoInstance):
            db.choose("round_robin", "", "", (), None, None, ("leader",), 600.0)
        return waits.wait_for.call_args.args[1] if waits.wait_for.called else 0.0

    clock.monotonic.return_value = 100.0
    show(db, at(1), at(2))
    assert waited_s() == HAND_OVER_S
    clock.monotonic.return_value += DRAIN_S
    assert waited_s() >= 1.0  # A leader's program gets time to end after its drain.
    clock.monotonic.return_value += HAND_OVER_S - DRAIN_S
    show(db, at(1), at(3, "new"))
    assert waited_s() == 0.0
    await db.await_hand_over(("leader",), 600.0)
