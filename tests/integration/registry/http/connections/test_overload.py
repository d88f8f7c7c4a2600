"""Overload over HTTP: which requests wait, and which are refused."""

import asyncio
import re

from registry.http.connections.request_queue import SHARES, Priority
from registry.http.connections.turn_queue import Share
from tests.support.api.harness import LOOPBACK, Answer, Harness, reset, running
from tests.support.api.http_bytes import get

CROWD = 60
# A request that has to wait is refused.
NO_PATIENCE = Share(1, 8, -1.0)
# A request that has to wait does so until its client disconnects.
NEVER = Share(1, 10**9, 60.0)


async def _crowd(harness: Harness, method: str, path: str) -> list[Answer]:
    asking = [harness.request(method, path) for _ in range(CROWD)]
    return await asyncio.gather(*asking)


async def _number(harness: Harness, name: str) -> float:
    text = (await harness.get("/metrics")).body.decode()
    values = re.findall(rf"^{name}(?:{{.*}})? (\S+)$", text, re.MULTILINE)
    return sum(map(float, values))


async def test_listings_are_refused_while_reads_and_heartbeats_continue() -> None:
    async with running(shares={**SHARES, Priority.COSTLY: NO_PATIENCE}) as harness:
        service_id = (await harness.register()).json["service_id"]
        listings, reads, beats = await asyncio.gather(
            _crowd(harness, "GET", "/services"),
            _crowd(harness, "GET", "/services/web?consistent=true"),
            _crowd(harness, "POST", f"/heartbeat/{service_id}"),
        )
        shed = await _number(harness, "registry_requests_shed_total")

    assert {answer.status for answer in reads + beats} == {200}
    refused = [answer for answer in listings if answer.status != 200]
    assert {(one.status, one.code) for one in refused} == {(503, "overloaded")}
    assert {one.headers["Retry-After"] for one in refused} == {"1"}
    assert len(refused) == shed


async def test_registrations_are_refused_with_and_without_the_fast_path() -> None:
    shares = {**SHARES, Priority.REGISTRATION: NO_PATIENCE}
    async with running(shares=shares) as fast, running(shares=shares, plain=True) as by:
        for harness in (fast, by):
            answers = await asyncio.gather(*(harness.register() for _ in range(CROWD)))
            refused = [answer for answer in answers if answer.status != 200]

            assert {(one.status, one.code) for one in refused} == {(503, "overloaded")}
            assert len(refused) < CROWD
            kept = (await harness.get("/refusals")).json["refusals"]
            assert isinstance(kept, list)
            assert len(kept) == 1  # else they would push out all others


async def test_all_watching_clients_get_a_change() -> None:
    async with running() as harness:
        index = (await harness.register()).headers["X-Registry-Index"]
        path = f"/services/web?index={index}&wait=60s"
        watching = asyncio.create_task(_crowd(harness, "GET", path))
        while await _number(harness, "registry_watchers") < CROWD:
            await asyncio.sleep(0.01)
        await harness.register({"name": "web", "host": "10.0.0.2", "port": 80})
        answers = await watching

    assert {answer.status for answer in answers} == {200}
    assert all(b"10.0.0.2" in answer.body for answer in answers)


async def test_reads_of_lost_connections_leave_the_queue() -> None:
    async with running(shares={**SHARES, Priority.COSTLY: NEVER}) as harness:
        clients = [
            await asyncio.open_connection(LOOPBACK, harness.port)
            for _ in range(CROWD + 1)  # One of them begins.
        ]
        for _, writer in clients:
            writer.write(get("/services"))
        async with asyncio.timeout(10.0):
            while await _number(harness, "registry_requests_waiting") < CROWD:
                await asyncio.sleep(0.01)
            for _, writer in clients:
                reset(writer)
            while await _number(harness, "registry_requests_waiting"):
                await asyncio.sleep(0.01)

        assert await _number(harness, "registry_requests_shed_total") == 0
