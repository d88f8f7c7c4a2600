"""Failing calls are followed down the chain to their cause, and only with evidence."""

from collections import Counter

import pytest

from registry.diagnosis.service_states.answers import States
from registry.discovery.hidden_names import sees_all
from registry.model import Status
from registry.state.catalog.commands import (
    CallCounts,
    Dependency,
    NoteCallers,
    NoteTraffic,
    SetPolicy,
    SetStatus,
)
from registry.state.catalog.policies.policy import Policy
from registry.wire.times import time_of
from tests.support.call_graphs import KINDS, Graph
from tests.support.service_metrics import Platform

GRAPHS = 60


def cause_of(platform, name, sees=sees_all):
    return States(platform.context, platform.versions, sees).of(name).likely_cause


def judged(kind, seeds):
    found = Counter()
    for seed in seeds:
        (graph := Graph(kind, seed)).play()
        for name in graph.names:
            cause = cause_of(graph.platform, name)
            is_right = bool(cause) and cause.service_name in graph.causes_of(name)
            found["victims"] += graph.is_victim(name)
            found["right"] += graph.is_victim(name) and is_right
            found["innocent"] += bool(cause) and cause.service_name not in graph.planted
    return found


@pytest.mark.slow
@pytest.mark.parametrize("kind", KINDS)
def test_the_planted_cause_is_named_in_random_graphs(kind):
    found = judged(kind, range(GRAPHS))

    assert found["victims"] >= GRAPHS
    assert found["right"] >= 0.95 * found["victims"], found
    assert found["innocent"] <= 0.01 * found["victims"], found


class Shop(Platform):
    """Each pair of caller and service has 100 calls in a round."""

    def __init__(self, *pairs):
        super().__init__()
        self.pairs = [tuple(pair.split(">")) for pair in pairs]
        for name in sorted({name for pair in self.pairs for name in pair} - {"users"}):
            self.up(name, version="1")
        noted = (Dependency((b, "itself", a), "", ("watch",), 1) for a, b in self.pairs)
        self._now(
            NoteCallers, replica="a", expected=0, steady_ms=0, dependencies=(*noted,)
        )
        self.wait(1_000)

    def rounds(self, count, errors=None, *, are_answered=True):
        """``errors`` is by pair."""
        for _ in range(count):
            self.wait(10)
            items = []
            for caller, name in self.pairs:
                bad = (errors or {}).get(f"{caller}>{name}", 0)
                key = name, "itself", caller
                answered = bad * (are_answered or caller == "users")
                items.append(CallCounts(key, 10_000, 100, bad, {10: 100}, answered))
            self._now(NoteTraffic, items=tuple(items))


CHAIN = ("users>web", "web>shop", "shop>stock")


def test_the_text_names_the_way_the_onset_and_what_changed():
    shop = Shop(*CHAIN)
    shop.up("stock", "b", version="2")
    new = time_of(shop.clock.wall_ms())
    shop.rounds(3)
    since = time_of(shop.clock.wall_ms())
    shop.lose("stock", "a"), shop.lose("stock", "b")
    shop.rounds(2, dict.fromkeys(CHAIN, 98))

    near, far = cause_of(shop, "shop"), cause_of(shop, "web")

    assert near.text == (
        "shop probably fails because stock is down: 98 % of its calls to stock fail,"
        f" since {since}"
    )
    assert near.change == (
        f"version 2 of stock was first registered at {new};"
        f" stock lost 2 instances on stock-a, stock-b at {since}"
    )
    assert far.chain == ["shop", "stock"]
    assert "calls stock through shop; 98 % of the calls from shop to stock" in far.text
    assert cause_of(shop, "stock") is None


def test_a_new_policy_counts_as_a_change():
    shop = Shop(*CHAIN)
    at_ms = shop.clock.wall_ms()
    shop.apply(SetPolicy(name="stock", policy=Policy(), at_ms=at_ms))
    shop.rounds(3, dict.fromkeys(CHAIN, 100))

    change = cause_of(shop, "shop").change

    assert change == f"the policy of stock was changed at {time_of(at_ms)}"


@pytest.mark.parametrize("hidden", ["shop", "stock"])
def test_a_hidden_service_is_not_named(hidden):
    shop = Shop(*CHAIN)
    shop.lose("stock")
    shop.rounds(3, dict.fromkeys(CHAIN, 100))

    cause = cause_of(shop, "web", lambda name: name != hidden)

    assert "may not discover" in cause.text
    assert hidden not in repr(cause)


def test_a_dependency_that_lost_some_calls_for_hours_is_named_when_it_breaks():
    shop = Shop(*CHAIN)
    for _ in range(10):
        shop.wait(1_000)
        shop.rounds(1, {"shop>stock": 15})
    shop.rounds(3, {"shop>stock": 15, "web>shop": 15})
    assert cause_of(shop, "shop") is None

    shop.rounds(3, dict.fromkeys(CHAIN, 90))
    assert cause_of(shop, "shop").service_name == "stock"


def test_a_caller_that_reaches_nothing_is_itself_the_cause():
    shop = Shop(*CHAIN, "web>stock")
    shop.rounds(4, dict.fromkeys(CHAIN, 100), are_answered=False)

    assert cause_of(shop, "shop") is None
    assert cause_of(shop, "web").service_name == "shop"


def test_a_service_whose_check_needs_its_database_is_a_victim():
    shop = Shop("shop>db")
    shop.lose("db")
    shop.rounds(2, {"shop>db": 100})
    failing = {"service_id": "shop-a", "status": Status.UNHEALTHY, "cause": "500"}
    at_ms, generation = shop.clock.wall_ms(), shop.generation("shop-a")
    shop.apply(SetStatus(**failing, generation=generation, at_ms=at_ms))

    assert "shop probably fails because db is down" in cause_of(shop, "shop").text


def test_nothing_is_said_before_the_deeper_reports_can_have_arrived():
    shop = Shop(*CHAIN)
    shop.rounds(1, dict.fromkeys(CHAIN[:2], 100))

    assert cause_of(shop, "web") is None


def test_a_service_whose_callers_report_nothing_may_fail_only_by_a_new_fault():
    shop = Shop("shop>stock")
    shop.rounds(3, {"shop>stock": 100})
    assert cause_of(shop, "shop").text.startswith("shop may fail because stock fails")

    shop.wait(3_000)
    shop.rounds(3, {"shop>stock": 100})
    assert cause_of(shop, "shop") is None


@pytest.mark.parametrize(("ads", "named"), [(0, "stock"), (100, None)])
def test_a_restarted_replica_names_a_cause_only_if_it_has_no_choice(ads, named):
    shop = Shop(*CHAIN, "shop>ads")
    shop.versions.traffic.restored()
    shop.rounds(3, dict.fromkeys(CHAIN, 100) | {"shop>ads": ads})

    cause = cause_of(shop, "shop")

    assert (cause and cause.service_name) == named
    assert "since" not in repr(cause)


async def test_the_metrics_name_the_cause_of_each_victim():
    shop = Shop(*CHAIN)
    shop.rounds(3, dict.fromkeys(CHAIN, 50))

    found = [name for name in await shop.scrape() if "likely_cause" in name]

    assert sorted(found) == [
        f'registry_service_likely_cause{{service_name="{name}",cause="stock"}}'
        for name in ("shop", "web")
    ]


def with_bad_requests(*, of_others=0, of_v1=0, is_new=True):
    """Stock fails half of shop's requests, which has two versions."""
    shop = Shop(*CHAIN, "cart>stock")
    shop.up("shop", "b", version="2")
    shop.wait(0 if is_new else 1_000)
    for _ in range(4):
        shop.rounds(1, dict.fromkeys(CHAIN, 50) | {"cart>stock": of_others})
        shop.call_versions({"1": of_v1, "2": 500 - of_v1})
    return shop


@pytest.mark.parametrize("is_new", [True, False])
async def test_a_version_is_named_if_only_its_requests_fail(is_new):
    shop = with_bad_requests(is_new=is_new)

    near, far = cause_of(shop, "shop"), cause_of(shop, "web")

    assert near.text.startswith(
        "shop probably fails because version 2 of shop sends failing requests to stock"
    )
    assert near.text.endswith("; stock works for other callers")
    assert (near.service_name, near.version, near.chain) == ("shop", "2", [])
    assert (far.service_name, far.version, far.chain) == ("shop", "2", ["shop"])
    hidden = cause_of(shop, "web", lambda name: name != "shop")
    assert "shop" not in repr(hidden)
    assert "version 2" not in hidden.text
    assert (hidden.version, hidden.change) == ("", "")
    assert [name for name in await shop.scrape() if "likely_cause" in name] == [
        'registry_service_likely_cause{service_name="web",cause="shop"}'
    ]


def test_a_version_with_few_of_the_calls_and_all_errors_needs_no_verdict():
    shop = with_bad_requests(is_new=False)
    shop.versions.comparisons.worse = lambda _: []
    assert cause_of(shop, "shop").version == "2"


def test_a_second_broken_caller_does_not_hide_that_others_are_served():
    shop = Shop(*CHAIN, "cart>stock", "mail>stock")
    shop.rounds(4, dict.fromkeys((*CHAIN, "mail>stock"), 50))

    assert cause_of(shop, "shop").text.endswith("stock works for other callers")


@pytest.mark.parametrize("fault", [{"of_others": 40}, {"of_v1": 250}])
def test_a_new_version_is_not_blamed_if_others_fail_too(fault):
    cause = cause_of(with_bad_requests(**fault), "shop")

    assert (cause.service_name, cause.version) == ("stock", "")
    assert ("works for other callers" in cause.text) == ("of_v1" in fault)
