"""Outages, callers and failures, as the API shows them."""

import asyncio

import aiohttp
import pytest

from registry.client import AsyncRegistry
from registry.protocols.eureka.frontend import EurekaFrontend
from registry.routing.callers import suggestions
from registry.state.catalog.outages.setbacks import LOOKS_OF_A_MISS
from tests.support.api.consul import running_consul
from tests.support.api.noted_callers import note_callers
from tests.support.api.outages import bed
from tests.support.api.tokens import by
from tests.support.until import until


async def test_a_crashed_service_is_down_with_its_cause_and_callers():
    async with bed() as at:
        await at.crash("checkout")
        await at.look_up("checkout", "storefront")

        (down,) = (await at.get("/outages"))["down"]
        why = await at.get("/why?q=checkout")
        metrics = (await at.send("GET", "/metrics")).body.decode()
        (called,) = (await at.get("/services/storefront/callers"))["calls"]

        assert (down["reason"], down["cause"]) == ("ended", "crashed: exit code 3")
        assert [caller["name"] for caller in down["callers"]] == ["storefront"]
        assert why["outages"][0]["text"] == (
            f"checkout is down since {down['since']}. Cause: crashed: exit code 3"
            " (10.0.0.1:80). Callers: storefront"
        )
        assert 'registry_service_down{service_name="checkout"} 1' in metrics
        assert (called["service_name"], called["state"]) == ("checkout", "down")
        # Released lists gain no rows.
        assert (await at.get("/services"))["services"] == []
        assert [one["code"] for one in why["findings"]] == ["none_left", "gone"]


async def test_a_finished_job_is_down_only_once_a_caller_misses_it():
    async with bed() as at:
        service_id = await at.start("job")
        await at.get("/services/job")
        await at.send("DELETE", f"/deregister/{service_id}")
        await at.keep_asking("job", "-")
        await at.keep_asking("job?status=all")
        assert await at.down() == {}
        assert (await at.send("POST", "/services/job/dismiss")).code == "not_down"

        await at.keep_asking("job")

        assert await at.down() == {"job": "missed"}


async def test_a_drained_service_is_explained_with_its_callers_by_name():
    async with bed() as at:
        await at.start("db", service_id="db-1")
        await at.send("POST", "/instances/db-1/drain")
        for caller in ("cart", "web", ""):
            await at.keep_asking("db", caller)

        (down,) = (await at.get("/why?q=db"))["outages"]
        found = await at.get("/services/db/callers")

        assert down["advice"].startswith("`registry undrain db-1`")
        assert [one["name"] for one in found["callers"]] == ["cart", "web", "127.0.0.1"]
        assert "DNS" not in str(found["notes"])


async def test_notes_mention_eureka_only_after_its_client_has_fetched():
    async with bed(protocols=(EurekaFrontend,)) as at:
        await at.start("db")
        await note_callers(at.api, [("envoy", "*")])
        (note,) = (await at.get("/services/db/callers"))["notes"]
        assert "look-ups and reported calls" in note

        await at.send("GET", "/eureka/apps")
        await at.report()

        assert "Eureka" in str((await at.get("/services/db/callers"))["notes"])


async def test_a_dismissal_holds_until_an_instance_returns():
    async with bed() as at:
        await at.crash("checkout")
        for _ in range(2):
            answer = await at.send("POST", "/services/checkout/dismiss")
            assert answer.json["state"] == "dismissed"
        await at.look_up("checkout")
        assert await at.down() == {}

        await at.crash("checkout")

        assert await at.down() == {"checkout": "ended"}


async def test_a_typo_is_shown_with_the_nearest_name_until_it_is_dismissed():
    async with bed() as at:
        await at.start("checkout")
        await at.look_up("chekout", "storefront")

        (typo,) = (await at.get("/outages"))["unknown_names"]
        assert (typo["service_name"], typo["nearest"]) == ("chekout", "checkout")
        assert "storefront" in (await at.get("/why?q=chekout"))["outages"][0]["text"]
        assert b"chekout" not in (await at.send("GET", "/metrics")).body

        await at.send("POST", "/services/chekout/dismiss")
        assert (await at.get("/outages"))["unknown_names"] == []


async def test_a_dismissed_typo_does_not_hide_a_new_service_of_that_name():
    async with bed() as at:
        await at.look_up("planned")
        await at.send("POST", "/services/planned/dismiss")

        await at.crash("planned", initial_status="starting")

        assert await at.down() == {"planned": "ended"}


async def test_a_token_learns_no_name_that_it_may_not_discover():
    async with bed("ops", "guest") as at:
        await at.crash("secret")
        await at.start("cafe-secret", "127.0.0.1")
        await at.look_up("cafe", "secret")
        await at.look_up("secret", "cafe")
        await at.look_up("secret-typo", "cafe")
        assert (await at.get("/services/cafe/callers"))["nearest"] == "cafe-secret"

        paths = ("/services/cafe/callers", "/outages", "/dependencies", "/failures")
        answers = [await at.get(p, **by("guest")) for p in (*paths, "/why?q=cafe")]

        assert "secret" not in str(answers)
        assert answers[0]["hidden_callers"] == 1
        assert answers[1]["down_count"] == answers[2]["total"] == 0
        assert answers[3]["total"] == 0


@pytest.mark.parametrize(
    ("lost", "summary"),
    [
        ("1a 1a 1a 2b", "3 of 4 failures are on the host 10.0.0.1"),
        ("1a 2a 3a 4b", "3 of 4 failures are in the zone a"),
        ("1a 1a 2b 3b", None),
    ],
)
async def test_a_host_or_zone_with_most_failures_is_named(lost, summary):
    async with bed() as at:
        await at.start("web", "10.0.0.9", zone="b")
        for port, (host, zone) in enumerate(lost.split(), 1):
            await at.crash("web", f"10.0.0.{host}", port=port, zone=zone)

        found = (await at.get("/failures"))["summary"]

        assert (found and found["text"]) == summary


async def test_an_event_names_the_protocol_that_registered_the_instance():
    async with running_consul() as api, aiohttp.ClientSession() as session:
        body = {"Name": "web", "Address": "10.0.0.1", "Port": 80}
        await api.request("PUT", "/v1/agent/service/register", body=body)

        async with session.get(f"{api.url}/events") as stream:
            await stream.content.readuntil(b"event: instance\n")
            assert b'"protocol":"consul"' in await stream.content.readline()


async def test_a_caller_that_fails_over_is_named_but_misses_nothing():
    async with bed() as at:
        await at.start("spare")
        await at.send("PUT", "/services/main/policy", {"failover": ["spare"]})
        await at.send("DELETE", f"/deregister/{await at.start('main', port=81)}")

        for _ in range(LOOKS_OF_A_MISS):
            await at.get("/route/main")
            await at.report()

        found = await at.get("/services/main/callers")
        assert (found["state"], found["callers"][0]["ways"]) == ("idle", ["pick"])


async def test_outages_do_not_wait_for_the_search_of_a_nearest_name(monkeypatch):
    result = asyncio.get_running_loop().create_future()
    monkeypatch.setattr(suggestions, "nearest_names", lambda *_: result)
    async with bed() as at:
        await at.crash("checkout")
        await at.look_up("chekout")

        assert await at.down() == {"checkout": "ended"}

        result.set_result(("checkout",))
        assert (await at.get("/outages"))["unknown_names"][0]["nearest"] == "checkout"


async def test_calls_and_watches_share_a_stream_that_is_noted_for_the_watches():
    async with bed() as at, AsyncRegistry(at.api.url, caller="shop") as client:
        context = at.api.context

        def watches(*names):
            found = sorted(lookup[0] for lookup, _ in context.lookups.watches())
            return (found, context.watchers.count) == (list(names), 1)

        await client.calls.view("job")
        await client.watch("web")
        await until(lambda: watches("web"))
        async with await client.watch("job"):
            await until(lambda: watches("job", "web"))
        await until(lambda: watches("web"))


async def test_why_shows_the_losses_of_a_host_that_has_instances_left():
    async with bed() as at:
        await at.start("cart", "10.0.0.2")
        for port, name in enumerate(("checkout", "cart", "back"), start=1):
            await at.crash(name, port=port)
        await at.start("back", port=3)
        found = await at.get("/why?q=10.0.0.1")

    said = [one["text"].partition(" since")[0] for one in found["outages"]]
    assert said == ["checkout is down", "cart at 10.0.0.1:2 is gone"]
    assert found["names"] == ["back"]


async def test_calls_without_an_instance_are_errors_of_callers_that_report():
    async with bed() as at:
        await at.crash("web")
        reports = [
            {"service": "web", "instance": "10.0.0.1:80", "ok": 1},
            {"service": "web", "instance": "(none)", "error": 2},
        ]
        await at.send("POST", "/report", reports, **{"X-Registry-Caller": "shop"})
        for caller in ("shop", "never-reports", "-"):
            await at.send("GET", "/route/web", **{"X-Registry-Caller": caller})
        await at.api.context.traffic.report()

        assert (await at.get("/services/web/callers"))["traffic"]["error_ratio"] == 0.75
