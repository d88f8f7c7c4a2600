"""Drains over HTTP, and how ``?status=all`` shows them."""

import asyncio

import pytest

from bench.fakes.catalog import AgreedMachine
from tests.support.api.harness import Harness, running


async def _only(harness: Harness, query: str = "?status=all") -> dict[str, object]:
    answer = await harness.get(f"/services/web{query}")
    instances = answer.json["instances"]
    assert isinstance(instances, list)
    (instance,) = instances
    assert isinstance(instance, dict)
    return instance


async def test_a_drained_instance_is_not_listed_and_has_a_reason() -> None:
    async with running() as harness:
        await harness.register()
        before = await _only(harness)
        drained = await harness.request(
            "POST", "/instances/id-1/drain", body={"reason": "rack", "seconds": 60}
        )
        listed = await harness.get("/services/web")
        shown = await _only(harness, "?status=draining")
        undrained = await harness.request("POST", "/instances/id-1/undrain")
        after = await _only(harness)
        brief = await _only(harness, "")

    assert (before["cause"], "drain" in before) == ("registered", False)
    assert drained.json == {"service_id": "id-1", "status": "draining"}
    assert drained.headers["X-Registry-Index"] == "2"
    assert listed.json["instances"] == []
    assert (shown["status"], shown["cause"]) == ("draining", "drained: rack")
    drain = shown["drain"]
    assert isinstance(drain, dict)
    assert (drain["reason"], drain["limit_seconds"]) == ("rack", 60.0)
    assert drain["since"] == shown["since"]
    assert undrained.json == {"service_id": "id-1", "status": "undrained"}
    assert (after["status"], after["cause"]) == ("healthy", "registered")
    assert not {"cause", "since", "drain"} & brief.keys()


async def test_all_instances_on_a_host_are_drained_and_undrained() -> None:
    async with running() as harness:
        for port in (1, 2):
            await harness.register({"name": "web", "host": "10.0.0.1", "port": port})
        await harness.register({"name": "web", "host": "10.0.0.2", "port": 1})
        drained = await harness.request("POST", "/hosts/10.0.0.1/drain")
        undrained = await harness.request("POST", "/hosts/10.0.0.1/undrain")
        none = await harness.request("POST", "/hosts/web-1/drain")

    assert none.json["drained"] == 0
    assert "no instance is registered at web-1" in none.json["warnings"][0]
    served = {"none_healthy": [], "none_healthy_count": 0}
    assert drained.json == {"host": "10.0.0.1", "drained": 2, **served}
    assert undrained.json == {"host": "10.0.0.1", "undrained": 2, **served}
    assert "X-Registry-Index" in undrained.headers


async def test_a_host_may_be_spelled_in_different_ways() -> None:
    async with running() as harness:
        for host in ("Web-1", "[::1]"):
            await harness.register({"name": "web", "host": host, "port": 80})
        done = [
            (await harness.request("POST", f"/hosts/{host}/{verb}")).json
            for host in ("web-1", "::1")
            for verb in ("drain", "undrain")
        ]

    assert [d.get("drained", d.get("undrained")) for d in done] == [1] * 4
    assert done[0]["host"] == "web-1"


EVERY_PATH = (
    "/instances/id-1/drain",
    "/instances/id-1/undrain",
    "/hosts/10.0.0.1/drain",
    "/hosts/10.0.0.1/undrain",
)


@pytest.mark.slow
@pytest.mark.parametrize("path", EVERY_PATH)
async def test_an_instance_that_another_replica_just_registered_is_found(
    path: str,
) -> None:
    async with running() as harness:
        await harness.register()
        if path.endswith("undrain"):
            await harness.request("POST", "/instances/id-1/drain")
        behind = harness.cases.machine
        chunks = list(behind.snapshot())
        for _ in behind.restore(iter(AgreedMachine().snapshot())):
            pass
        harness.consensus.has_leader = False  # The barrier waits for the log.
        asked = asyncio.create_task(harness.request("POST", path))
        await asyncio.sleep(0.05)
        for _ in behind.restore(iter(chunks)):
            pass
        await harness.consensus.elect()
        answer = await asked

    assert answer.status == 200
    assert answer.json.get("drained", answer.json.get("undrained", 1)) == 1


@pytest.mark.slow
@pytest.mark.parametrize("path", EVERY_PATH)
async def test_a_replica_without_a_leader_refuses_drains_at_the_deadline(
    path: str,
) -> None:
    async with running(request_deadline_s=0.1) as harness:
        harness.consensus.silent_leader(30.0)
        silent = await harness.request("POST", path)
        harness.consensus.not_recovered()
        starting = await harness.request("POST", path)

    assert [silent.status, starting.status] == [503, 503]
    assert silent.code == starting.code == "no_leader"


@pytest.mark.parametrize(
    ("path", "body", "status", "code"),
    [
        ("/instances/unknown/drain", None, 404, "unknown_service_id"),
        ("/instances/id-1/undrain", None, 409, "not_drained"),
        ("/instances/id-1/drain", {"seconds": 0.5}, 400, "invalid_field"),
        ("/instances/id-1/drain", {"seconds": True}, 400, "invalid_field"),
        ("/hosts/no%20host/drain", None, 400, "invalid_field"),
    ],
)
async def test_errors_have_their_codes(
    path: str, body: object, status: int, code: str
) -> None:
    async with running() as harness:
        await harness.register()
        answer = await harness.request("POST", path, body=body)

    assert (answer.status, answer.code) == (status, code)


async def test_a_check_is_shown_as_it_was_registered() -> None:
    web = {"name": "web", "host": "10.0.0.1", "port": 80}
    async with running() as harness:
        await harness.register({**web, "check": {"kind": "tcp", "failures": 2}})
        tcp = await _only(harness, "")
        body = {**web, "service_id": "id-1", "check": {"expected_status": 204}}
        await harness.register(body)
        http = await _only(harness, "")

    assert tcp["check"] == {"kind": "tcp", "failures": 2}
    assert http["check"] == {"kind": "http", "path": "/health", "expected_status": 204}
