"""A service whose checks pass while its calls fail, as all answers show it."""

import asyncio

import pytest

from registry.commands.look.states import Headlines
from registry.model import BreakerState
from registry.state.catalog.commands import CallCounts, NoteTraffic, SetBreaker
from tests.integration.registry.commands.invoking import doctor
from tests.support.api.links import Link
from tests.support.api.outages import bed

pytestmark = pytest.mark.slow


async def fail_for_a_minute(at, name="shop", **kinds):
    kinds = kinds or {"errors": 9, "server_errors": 9}
    now_ms = at.api.context.clock.wall_ms()
    counts = CallCounts((name, "itself", "web"), 10_000, 9, **kinds)
    for at_ms in range(now_ms - 60_000, now_ms + 1, 10_000):
        await at.api.cases.propose(NoteTraffic(items=(counts,), at_ms=at_ms))


async def judged(at):
    state = await at.state("shop")
    assert ("shop" in await at.down()) == (state["health"] == "down")
    return " ".join([state["health"], *(one["code"] for one in state["problems"])])


async def test_the_answers_say_that_calls_fail_and_how_to_accept_it():
    async with bed() as at:
        await at.start("shop")
        await at.look_up("shop", "web")
        await fail_for_a_minute(at)

        found = await at.get("/services/shop/callers")
        down, why = found["outage"], str(await at.get("/why?q=shop"))
        assert await judged(at) == "down calls_fail"
        assert (found["state"], down["reason"]) == ("down", "failing")
        assert (down["cause_kind"], down["callers"][0]["name"]) == ("calls", "web")
        assert "Cause: instances are listed, but nearly all" in why
        assert "bring an instance back" not in why
        assert "registry expect shop 0" in why
        assert "turns off the page for losing all its instances" in why
        refusal = await at.send("POST", "/services/shop/dismiss")
        assert refusal.status == 409
        assert "down until its calls succeed again" in refusal.json["detail"]
        await at.start("shop", "10.0.0.2", metadata={"registry-expect": "0"})
        assert await judged(at) == "degraded calls_fail"


async def test_stopping_the_service_ends_the_outage():
    async with bed() as at:
        service_id = await at.start("shop")
        await fail_for_a_minute(at)
        await at.send("DELETE", f"/deregister/{service_id}")

        assert await judged(at) == "degraded calls_fail"


@pytest.mark.parametrize(("expected", "more"), [("1", " failed_over"), ("0", "")])
async def test_it_is_down_if_the_calls_to_its_stand_ins_fail(expected, more):
    async with bed() as at:
        west = await Link(at.api).report(failover=["*"])
        await west.put("10.1.0.1", name="shop")
        await at.crash("shop", metadata={"registry-expect": expected})
        await fail_for_a_minute(at)

        assert await judged(at) == f"down calls_fail{more}"
        assert await at.down() == {"shop": "failing"}
        await at.send("POST", "/services/shop/dismiss")
        assert await judged(at) == "dismissed"


async def test_while_a_policy_fails_over_only_the_calls_there_count():
    async with bed() as at:
        await at.start("shop", version="v2")
        await at.start("spare", "10.0.0.2")
        await at.look_up("shop", "web")
        policy = {"routes": [{"subset": {"version": "v1"}}], "failover": ["spare"]}
        await at.send("PUT", "/services/shop/policy", policy)

        await fail_for_a_minute(at)
        assert await judged(at) == "degraded unrouted calls_fail"
        await fail_for_a_minute(at, "spare")
        assert await judged(at) == "down calls_fail unrouted"


async def test_failing_calls_in_the_west_page_although_the_library_reads_no_more():
    async with bed() as at:
        await (await Link(at.api).report()).put("10.1.0.1")
        await at.send("PUT", "/services/shop/policy", {"failover": ["shop@west"]})
        await fail_for_a_minute(at, "shop@west")

        assert "fail there" in (await at.state("shop"))["problems"][0]["text"]
        assert await judged(at) == "down calls_fail"


async def test_a_policy_that_replaces_cut_off_instances_needs_its_link():
    breaker = {"max_ejection_pct": 100, "min_healthy": 0}
    policy = {"failover": ["shop@west"], "breaker": breaker}
    async with bed() as at:
        await (await Link(at.api).report()).put("10.1.0.1")
        await at.send("PUT", "/services/shop/policy", policy)
        own = at.api.context.catalog.registration(await at.start("shop"))
        opened = SetBreaker(
            key=("shop", own.host, 80), state=BreakerState.OPEN, cause="failed",
            at_ms=0, epoch=0, generation=own.generation,
        )  # fmt: skip
        await at.api.cases.propose(opened)
        await at.get("/route/shop")
        await at.report()

        metrics = (await at.send("GET", "/metrics")).body.decode()
        assert 'registry_link_services_needed{sync="@west"} 1' in metrics
        (problem,) = (await at.state("shop"))["problems"]
        assert problem["text"].endswith("so callers that follow policies use shop@west")
        await fail_for_a_minute(at)
        assert await judged(at) == "degraded cut_off"
        assert "registry_panic 0" in metrics
        await fail_for_a_minute(at, "shop@west")
        assert await judged(at) == "down calls_fail cut_off"

        await at.send("PUT", "/services/shop/policy", policy | {"failover": ["none"]})
        assert b"registry_panic 1" in (await at.send("GET", "/metrics")).body
        # The failed trial calls are no outage when the calls come back.
        assert await judged(at) == "degraded cut_off calls_fail"

        await at.send("PUT", "/services/shop/policy", policy)
        assert b"registry_panic 0" in (await at.send("GET", "/metrics")).body
        # A caller by DNS still gets the instances that are cut off.
        at.api.context.lookups.note(("shop", "dns", "", ""), "10.0.0.9")
        await at.report()
        assert b"registry_panic 1" in (await at.send("GET", "/metrics")).body


async def test_the_answers_say_that_calls_hang(monkeypatch):
    async with bed() as at:
        await at.start("shop")
        await fail_for_a_minute(at, given_up=9, hung=9)

        assert await judged(at) == "down calls_fail"
        monkeypatch.setattr("registry.commands.look.states.is_terminal", lambda: True)
        status = await asyncio.to_thread(Headlines(30).ask, [at.api.url])
        assert status.text.endswith("down: shop (calls fail or hang)")
        for text in (str(await at.get("/why?q=shop")), await doctor(at)):
            words = " ".join(text.split())
            assert "they hang until their callers give up" in words, text
        assert "`may_wait_ms`" in (await at.state("shop"))["problems"][0]["advice"]


@pytest.mark.parametrize(
    ("hung", "state"), [(1, "healthy"), (4, "degraded calls_fail")]
)
async def test_only_many_hung_calls_degrade_a_service(hung, state):
    async with bed() as at:
        await at.start("shop")
        await fail_for_a_minute(at, given_up=5, hung=hung)

        assert await judged(at) == state


async def test_a_report_may_have_only_given_up_calls():
    async with bed() as at:
        named = {"service": "shop", "instance": await at.start("shop")}
        reports = [named | {count: 1} for count in ("ok", "error", "given_up", "hung")]
        assert (await at.send("POST", "/report", reports)).json["accepted"] == 4
        await at.api.context.traffic.report()

        traffic = (await at.get("/services/shop/traffic"))["traffic"]
        assert (traffic["error_ratio"], traffic["given_up_ratio"]) == (0.25, 0.5)
