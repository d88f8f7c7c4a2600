"""The states of services and their expectations, as the API shows them."""

import asyncio
import itertools

import pytest

from registry.diagnosis.service_states.answers import States
from tests.support.api.lives_of_services import Platform
from tests.support.api.outages import bed
from tests.support.api.tokens import by

CONTACT = {"owner": "team-pay", "runbook": "https://wiki.example/checkout"}


async def test_a_service_that_keeps_crashing_stays_down_between_its_crashes():
    async with bed() as at:
        for _ in range(3):
            await at.crash("checkout", metadata=CONTACT)
        await at.start("checkout", metadata=CONTACT)

        state, (down,) = await at.state("checkout"), (await at.get("/outages"))["down"]
        why = await at.get("/why?q=checkout")

        assert state["problems"][0]["text"] == "it keeps crashing: 3 outages in a row"
        assert (down["reason"], down["problem"]) == ("ended", "crashing")
        assert down["cause"] == "crashed: exit code 3"
        assert "keeps crashing" in why["outages"][0]["text"]
        assert why["states"] == [state]
        assert (await at.get("/services/checkout/callers"))["state"] == "down"

        await at.send("POST", "/services/checkout/dismiss")
        assert (await at.state("checkout"))["health"] == "healthy"


@pytest.mark.parametrize("is_restarted", [True, False])
async def test_expiries_are_called_restarts_unless_heartbeats_came_back(is_restarted):
    async with bed() as at:
        service_id = await at.start("web")
        for _ in range(3):
            await Platform(at.api).expires()
            if is_restarted:
                await at.start("web")
            else:
                await at.send("POST", f"/heartbeat/{service_id}")

        (problem,) = (await at.state("web"))["problems"]

        assert problem["code"] == "crashing"
        assert (
            "another registration took its place" in problem["text"]
        ) is is_restarted


async def test_why_pauses_between_the_states_of_a_host(monkeypatch):
    steps, of = [], States.of

    def noted(states, name):
        steps.append("state")
        asyncio.get_running_loop().call_soon(steps.append, "turn")
        return of(states, name)

    monkeypatch.setattr(States, "of", noted)
    async with bed() as at:
        for port in range(1, 5):
            await at.crash(f"job-{port}", port=port)
        # Each look at the clock takes half of a turn's budget.
        monkeypatch.setattr(
            at.api.context.pacer, "now_s", itertools.count(1.0, 0.001).__next__
        )
        await at.get("/why?q=10.0.0.1")

    assert "turn state" in " ".join(steps)


async def test_a_lost_instance_degrades_its_service_until_it_is_dismissed():
    async with bed() as at:
        await at.start("shop", "10.0.0.2")
        await at.crash("shop")

        found, callers = await at.get("/states"), await at.get("/services/shop/callers")
        (shop,) = found["services"]

        assert shop["summary"].startswith("1 listed, 1 lost ")
        assert (shop["health"], found["counts"]["degraded"]) == ("degraded", 1)
        assert (callers["state"], callers["health"]) == ("up", "degraded")
        assert await at.down() == {}
        assert (await at.send("POST", "/services/shop/dismiss")).status == 200
        assert (await at.get("/states"))["services"] == []


async def test_a_dismissal_says_if_the_service_still_has_a_problem():
    async with bed() as at:
        await at.start("shop", "10.0.0.2")
        await at.crash("shop")
        await at.send("PUT", "/services/shop/expectation", {"instances": 2})

        answer = await at.send("POST", "/services/shop/dismiss")

        assert (answer.status, answer.json["health"]) == (200, "degraded")


async def test_failing_calls_are_a_problem_with_the_callers_that_suffer_first():
    async with bed() as at:
        await at.start("shop")
        for caller, errors in (("cart", 0), ("web", 12)):
            counts = {"ok": 100 - errors, "error": errors}
            report = [{"service": "shop", "instance": "10.0.0.1:80"} | counts]
            await at.send("POST", "/report", report, **{"X-Registry-Caller": caller})
        await at.report()
        await at.api.context.traffic.report()

        (shop,) = (await at.get("/states"))["services"]

        assert shop["problems"][-1]["text"] == "6 % of the reported calls fail"
        assert [caller["name"] for caller in shop["callers"]] == ["web", "cart"]


async def test_a_caller_that_is_named_in_two_ways_is_named_once():
    async with bed() as at:
        await at.start("web", host="127.0.0.1")
        await at.crash("shop")
        await at.look_up("shop")
        await at.look_up("shop", "web")

        state = await at.state("shop")

        assert len((await at.get("/services/shop/callers"))["callers"]) == 2
        assert [caller["name"] for caller in state["callers"]] == ["web"]
        assert state["caller_count"] == 1


async def test_a_policy_that_leads_to_no_instance_is_an_outage():
    async with bed() as at:
        await at.start("shop", version="v2")
        policy = {"routes": [{"subset": {"version": "v1"}}]}
        await at.send("PUT", "/services/shop/policy", policy)

        (down,) = (await at.get("/outages"))["down"]
        refused = await at.send("POST", "/services/shop/dismiss")

        assert (await at.send("GET", "/route/shop")).status == 503
        assert (down["problem"], down["cause_kind"]) == ("unrouted", "policy")
        assert down["cause"].startswith("its policy sends calls to version v1, but no")
        assert "policy" in refused.json["detail"]


async def test_many_services_that_go_down_at_once_get_one_line():
    async with bed() as at:
        for port in range(1, 40):
            await at.crash(f"service-{port}", port=port)
        await at.look_up("service-7", "web")

        found = await at.get("/states?limit=2")

        assert found["together"]["text"].startswith("39 services went down within one")
        assert found["together"] == (await at.get("/outages"))["together"]
        assert (found["services"][0]["service_name"], found["left_out"]) == (
            "service-7",
            37,
        )


async def test_a_machine_in_maintenance_that_is_switched_off_is_no_failure():
    async with bed() as at:
        service_id = await at.start("db")
        await at.send("PUT", "/machines/10.0.0.1/maintenance", {"reason": "new disk"})
        await at.send("DELETE", f"/deregister/{service_id}?crashed=killed")

        (state,) = (await at.get("/why?q=db"))["states"]

        assert (state["health"], await at.down()) == ("idle", {})
        assert state["last_change"]["cause"].endswith("maintenance: new disk")
        assert (await at.get("/failures"))["total"] == 0


async def test_one_look_at_a_finished_job_is_no_outage():
    async with bed() as at:
        await at.send("DELETE", f"/deregister/{await at.start('job')}")
        for method in ("GET", "HEAD"):
            await at.send(method, "/services/job")
            await at.report()

        assert await at.down() == {}


async def test_an_expectation_is_set_listed_and_removed():
    async with bed() as at:
        await at.start("shop", metadata={"registry-expect": 1})
        await at.send("PUT", "/services/shop/expectation", {"instances": "3"})

        state, listed = await at.state("shop"), await at.get("/expectations")
        assert (state["health"], state["summary"]) == (
            "degraded",
            "1 listed of 3 expected",
        )
        assert listed == {"expectations": [{"service_name": "shop", "instances": 3}]}

        for _ in range(2):
            assert (await at.send("DELETE", "/services/shop/expectation")).status == 200
        state = await at.state("shop")
        assert (state["health"], state["expected_by"]) == ("healthy", "metadata")


@pytest.mark.parametrize(
    "body", [{}, {"instances": -1}, {"instances": 1.5}, {"count": 3}]
)
async def test_a_wrong_expectation_is_refused(body):
    async with bed() as at:
        answer = await at.send("PUT", "/services/shop/expectation", body)

        assert (answer.code, answer.json["field"]) == ("invalid_field", "instances")


async def test_a_wrong_expectation_in_metadata_is_named():
    async with bed() as at:
        await at.start("shop", metadata={"registry-expect": "three"})

        assert "'three' is ignored" in (await at.state("shop"))["notes"][0]


@pytest.mark.parametrize(
    ("runbook", "is_link"),
    [
        ("https://wiki.example/a?b=c", True),
        ("HTTP://wiki.example", True),
        ("javascript:alert(1)", False),
        ("//wiki.example", False),
        ("https://wiki.example and then call Ann", False),
    ],
)
async def test_owner_and_runbook_outlive_the_last_instance(runbook, is_link):
    async with bed() as at:
        await at.crash("checkout", metadata=CONTACT | {"runbook": runbook})

        state = await at.state("checkout")

        assert (state["owner"], state["runbook"]) == ("team-pay", runbook)
        assert state["runbook_url"] == (runbook if is_link else None)


async def test_a_token_sees_and_declares_only_its_own_services():
    async with bed("ops", "guest", "shop") as at:
        await at.start("cafe")
        await at.crash("secret")
        await at.send("PUT", "/services/secret/expectation", {"instances": 2})

        paths = ("/states", "/expectations", "/why?q=10.0.0.1")
        answers = [await at.get(path, **by("guest")) for path in paths]
        codes = [
            (
                await at.send(
                    "PUT", f"/services/{name}/expectation", body, **by("shop")
                )
            ).status
            for name, body in (("secret", {"instances": 0}), ("shop", {"instances": 0}))
        ]

        assert "secret" not in str(answers)
        assert (answers[0]["counts"]["down"], answers[0]["counts"]["healthy"]) == (0, 1)
        assert codes == [403, 200]
