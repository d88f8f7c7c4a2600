"""An old connection ends between two requests, and says so before."""

import asyncio

import pytest

from registry.http.connections import lifetimes
from tests.support.api.consul import running_consul
from tests.support.api.harness import running
from tests.support.api.http_bytes import get
from tests.support.api.kept import kept
from tests.support.until import until

on_both_paths = pytest.mark.parametrize("is_plain", [False, True])


@pytest.fixture(autouse=True)
def _all_are_old(monkeypatch):
    monkeypatch.setattr(lifetimes, "MAX_AGE_S", 0)
    monkeypatch.setattr(lifetimes, "AGED_SHARE", 1)


@on_both_paths
async def test_next_response_is_the_last_and_says_that_the_replica_is_busy(
    is_plain, monkeypatch
):
    async with running(plain=is_plain) as api, kept(api.port) as client:
        await api.register()
        for _ in range(3):
            assert not (await client.ask(get())).is_last
        assert "X-Registry-Busy" not in (await api.get("/ready")).headers
        monkeypatch.setattr(lifetimes, "BUSY_CORES", 0)

        api.context.lifetimes.check()

        answer = await client.ask(get())
        assert (answer.status, answer.is_last) == (200, True)
        assert b"X-Registry-Busy: 1" in answer.head
        assert await client.is_over()
        async with kept(api.port) as again:
            assert b"X-Registry-Busy: 1" in (await again.ask(get("/ready"))).head
            assert not (await again.ask(get())).is_last
        async with kept(api.port) as stream:
            assert b"X-Registry-Busy: 1" in (await stream.ask(get("/events"))).head
        await until(lambda: not api.context.lifetimes.connections)


@on_both_paths
async def test_blocking_query_waits_for_its_change(is_plain):
    async with running(plain=is_plain) as api, kept(api.port) as client:
        await api.register()
        index = api.context.catalog.index
        query = asyncio.create_task(client.ask(get(f"/services/web?index={index}")))
        await until(lambda: api.context.watchers.count == 1)

        api.context.lifetimes.check()
        await api.add("web", 2, port=4711)

        answer = await query
        assert (answer.is_last, b"4711" in answer.body) == (True, True)


@pytest.mark.slow
@on_both_paths
async def test_response_in_pieces_is_not_followed_by_an_unannounced_close(is_plain):
    async with running_consul(plain=is_plain) as api, kept(api.port) as client:
        for number in range(40):
            await api.request("PUT", f"/v1/kv/big/{number}", body="x" * 400_000)
        client.writer.write(get("/v1/kv/big/?recurse"))
        head = await client.reader.readuntil(b"\r\n\r\n")
        assert b"chunked" in head

        api.context.lifetimes.check()
        while size := int(await client.reader.readline(), 16):
            await client.reader.readexactly(size + 2)
        await client.reader.readline()

        assert (await client.ask(get())).is_last


async def test_ready_tells_the_age_of_a_replica_that_is_behind():
    async with running() as api:
        assert "X-Registry-Age-Ms" not in (await api.get("/ready?leader=1")).headers
        api.consensus.see(lag_s=3.0)
        assert (await api.get("/ready?leader=1")).headers["X-Registry-Age-Ms"] == "3000"
