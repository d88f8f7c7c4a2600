"""Picks over HTTP: options, headers and answers."""

import pytest

from bench.fakes.clock import FakeClock
from registry.limits.budgets.memory_budget import MemoryBudget, Worth
from registry.model import BreakerState, ServiceName
from registry.state.catalog.policies.policy import Balancing, Policy
from tests.support.api.picking import picking, port_of
from tests.unit.registry.routing.picks.pick_world import FREE


async def test_a_pick_names_one_instance() -> None:
    async with picking() as routes:
        await routes.cases.register(
            service_id="web-1", tags=("a",), zone="z1", metadata={"gpu": True}
        )
        answer = await routes.get("/route/web")

    assert answer.status == 200
    assert answer.json == {
        "service": "web",
        "index": 1,
        "policy": "round_robin",
        "panic": False,
        "instance": {
            "service_id": "web-1",
            "host": "10.0.0.1",
            "port": 80,
            "weight": 1,
            "breaker": "closed",
            "zone": "z1",
            "tags": ["a"],
            "metadata": {"gpu": True},
            "effective_weight": 1.0,
        },
        "retry": {
            "attempts": 2,
            "budget_pct": 20,
            "idempotent_only": True,
            "on": ["connect_error", "reset", "503"],
        },
    }
    assert answer.headers["X-Registry-Index"] == "1"
    assert answer.headers["X-Registry-Node"] == "a"
    assert answer.headers["Cache-Control"] == "no-store"


async def test_a_pick_with_a_lease_has_an_id_and_an_address_for_reports() -> None:
    async with picking() as routes:
        await routes.cases.register()
        for query, lease_ms in (
            ("lease=1", 30_000),
            ("lease", 30_000),
            ("lease=1&lease_ms=100", 100),
            ("lease_ms=500", 500),
        ):
            answer = await routes.get(f"/route/web?{query}")
            assert answer.json["lease_ms"] == lease_ms
            assert answer.json["pick"] == answer.headers["X-Registry-Pick"]
            assert answer.json["report_to"] == "http://a.invalid:8100/report"
            assert "trial" not in answer.json
        inflight = answer.json["instance"]
        plain = await routes.get("/route/web?lease=0&lease_ms=500")

    assert isinstance(inflight, dict)
    assert inflight["inflight"] == 4
    assert "pick" not in plain.json


async def test_every_option_reaches_the_pick() -> None:
    async with picking() as routes:
        await routes.cases.register(port=1, service_id="one", tags=("t",))
        await routes.cases.register(port=2, service_id="two", zone="z2")
        await routes.cases.register(port=3, service_id="three", metadata={"k": 3})
        for query, port in (
            ("tag=t", 1),
            ("zone=z2", 2),
            ("metadata.k=3", 3),
            ("exclude=one,two", 3),
            ("exclude=one&exclude=10.0.0.1:3", 2),
        ):
            for _ in range(4):
                assert port_of(await routes.get(f"/route/web?{query}")) == port
        keyed = [
            port_of(await routes.get("/route/web?policy=consistent_hash&key=k%20é"))
            for _ in range(4)
        ]
        named = await routes.get("/route/web?n=3&policy=p2c")

    assert len(set(keyed)) == 1
    assert named.json["policy"] == "p2c"
    alternates = named.json["alternates"]
    assert isinstance(alternates, list)
    assert {port_of(named), *(a["port"] for a in alternates)} == {1, 2, 3}


async def test_explain_lists_every_candidate() -> None:
    async with picking() as routes:
        for number in (1, 2):
            await routes.cases.register(port=number, service_id=f"web-{number}")
        answer = await routes.get("/route/web?explain=1&exclude=web-2")

    candidates = answer.json["candidates"]
    assert isinstance(candidates, list)
    one, two = candidates
    assert one == {
        "service_id": "web-1",
        "host": "10.0.0.1",
        "port": 1,
        "kept": True,
        "effective_weight": 1.0,
    }
    assert two == {
        "service_id": "web-2",
        "host": "10.0.0.1",
        "port": 2,
        "kept": False,
        "reason": "excluded",
    }


async def test_an_unknown_service_is_404_and_an_unavailable_one_503() -> None:
    async with picking() as routes:
        unknown = await routes.get("/route/web")
        web_1 = await routes.cases.register()
        await routes.cut_off(web_1, BreakerState.FORCED_OPEN)
        refused = await routes.get("/route/web")

    assert (unknown.status, unknown.code) == (404, "unknown_service")
    assert (refused.status, refused.code) == (503, "no_available_instance")
    assert refused.json["reasons"] == {"forced_open": 1}
    assert refused.json["retry_safe"] is True
    assert refused.headers["Retry-After"] == "1"


async def test_a_trial_call_is_marked() -> None:
    async with picking() as routes:
        web_1 = await routes.cases.register()
        await routes.policy("web", Policy(breaker=FREE))
        await routes.cut_off(web_1, BreakerState.HALF_OPEN)
        trial = await routes.get("/route/web")
        panic = await routes.get("/route/web")

    assert (trial.json["trial"], trial.json["panic"]) == (True, False)
    assert trial.json["lease_ms"] == 5_000
    assert isinstance(trial.json["pick"], str)
    assert panic.json["panic"] is True
    assert "pick" not in panic.json


async def test_a_pick_fails_over_to_another_service() -> None:
    async with picking() as routes:
        await routes.policy("web", Policy(failover=(ServiceName("dr"),)))
        await routes.cases.register("dr")
        answer = await routes.get("/route/web")

    assert answer.json["service"] == "dr"
    assert answer.json["failover_from"] == "web"


async def test_there_is_no_head_for_picks() -> None:
    async with picking() as routes:
        await routes.cases.register()
        answer = await routes.request("HEAD", "/route/web")

    assert answer.status == 405


async def test_several_picks_in_one_request() -> None:
    async with picking() as routes:
        await routes.cases.register(port=1, tags=("a",), metadata={"gpu": True})
        await routes.cases.register(port=2)
        picks = [
            {"service": "web", "tags": ["a"], "lease": True, "n": 1, "explain": True},
            {"service": "web", "metadata": {"gpu": True}, "lease_ms": 200},
            {"service": "web", "exclude": ["10.0.0.1:1"], "key": None},
            {"service": "unknown"},
            {"service": "web", "policy": "fastest"},
            {"service": "no such/name"},
            {},
            7,
        ]
        answer = await routes.request("POST", "/route", {"picks": picks})

    assert answer.status == 200
    assert answer.headers["Cache-Control"] == "no-store"
    results = answer.json["picks"]
    assert isinstance(results, list)
    assert [r["instance"]["port"] for r in results[:3]] == [1, 1, 2]
    assert [r.get("lease_ms") for r in results[:3]] == [30_000, 200, None]
    assert "candidates" not in results[0]
    problems = [r["problem"] for r in results[3:]]
    assert [p["code"] for p in problems] == ["unknown_service"] + ["invalid_field"] * 4
    assert results[3]["service"] == "unknown"
    assert [p.get("field") for p in problems[1:]] == [
        "policy",
        "service_name",
        "service",
        "picks",
    ]


async def test_several_picks_have_the_wanted_consistency() -> None:
    async with picking(request_deadline_s=0.05) as routes:
        body = {"picks": [{"service": "web"}]}
        answer = await routes.request("POST", "/route?min_index=9", body)

    assert answer.code == "index_not_reached"


@pytest.mark.parametrize("option", ["min_index=252", "consistent=1"])
async def test_a_pick_with_min_index_sees_that_index(
    option: str,
) -> None:
    async with picking(clock=FakeClock()) as routes:  # that moment lasts
        for port in range(1, 252):
            await routes.cases.register(port=port)
        await routes.get("/route/web")
        await routes.cases.register(port=252)
        plain = await routes.get("/route/web")
        asked = await routes.get(f"/route/web?{option}")
        await routes.cases.register(port=253)
        body = {"picks": [{"service": "web"}]}
        many = await routes.request("POST", f"/route?{option}", body)

    assert plain.json["index"] == 251
    assert asked.json["index"] == 252
    picks = many.json["picks"]
    assert isinstance(picks, list)
    assert picks[0]["index"] == 253


async def test_a_pick_follows_the_policy_of_its_service() -> None:
    async with picking() as routes:
        await routes.cases.register()
        await routes.policy("web", Policy(balancing=Balancing(policy="p2c")))
        answer = await routes.get("/route/web")

    assert answer.json["policy"] == "p2c"
    instance = answer.json["instance"]
    assert isinstance(instance, dict)
    assert instance["inflight"] == 0


async def test_a_mistyped_filter_is_refused() -> None:
    async with picking() as at:
        await at.cases.register()
        picks = [{"service": "web", "tag": "none"}, {"service": "web", "tags": ["x"]}]
        many = await at.request("POST", "/route", body={"picks": picks})
        one = await at.get("/route/web?tags=none")

    found = many.json["picks"]
    assert isinstance(found, list)
    wrong, unavailable = found
    assert wrong["problem"]["field"] == "tag"
    assert unavailable["problem"]["code"] == "no_available_instance"
    assert (one.status, one.code) == (400, "invalid_field")


@pytest.mark.usefixtures("own_caches")
async def test_evictions_between_plain_picks_starve_no_instance() -> None:
    budget, picked = MemoryBudget(1, (), lambda _: Worth.RUNNING), set()
    async with picking() as routes:
        for port, name in enumerate(("web", "web", "other"), start=1):
            await routes.cases.register(name=name, port=port)
        for _ in range(20):
            picked.add(port_of(await routes.get("/route/web")))
            await routes.get("/route/other")
            list(budget.shrink_caches())

    assert picked == {1, 2}
