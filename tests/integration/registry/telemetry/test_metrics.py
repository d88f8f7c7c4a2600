"""`GET /metrics` and `GET /activity` over HTTP: the number and duration of requests."""

import re
from datetime import UTC, datetime, timedelta

from bench.fakes.clock import FakeClock
from registry.telemetry.activity import EVERY_S, Activity, Sample
from tests.support.api.harness import Harness, running

_COUNT = re.compile(
    r'^registry_(\w+)_duration_seconds_count\{method="(\w+)",route="(\S+)"\} (\S+)$',
    re.MULTILINE,
)
BEAT = ("fast", "POST", "/heartbeat/{service_id}")
LIST = ("GET", "/services/{service_name}")


async def test_the_fast_path_is_timed() -> None:
    async with running() as harness:
        answer = await harness.register()
        for _ in range(2):  # the first list teaches the fast path
            await harness.get("/services/web")
        path = f"/heartbeat/{answer.json['service_id']}"
        await harness.request("POST", path)
        await harness.get("/services/web/")  # aiohttp corrects this one
        timed = await _timed(harness)

    assert timed[BEAT] == 1
    assert timed["fast", *LIST] == 2
    assert timed["request", *LIST] == 3


async def test_blocking_queries_do_not_count_as_slow_requests() -> None:
    async with running() as harness:
        answer = await harness.register()
        index = answer.headers["X-Registry-Index"]
        await harness.get(f"/services/web?index={index}&wait=10ms")
        timed = await _timed(harness)

    assert ("request", *LIST) not in timed


async def test_activity_counts_the_requests_of_both_paths() -> None:
    async with running() as harness:
        clock = FakeClock()
        activity = Activity(harness.cases.metrics, clock)
        await harness.register()
        for _ in range(13):
            await harness.get("/services/web")
        await harness.get("/no/such/path")
        clock.advance(EVERY_S)
        activity.look()

    (sample,) = activity.samples
    assert (sample.requests, sample.refused, sample.errors) == (3.0, 0.2, 0.0)
    assert sample.p99_ms is not None


async def test_activity_has_a_list_for_each_field() -> None:
    began = datetime.now(UTC)
    async with running() as harness:
        harness.cases.activity.samples += [Sample(1.5, 0.5, 0.0, 0.05, 2.5), Sample()]
        document = (await harness.get("/activity")).json

    at = datetime.fromisoformat(str(document.pop("at")))
    assert began - timedelta(minutes=1) < at < datetime.now(UTC) + timedelta(seconds=1)
    assert document == {
        "node_id": "a",
        "every_seconds": 5,
        "requests": [1.5, None],
        "refused": [0.5, None],
        "errors": [0.0, None],
        "p50_ms": [0.05, None],
        "p99_ms": [2.5, None],
    }


async def _timed(harness: Harness) -> dict[tuple[str, str, str], float]:
    """Return how many requests were timed, by family, method and route."""
    text = (await harness.get("/metrics")).body.decode()
    return {
        (family, method, route): float(count)
        for family, method, route, count in _COUNT.findall(text)
    }
