"""The state of a service that is failed over, and what derives from it."""

import pytest

from registry.catalog.syncs.syncs import GONE_S
from tests.support.api.links import Link
from tests.support.api.outages import bed
from tests.support.api.syncs import Bed

STALE = {"source_error": "connection refused", "source_age_seconds": 30}
V1_ONLY = {"routes": [{"subset": {"version": "v1"}}]}


async def linked(at, *names, **fields):
    west = await Link(at.api).report(failover=["*"])
    for name in names or ("shop",):
        await west.put("10.1.0.1", name=name, **fields)
    return west


async def judged(at, name="shop"):
    state = await at.state(name)
    return state["health"], [one["code"] for one in state["problems"]]


async def metrics(at):
    lines = (await at.send("GET", "/metrics")).body.decode().splitlines()
    pairs = (line.rsplit(" ", 1) for line in lines if line[0] != "#")
    return {name: float(value) for name, value in pairs}


async def test_a_failed_over_service_is_degraded_and_keeps_its_cause():
    async with bed() as at:
        await linked(at)
        await at.crash("shop")
        (state,) = (await at.get("/states"))["services"]
        callers, found = await at.get("/services/shop/callers"), await metrics(at)
        assert await at.down() == {}

    (problem,) = state["problems"]
    assert (state["health"], state["failed_over_to"]) == ("degraded", "west")
    assert problem["text"] == "failed over to west: its last instance here was lost"
    assert (problem["code"], problem["address"]) == ("failed_over", "10.0.0.1:80")
    assert "exit code 3" in problem["cause"]
    assert (callers["state"], callers["outage"]) == ("up", None)
    assert found['registry_services_failed_over{to="west"}'] == 1
    assert not any(name.startswith("registry_service_down{") for name in found)


async def test_a_restart_of_its_link_is_no_outage():
    async with bed() as at:
        west = await linked(at)
        await at.crash("shop")
        await west.report(failover=["*"], stopping=True)
        assert await judged(at) == ("degraded", ["failed_over"])
        Bed(at.api).later(int(GONE_S) + 1)
        assert await judged(at) == ("down", ["failed_over"])


async def test_it_is_down_while_its_link_is_not_current():
    names = [f"shop{n}" for n in range(5)]
    async with bed() as at:
        west = await linked(at, *names)
        for name in names:
            await at.crash(name)
        await west.report(failover=["*"], **STALE)
        assert await judged(at, "shop0") == ("down", ["failed_over"])
        assert "west, whose link" in (await at.get("/outages"))["together"]["text"]
        await west.report(failover=["*"])
        assert await at.down() == {}


async def test_a_service_that_ended_in_order_is_down_only_with_callers():
    async with bed() as at:
        west = await linked(at)
        await at.send("DELETE", f"/deregister/{await at.start('shop')}")
        await west.report(failover=["*"], **STALE)
        assert await judged(at) == ("degraded", ["failed_over"])
        await at.look_up("shop", "web")
        assert await at.down() == {"shop": "missed"}


async def test_it_is_down_when_the_other_datacenter_fails_too():
    async with bed() as at:
        west = await linked(at, id="a")
        await at.crash("shop")
        await west.remove("a@west")
        assert await judged(at) == ("down", ["lost"])
        assert (await at.state("shop"))["failed_over_to"] is None


async def test_it_is_down_if_its_routes_match_no_stand_in():
    async with bed() as at:
        west = await linked(at, version="v2")
        await at.crash("shop", version="v1")
        assert (await at.send("PUT", "/services/shop/policy", V1_ONLY)).status == 200
        assert await judged(at) == ("down", ["unrouted", "failed_over"])
        await west.put("10.1.0.2", version="v1")
        assert await judged(at) == ("degraded", ["failed_over"])


async def test_crashes_do_not_page_while_a_link_can_take_the_calls():
    async with bed() as at:
        west = await linked(at)
        for _ in range(3):
            await at.crash("shop")
        await at.start("shop")
        assert await judged(at) == ("degraded", ["crashing"])
        await west.report()
        assert await judged(at) == ("down", ["crashing"])


async def test_a_service_of_the_west_alone_raises_nothing_until_it_has_callers():
    async with bed() as at:
        await linked(at)
        state, found = await at.state("shop"), await metrics(at)
        assert (state["health"], state["failed_over_to"]) == ("healthy", "west")
        assert (await at.get("/states"))["services"] == []
        assert not any("shop" in name for name in found)
        assert found["registry_remote_instances"] == 1
        assert found["registry_registrations"] == found["registry_services_total"] == 0
        await at.keep_asking("shop", "web")
        assert await judged(at) == ("degraded", ["failed_over"])
        assert (await at.get("/outages"))["unknown_names"] == []
        assert (await metrics(at))["registry_services_unserved"] == 0


@pytest.mark.parametrize(
    ("request_", "health"),
    [
        (("POST", "/services/shop/dismiss"), "dismissed"),
        (("PUT", "/services/shop/expectation", {"instances": 0}), "healthy"),
    ],
)
async def test_an_accepted_failover_is_shown_without_a_problem(request_, health):
    async with bed() as at:
        await linked(at)
        await at.crash("shop")
        assert (await at.send(*request_)).status == 200
        assert await judged(at) == (health, [])
        assert (await at.state("shop"))["failed_over_to"] == "west"


async def test_a_link_is_needed_for_called_services_that_cannot_page_themselves():
    names = ("never", "empty", "dismissed", "direct", "pages", "reserve", "uncalled")
    async with bed() as at:
        await linked(at, *names)
        for name in ("empty", "dismissed", "pages"):
            await at.crash(name)
        await at.start("reserve", "10.0.0.9")
        await at.send("PUT", "/services/empty/expectation", {"instances": 0})
        await at.send("POST", "/services/dismissed/dismiss")
        counts = []
        for name in ("pages", "reserve@west", *names[:3], "direct@west"):
            await at.look_up(name, "web")
            found = await metrics(at)
            counts.append(found['registry_link_services_needed{sync="@west"}'])

    assert counts == [0, 0, 1, 2, 3, 4]


async def test_a_remote_service_has_no_problem_and_no_failure_here():
    async with bed() as at:
        await linked(at, item={"trouble": "check failed"})
        state = await at.state("shop@west")
        assert (await at.get("/failures"))["total"] == 0
        assert (await at.get("/states"))["services"] == []

    assert (state["health"], state["unhealthy"], state["problems"]) == ("idle", 1, [])
    assert state["notes"] == ["the datacenter west judges it; here it is never down"]


async def test_a_stand_in_does_not_hide_the_loss_at_its_address():
    async with bed() as at:
        await linked(at)
        await at.crash("shop", "10.1.0.1")
        assert (await at.get("/failures"))["total"] == 1


async def test_the_chart_of_a_failed_over_service_has_no_outage():
    async with bed() as at:
        await linked(at)
        await at.crash("shop")
        marks = (await at.get("/services/shop/traffic/history"))["marks"]

    assert "outage" not in [one["kind"] for one in marks]
