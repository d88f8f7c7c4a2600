"""The state of a service that is failed over, and what derives from it."""

import pytest

from registry.protocols.consul.frontend import ConsulFrontend
from registry.state.catalog.syncs.syncs import GONE_S
from tests.support.api.links import Link
from tests.support.api.outages import bed
from tests.support.api.syncs import Bed

STALE = {"source_error": "connection refused", "source_age_seconds": 30}
V1_ONLY = {"routes": [{"subset": {"version": "v1"}}]}
TO_LEADER = {"routes": [{"subset": {"tags": ["leader"]}}]}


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


async def set_policy(at, policy, name="shop"):
    assert (await at.send("PUT", f"/services/{name}/policy", policy)).status == 200


async def pick(at):
    status = (await at.send("GET", "/route/shop")).status
    await at.report()
    return status


@pytest.mark.parametrize("may_be_empty", [True, False])
async def test_a_service_of_the_west_alone_is_down_if_all_picks_fail(may_be_empty):
    async with bed() as at:
        await linked(at, version="v2")
        await set_policy(at, V1_ONLY)
        if may_be_empty:
            await at.send("PUT", "/services/shop/expectation", {"instances": 0})
        assert await judged(at) == ("idle", [])
        assert await pick(at) == 503
        assert await at.down() == {"shop": "missed"}
        assert (await at.send("POST", "/services/shop/dismiss")).status == 200
        assert await judged(at) == ("dismissed", [])


@pytest.mark.parametrize(
    ("policy", "host", "status", "health"),
    [
        (V1_ONLY, "10.1.0.1", 200, "degraded"),
        (V1_ONLY, "10.0.0.1", 503, "down"),
        (TO_LEADER, "10.1.0.1", 503, "down"),
    ],
)
async def test_a_policys_failover_counts_only_if_it_takes_the_calls(
    policy, host, status, health
):
    async with bed() as at:
        west = await Link(at.api).report()
        await at.start("shop")
        await set_policy(at, policy | {"failover": ["shop@west"]})
        assert await judged(at) == ("down", ["unrouted"])
        await west.put(host, tags=["leader"])
        assert (await pick(at), await judged(at)) == (status, (health, ["unrouted"]))


async def test_expecting_none_does_not_accept_a_failover_that_no_call_reaches():
    async with bed() as at:
        await set_policy(at, {"failover": ["spare"]})
        await set_policy(at, V1_ONLY, "spare")
        await pick(at)
        assert await judged(at) == ("down", ["unrouted"])
        await at.send("PUT", "/services/shop/expectation", {"instances": 0})
        assert await judged(at) == ("idle", [])
        await at.start("spare", version="v2")
        assert "shop" in await at.down()
        await at.start("spare", "10.1.0.2", version="v1")
        assert await judged(at) == ("idle", [])


@pytest.mark.parametrize("match", [{}, {"writes": "1"}])
async def test_a_route_to_a_stopped_leader_is_an_outage(match):
    async with bed() as at:
        await linked(at, tags=["leader"])
        await set_policy(at, {"routes": [TO_LEADER["routes"][0] | {"match": match}]})
        await at.send("DELETE", f"/deregister/{await at.start('shop')}")
        assert await at.down() == {}
        await pick(at)
        assert await judged(at) == ("down", ["unrouted", "failed_over"])
        await at.send("PUT", "/services/shop/expectation", {"instances": 0})
        assert (await judged(at))[0] == ("healthy" if match else "down")


@pytest.mark.parametrize(("host", "version"), [("10.0.0.1", "v1"), ("10.1.0.1", "v2")])
async def test_crashes_page_if_the_west_could_take_no_call(host, version):
    async with bed() as at:
        west = await Link(at.api).report(failover=["*"])
        await west.put(host, version=version)
        await set_policy(at, V1_ONLY)
        for _ in range(3):
            await at.crash("shop")
        await at.start("shop", version="v1")
        assert await judged(at) == ("down", ["crashing"])


async def test_a_rolled_back_version_does_not_count_as_expected():
    pcts = {"v1": 100, "v2": 0}
    split = [{"subset": {"version": v}, "pct": pct} for v, pct in pcts.items()]
    async with bed() as at:
        await at.start("shop", version="v1")
        await at.start("shop", "10.0.0.2", version="v2")
        await at.send("PUT", "/services/shop/expectation", {"instances": 2})
        await set_policy(
            at, {"routes": [{"split": [*split, {"subset": {}, "pct": 0}]}]}
        )
        assert await judged(at) == ("degraded", ["too_few"])
        state, found = await at.state("shop"), await metrics(at)
        await at.start("shop", "10.0.0.3", version="v3", weight=0)
        assert await judged(at) == ("healthy", [])

    assert state["summary"] == "1 listed of 2 expected, 1 more rolled back or retired"
    assert (state["listed"], state["retired"]) == (2, 1)
    assert found['registry_service_instances{service_name="shop",kind="listed"}'] == 2


@pytest.mark.slow
@pytest.mark.parametrize(
    ("path", "is_missed"),
    [
        ("/route/shop?tag=leader", True),
        ("/route/shop?version=v9", True),
        ("/route/shop?zone=a&exclude=10.1.0.1:80,10.1.0.2:80", False),
        ("/services/shop?tag=eu&tag=GPU", True),
        ("/v1/health/service/shop?tag=leader", True),
        ("/v1/health/service/shop?tag=gpu", False),
        ("/services/shop?tag=eu,new", False),
        ("/services/shop?version=v9", True),
        ("/services/shop?metadata.role=primary", True),
        ("/services/shop?zone=a", False),
        ("/v1/health/service/shop?filter=Service.Port==1", True),
        ("/v1/health/service/shop?filter=Service.Port==80", False),
        ("/services/shop?tag=leader&status=all", False),
    ],
)
async def test_it_is_down_while_callers_ask_for_tags_that_the_west_lacks(
    path, is_missed
):
    async with bed(protocols=[ConsulFrontend]) as at:
        west = await linked(at, tags=["leader", "eu", "new"])
        await west.put("10.1.0.2", tags=["GPU"])
        await at.send("DELETE", f"/deregister/{await at.start('shop')}")
        for _ in range(4):
            assert await at.down() == {}
            await at.send("GET", path)
            await at.report()
        assert await at.down() == ({"shop": "missed"} if is_missed else {})
        await at.start("shop")
        assert await judged(at) == ("healthy", [])


@pytest.mark.slow
@pytest.mark.parametrize(
    "path",
    ["/services/shop?version=v2", "/v1/health/service/shop?filter=new+in+Service.Tags"],
)
async def test_a_repeated_read_is_missed_once_the_west_loses_its_instance(path):
    async with bed(protocols=[ConsulFrontend]) as at:
        west = await linked(at, id="a", version="v2", tags=["new"])
        await west.put("10.1.0.2")
        await at.send("DELETE", f"/deregister/{await at.start('shop')}")
        for number in range(9):
            if number == 5:
                await west.remove("a@west")
            assert await at.down() == {}
            await at.send("GET", path)
            await at.report()
        assert await at.down() == {"shop": "missed"}


async def test_a_tag_that_the_west_lacks_only_degrades_a_service_that_may_be_empty():
    async with bed() as at:
        await linked(at)
        await at.crash("shop")
        await at.send("PUT", "/services/shop/expectation", {"instances": 0})
        for _ in range(4):
            assert await judged(at) == ("healthy", [])
            await at.get("/services/shop?tag=gpu")
            await at.report()
        assert await judged(at) == ("degraded", ["missed"])
        assert "leader never fails over" in str(await at.state("shop"))
        await at.send("POST", "/services/shop/dismiss")
        assert await judged(at) == ("dismissed", [])


async def test_a_service_of_the_west_alone_is_missed_when_the_west_loses_it():
    async with bed() as at:
        west = await linked(at, id="a")
        await at.look_up("shop", "web")
        await west.remove("a@west")
        await at.keep_asking("shop", "web")
        assert await judged(at) == ("down", ["missed"])
        await west.put("10.1.0.1")
        (problem,) = (await at.state("shop"))["problems"]

    assert problem["text"] == "failed over to west: it has no instance here"
