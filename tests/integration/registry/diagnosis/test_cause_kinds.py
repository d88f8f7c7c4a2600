"""Every answer with a cause has its kind, and no note passes for another kind."""

import orjson
import pytest

from bench.launchers.replica import TOP
from registry.state.catalog.causes.cause_kinds import CauseKind
from registry.wire.advice import ADVICE
from tests.integration.registry.protocols.consul.writing.machines import (
    TTL,
    A,
    consul_api,
)

NOTE = "no report yet"
CRITICAL = {"CheckID": "service:web", "Name": "ttl", "ServiceID": "web"}
CRITICAL |= {"Status": "critical", "Output": NOTE}
ENTRY = {"Node": "n", "Address": A, "Service": {"Service": "web", "Port": 80}}


def kinds_in(value):
    if isinstance(value, dict):
        own = {value["cause_kind"]} if "cause" in value else set()
        return own | kinds_in(list(value.values()))
    return set().union(*map(kinds_in, value)) if isinstance(value, list) else set()


async def kinds_at(api, path):
    return kinds_in(orjson.loads((await api.get(path)).body))


@pytest.mark.parametrize("by_catalog", [False, True])
async def test_a_failure_has_its_kind_in_each_answer_whatever_its_note(by_catalog):
    async with consul_api() as consul:
        if by_catalog:
            await consul.ok("catalog/register", ENTRY | {"Check": CRITICAL})
        else:
            await consul.register(Check=TTL)
            await consul.ok(f"agent/check/fail/service:web?note={NOTE}")
        api, service_id = consul.api, consul.only().service_id

        for path in (
            *("/services/web?status=all", "/services/web/registrations", "/outages"),
            f"/instances/{service_id}",
        ):
            assert await kinds_at(api, path) == {"check_failed"}, path
        for path in ("/history", "/services/web/history", "/why?q=web"):
            assert await kinds_at(api, path) >= {"waiting", "check_failed"}, path
        (check,) = await consul.get("health/checks/web")
        assert (check["Status"], check["Output"]) == ("critical", NOTE)

        await consul.ok("agent/service/deregister/web")
        assert await kinds_at(api, f"/instances/{service_id}") == {"deregistered"}


async def test_a_check_of_a_node_fails_whatever_its_note():
    check = {"Name": "disk", "Status": "critical", "Output": NOTE}
    async with consul_api() as consul:
        await consul.ok("catalog/register", ENTRY | {"Check": check})

        assert await kinds_at(consul.api, "/outages") == {"check_failed"}


async def test_before_finalize_a_repeated_entry_with_this_note_writes_nothing():
    async with consul_api(is_finalized=False) as consul:
        await consul.ok("catalog/register", ENTRY | {"Check": CRITICAL})
        index = consul.catalog.index

        await consul.ok("catalog/register", ENTRY | {"Check": CRITICAL})

        assert consul.catalog.index == index


@pytest.mark.parametrize("by_consul", [True, False])
async def test_writing_back_a_check_that_waits_for_a_report_changes_nothing(by_consul):
    async with consul_api() as consul:
        if by_consul:
            await consul.register(Check=TTL)
        else:
            own = {"checks": [{"kind": "reported"}], "initial_status": "starting"}
            await consul.api.add("web", host=A, **own)
        (check,) = await consul.get("health/checks/web")
        entry = {"Node": check["Node"], "Address": A, "SkipNodeUpdate": True}

        await consul.ok("catalog/register", entry | {"Check": check})

        assert (check["Status"], check["Output"]) == ("critical", NOTE)
        assert await kinds_at(consul.api, "/services/web?status=all") == {"waiting"}
        assert (await consul.api.get("/outages")).json["down"] == []


@pytest.mark.parametrize("ttl", [{}, {"ttl_seconds": 30}])
async def test_why_tells_a_missing_report_from_one_with_the_same_words(ttl):
    async with consul_api() as consul:
        api, check = consul.api, {"id": "q", "kind": "reported", **ttl}
        await api.add("web", checks=[check], initial_status="starting")
        silent = (await api.get("/why?q=web")).body.decode()

        report = {"check": "q", "status": "unhealthy", "note": NOTE}
        await api.request("POST", "/heartbeat/web-1", body=report)

        assert ADVICE["first_report_missing"] in silent
        assert await kinds_at(api, "/services/web?status=all") == {"check_failed"}
        failed = (await api.get("/why?q=web")).body.decode()
        assert ADVICE["first_report_missing"] not in failed


async def test_a_drain_has_its_kind_even_if_its_reason_reads_like_its_end():
    async with consul_api() as consul:
        await consul.register()
        api, service_id = consul.api, consul.only().service_id

        await api.request(
            "POST",
            f"/instances/{service_id}/drain",
            body={"reason": "time limit reached"},
        )

        for path in ("/services/web?status=all", "/services/web/registrations"):
            assert await kinds_at(api, path) == {"drained"}, path
        assert await kinds_at(api, "/history") == {"registered", "drained"}


async def test_no_described_answer_has_a_cause_without_its_kind():
    async with consul_api() as consul:
        document = (await consul.api.get("/openapi.json")).json
    types = [
        one.get("properties", {}) for one in document["components"]["schemas"].values()
    ]
    with_cause = [fields for fields in types if "cause" in fields]

    assert len(with_cause) > 5
    assert all("cause_kind" in fields for fields in with_cause)


def test_the_manual_explains_every_kind():
    page = (TOP / "docs/reference/http-api.md").read_text()
    section = page.partition("### Causes")[2].partition("###")[0]

    assert [kind for kind in CauseKind if f"`{kind}`" not in section] == []
