"""`GET /sd/prometheus`: the targets for Prometheus."""

import asyncio
from collections import Counter

import orjson
import pytest

from bench.fakes.clock import tiny_budget
from registry.model import Instance, ServiceId, Status
from registry.protocols.native.endpoints import prometheus
from registry.protocols.native.endpoints.prometheus import target
from tests.support.api.harness import Harness, running

FULL = {
    "name": "web",
    "host": "10.0.0.1",
    "port": 80,
    "service_id": "web-1",
    "zone": "eu-1a",
    "version": "v2",
    "tags": ["blue", "public"],
    "metadata": {"metrics-path": "/stats", "shard": 7},
}


async def _targets(harness: Harness, query: str = "") -> list[str]:
    answer = await harness.get(f"/sd/prometheus{query}")
    assert answer.status == 200, answer.body
    return [
        target for group in orjson.loads(answer.body) for target in group["targets"]
    ]


async def test_a_target_has_labels_for_relabelling() -> None:
    async with running() as harness:
        await harness.register(FULL)
        answer = await harness.get("/sd/prometheus")

    assert answer.headers["Content-Type"] == "application/json"
    assert orjson.loads(answer.body) == [
        {
            "targets": ["10.0.0.1:80"],
            "labels": {
                "__meta_registry_service": "web",
                "__meta_registry_service_id": "web-1",
                "__meta_registry_health": "healthy",
                "__meta_registry_zone": "eu-1a",
                "__meta_registry_version": "v2",
                "__meta_registry_tags": ",blue,public,",
                "__meta_registry_metadata_metrics_path": "/stats",
                "__meta_registry_metadata_shard": "7",
            },
        }
    ]


async def test_without_services_there_is_an_empty_list() -> None:
    async with running() as harness:
        assert await _targets(harness) == []


async def test_an_unhealthy_instance_is_still_a_target() -> None:
    async with running() as harness:
        await harness.register(FULL)
        await harness.cases.report(ServiceId("web-1"), Status.UNHEALTHY)

        assert await _targets(harness) == ["10.0.0.1:80"]
        assert await _targets(harness, "?status=healthy") == []


async def test_services_and_filters_narrow_the_list() -> None:
    async with running() as harness:
        await harness.register(FULL)
        await harness.register({"name": "api", "host": "fd00::1", "port": 81})
        await harness.register({"name": "db", "host": "db", "port": 82})

        assert await _targets(harness) == ["[fd00::1]:81", "db:82", "10.0.0.1:80"]
        assert await _targets(harness, "?service=db&service=web") == [
            "db:82",
            "10.0.0.1:80",
        ]
        assert await _targets(harness, "?service=db,web") == ["db:82", "10.0.0.1:80"]
        assert await _targets(harness, "?tag=blue&zone=eu-1a") == ["10.0.0.1:80"]
        assert await _targets(harness, "?version=v2") == ["10.0.0.1:80"]
        assert await _targets(harness, "?version=v1") == []
        assert len(await _targets(harness, "?version=v1&version=v2")) == 3


async def test_a_list_of_targets_is_complete_or_an_error(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(prometheus, "MAX_TARGETS", 2)
    async with running(request_deadline_s=0.05) as harness:
        for port in (1, 2, 3):
            await harness.register({"name": f"web-{port}", "host": "a", "port": port})
        whole = await harness.get("/sd/prometheus")
        some = await _targets(harness, "?service=web-1&service=web-3")
        harness.consensus.not_caught_up()
        starting = await harness.get("/sd/prometheus")

    assert (whole.status, whole.code) == (400, "invalid_field")
    assert some == ["a:1", "a:3"]
    assert (starting.status, starting.code) == (503, "not_caught_up")


async def test_too_many_targets_are_refused_before_any_is_rendered(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    rendered: list[Instance] = []

    def noted(instance: Instance) -> dict[str, object]:
        rendered.append(instance)
        return target(instance)

    monkeypatch.setattr(prometheus, "target", noted)
    monkeypatch.setattr(prometheus, "MAX_TARGETS", 20)
    async with running() as harness:
        for port in range(1, 22):
            await harness.cases.register(port=port)
        answer = await harness.get("/sd/prometheus")

    assert (answer.status, answer.json["field"]) == (400, "service")
    assert rendered == []


async def test_a_list_in_several_pieces_has_every_target_once(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(prometheus, "PIECE", 3)
    async with running() as harness:
        for count in range(1, 8):
            await harness.cases.register(port=count)

            expected = [f"10.0.0.1:{port}" for port in range(1, count + 1)]
            assert sorted(await _targets(harness)) == expected


async def test_one_list_is_built_at_once(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    told: Counter[object] = Counter()
    most = 0

    def counted(instance: Instance) -> dict[str, object]:
        nonlocal most
        told[asyncio.current_task()] += 1
        most = max(most, sum(count < 40 for count in told.values()))
        return target(instance)

    monkeypatch.setattr(prometheus, "target", counted)
    async with running() as harness:
        for port in range(1, 41):
            await harness.cases.register(port=port)
        with tiny_budget():
            answers = await asyncio.gather(
                *(harness.get("/sd/prometheus") for _ in range(10))
            )

    assert [answer.status for answer in answers] == [200] * 10
    assert most == 1


async def test_a_request_that_waits_too_long_is_refused(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(prometheus, "MAX_AT_ONCE", 0)
    async with running(request_deadline_s=0.05) as harness:
        answer = await harness.get("/sd/prometheus")

    assert (answer.status, answer.code) == (503, "overloaded")
