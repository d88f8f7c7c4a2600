"""Which requests are sent again, where to, and within which time."""

from typing import Any
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from registry.client import Instance, NoInstance
from registry.client.calling.attempts import Attempts, checked
from registry.client.calling.calls import Calls
from registry.client.listing import Routing
from registry.client.picking.picks import AVOIDED_S, Tried
from registry.client.picking.retry_budget import RESERVE
from registry.client.watching.view import Freshness, View
from registry.state.catalog.policies.policy import Policy, Retry, Route, Share, Subset

FIVE = tuple(
    Instance(service_id=str(n), host="shop", port=n, version=str(n % 2))
    for n in range(1, 6)
)


def shop(*routes: Route, **retry: Any) -> View:
    view = View("shop", Freshness(), lambda _: None)
    view.update(FIVE, Routing.of(FIVE, Policy(retry=Retry(**retry), routes=routes)))
    return view


def request(
    view: View, method: str = "GET", has_stream: bool = False, **options: Any
) -> Attempts:
    limits: Any = {"connect_s": 600, "answer_s": 600, "has_stream": has_stream}
    return Attempts(Calls(Mock(), Mock(), Mock()), view, options, method, {}, **limits)


def tried(attempts: Attempts, end: str | int) -> list[int]:
    """Let each try end in this way; return their ports."""
    with attempts:
        ports = [attempts.call.instance.port]
        while attempts.answered(end) if isinstance(end, int) else attempts.failed(end):
            ports.append(attempts.call.instance.port)
    return ports


def test_a_trial_call_leaves_time_for_the_only_listed_instance() -> None:
    view, trials = View("shop", Freshness(), lambda _: None), Mock()
    view.update(FIVE[:1])
    view.half_open, trials.take.return_value.instance = FIVE[1:2], FIVE[1]
    calls = Calls(Mock(), Mock(), trials)
    with Attempts(calls, view, {}, "GET", {}, connect_s=1, answer_s=None) as attempts:
        assert (attempts.call.instance.port, attempts.connect_s) == (2, 0.5)
        assert attempts.failed("connect_error")
        assert attempts.call.instance.port == 1


@pytest.mark.slow
@pytest.mark.parametrize(
    ("on", "of_put", "of_post"),
    [
        ("connect_error", {"connect_error"}, {"connect_error"}),
        ("reset", {"connect_error", "reset"}, set()),
        ("timeout", {"timeout"}, set()),
        ("rejected", {429}, {429}),
        ("503", {503}, set()),
        ("4xx", {404, 429}, set()),
        ("5xx", {"connect_error", "reset", 500, 503}, set()),
    ],
)
def test_the_policy_says_what_is_retried(
    on: str, of_put: set[object], of_post: set[object]
) -> None:
    ends = ("connect_error", "reset", "timeout", "cancelled", 200, 404, 429, 500, 503)

    def retried(method: str, has_stream: bool = False, **retry: Any) -> set[object]:
        view = shop(on=(on,), **retry)
        return {e for e in ends if len(tried(request(view, method, has_stream), e)) > 1}

    assert retried("PUT") == retried("POST", idempotent_only=False) == of_put
    assert retried("POST") == of_post
    assert retried("PUT", has_stream=True) == of_put & {"connect_error"}


def test_default_retries_of_a_policy_change_nothing() -> None:
    assert len(tried(request(shop()), 503)) == 1
    assert len(tried(request(shop()), "reset")) == 3


def test_the_budget_alone_changes_only_the_budget() -> None:
    view = shop(budget_pct=30)
    assert len(tried(request(view, "DELETE"), "reset")) == 1
    assert len(tried(request(view), 503)) == 1
    assert len(tried(request(view, "POST"), "connect_error")) == 3
    assert len(tried(request(view), "reset")) == 3
    assert len(tried(request(shop(budget_pct=0)), "reset")) == 1


def test_the_callers_number_of_attempts_wins() -> None:
    assert len(set(tried(request(shop(attempts=4)), 503))) == 4
    assert len(tried(request(shop(attempts=4), attempts=1), 503)) == 1
    assert len(tried(request(shop(), attempts=5), "connect_error")) == 5


def test_the_budget_limits_retries_except_after_failed_connections() -> None:
    view = shop(budget_pct=10, on=("connect_error", "503"))
    assert sum(len(tried(request(view), 503)) - 1 for _ in range(100)) == RESERVE + 10
    assert len(tried(request(view), "connect_error")) == 2


@pytest.mark.parametrize("pct", [0, 5, 75])
def test_a_retry_reaches_the_canary_only_if_no_old_instance_takes_connections(pct):
    shares = {"0": 100 - pct, "1": pct, "": 0}
    release = Route(split=tuple(Share(Subset(v), p) for v, p in shares.items()))
    for _ in range(20):
        _, *retries = tried(request(shop(release, attempts=4)), 503)
        assert set(retries) <= {2, 4}
        assert len(retries) == 3
        ports = tried(request(shop(release, attempts=5)), "connect_error")
        assert ({2, 4} <= set(ports[:3]), len(set(ports))) == (True, 5)
        assert shop(release).pick(exclude=["shop:2", "shop:4"]).version == "1"


def test_a_retry_prefers_any_version_in_use_to_a_rolled_back_one():
    shares = {"gone": 50, "0": 50, "1": 0, "": 0}
    release = Route(split=tuple(Share(Subset(v), p) for v, p in shares.items()))
    assert set(tried(request(shop(release, attempts=4)), 503)) == {2, 4}


def test_a_retry_avoids_an_unreachable_stand_in_in_the_failover_service_too():
    view, west = (View(name, Freshness(), lambda _: None) for name in ("a", "a@west"))
    both = tuple(replace(one, datacenter="west") for one in FIVE[:2])
    view.update(both[:1], Routing.of(both[:1], Policy(failover=("a@west",))))
    west.update(both)
    view.standbys = (west,)
    with request(view, attempts=5) as attempts:
        for outcome in ("connect_error", "reset", "reset", "reset"):
            assert attempts.failed(outcome)
            assert attempts.call.instance.port == 2


def test_instances_that_stay_dead_do_not_use_up_the_tries_of_a_call(monkeypatch):
    clock = Mock(monotonic=lambda: 100.0)
    monkeypatch.setattr("registry.client.picking.router.time", clock)
    view, spare = (View(name, Freshness(), lambda _: None) for name in ("a", "spare"))
    view.update(FIVE[:4], Routing.of(FIVE[:4], Policy(failover=("spare",))))
    spare.update(FIVE[4:])
    view.standbys = (spare,)
    for one in FIVE[:4]:
        view.ended(one, is_reached=False)
    clock.monotonic = lambda: 100.0 + AVOIDED_S

    first, second, *_ = tried(request(view), "connect_error")
    assert (first < 5, second) == (True, 5)

    view.ended(back := FIVE[first % 4], is_reached=True)
    exclude = Tried([f"shop:{first}"])
    exclude.unreached = tuple(exclude)
    assert view.pick(exclude=exclude) == back


def test_retries_stay_in_their_route() -> None:
    view = shop(Route({"tier": "gold"}, Subset(version="0")), attempts=4)
    gold = {"tier": "gold"}
    ports = tried(request(view, attributes=gold), 503)
    assert (len(ports), set(ports)) == (4, {2, 4})
    assert sorted(tried(request(view, attributes=gold), "connect_error")) == [2, 4]


def test_no_retry_begins_after_the_last_instance_has_left() -> None:
    view = shop(attempts=3)
    with request(view) as attempts:
        view.update(())
        assert not attempts.answered(503)
    with pytest.raises(NoInstance):
        tried(request(view), 503)


def test_tries_share_the_time_limit() -> None:
    with request(shop(attempts=3)) as attempts:
        assert attempts.answer_s(600) == 600
        attempts.call.began_s -= 400
        assert attempts.answered(503)
        assert 0 < (attempts.answer_s(600) or 0) <= 200
        attempts.call.began_s -= 200
        assert not attempts.answered(503)


@pytest.mark.parametrize(("budget_pct", "first_s"), [(20, 300), (0, 600)])
def test_a_try_is_cut_short_only_for_a_retry(budget_pct: int, first_s: int) -> None:
    with request(shop(on=("timeout",), budget_pct=budget_pct)) as attempts:
        assert attempts.answer_s(600) == first_s


@pytest.mark.parametrize("wrong", [{"zones": "a"}, {"attempts": 0}, {"policy": "best"}])
def test_wrong_options_are_refused_at_once(wrong: Any) -> None:
    with pytest.raises((TypeError, ValueError), match=next(iter(wrong))):
        checked(wrong)
