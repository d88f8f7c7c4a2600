"""Clients that wait for locks, replicas that lag, and crowds."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

import pytest

from registry.coordination.locks import watches as lock_watches
from registry.coordination.locks.requests import Contender
from registry.errors import NoLeader, Overloaded
from registry.http import watchers
from registry.http.connections.request_queue import SHARES, Priority
from registry.http.connections.turn_queue import Share
from registry.replication.write_queue import MAX_UNDER_WAY
from registry.state.locks.machine import EVERY_LOCK
from tests.integration.registry.coordination.locks.asking import (
    delete,
    end_delay,
    fill,
    renew,
    state,
    take,
    waiting,
)
from tests.support.api.harness import LOOPBACK, Harness, reset, running
from tests.support.until import until


def load(api: Harness, snapshot: list[bytes]) -> None:
    list(api.cases.machine.restore(iter(snapshot)))


@pytest.mark.parametrize("path", ["/locks/job", "/locks"])
async def test_each_change_wakes_a_reader(path: str) -> None:
    async with running() as api:
        await fill(api, ["first"])

        async def seen_after(change: Awaitable[object]) -> object:
            read = await waiting(api, path)
            await change
            document: Any = (await read).json
            locks = document.get("locks", [document])
            return next((n["state"] for n in locks if n["name"] == "job"), "free")

        assert await seen_after(take(api, "job/a")) == "held"
        assert await seen_after(delete(api, "job/a")) == "free"
        fence = (await take(api, "job/b")).json["fence"]
        assert await seen_after(delete(api, f"job?fence={fence}")) == "delayed"
        assert await seen_after(end_delay(api, "job")) == "free"


async def test_a_change_between_two_reads_is_not_missed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(lock_watches, "MAX_REMEMBERED", 2)
    async with running() as api:
        await take(api, "job/a")
        index = (await api.get("/locks/job")).headers["X-Registry-Index"]
        await delete(api, "job/a")
        for others in ([], ["a", "b", "c"]):
            await fill(api, others)
            read = await api.get(f"/locks/job?index={index}&wait=5m")
            assert read.json["state"] == "free"


@pytest.mark.parametrize("name", ["held", "delayed", "free"])
async def test_other_locks_and_renewals_do_not_end_a_wait(name: str) -> None:
    async with running() as api:
        await take(api, "held/a")
        fence = (await take(api, "delayed/a")).json["fence"]
        await delete(api, f"delayed?fence={fence}")
        assert await state(api, name) == name
        index = api.consensus.index
        await take(api, "other/a")
        read = await waiting(api, f"/locks/{name}", index=index)
        await delete(api, "other/a")
        await renew(api, "held/a")

        assert api.context.watchers.count == 1
        read.cancel()


async def test_a_restore_wakes_readers_as_its_delay_begins_and_ends() -> None:
    async with running() as api:
        await take(api, "job/a")
        read = await waiting(api, "/locks/job")
        api.cases.machine.begin_cluster_at(api.consensus.index + 1)
        await api.consensus.advance_index()
        delayed = {"name": "job", "state": "delayed", "reason": "restored"}
        assert (await read).json == delayed
        assert (await api.get("/locks")).json == {"locks": [], "all_delayed": True}
        assert "restored" in str((await renew(api, "job/a")).json["detail"])
        assert (await take(api, "new/a")).code == "lock_delayed"

        read = await waiting(api, "/locks/job")
        await end_delay(api, EVERY_LOCK)
        assert (await read).json["state"] == "free"


async def test_a_snapshot_wakes_readers() -> None:
    async with running() as api, running() as ahead:
        for each in (api, ahead):
            await take(each, "job/a")
        await delete(ahead, "job/a")
        read = await waiting(api, "/locks/job")
        load(api, list(ahead.cases.machine.snapshot()))

        assert (await read).json["state"] == "free"


async def test_an_index_of_another_cluster_is_refused() -> None:
    async with running() as api:
        for path in ("/locks/job", "/locks"):
            assert (await api.get(f"{path}?index=99")).code == "index_unknown_history"


async def test_a_replica_that_is_cut_off_tells_its_waiters() -> None:
    async with running() as api:
        await take(api, "job/a")
        read = await waiting(api, "/locks/job")
        stale = await waiting(api, "/locks/job", more="&stale=true")
        api.consensus.silent_leader(30.0)
        api.consensus.refuses = NoLeader

        assert (await read).code == "no_leader"
        assert (await take(api, "job/b")).code == "no_leader"
        assert (await renew(api, "job/a")).code == "no_leader"
        assert not stale.done()
        stale.cancel()


async def test_waiters_are_bounded_and_answered_at_a_stop() -> None:
    async with running() as api:
        await take(api, "job/a")
        api.context.watchers.max_count = 1
        read = await waiting(api, "/locks/job")
        assert (await api.get("/locks/job?index=1")).code == "too_many_watchers"
        assert (await renew(api, "job/a")).status == 200
        await api.server.stop()

        assert (await read).json["state"] == "held"


async def test_a_waiter_that_hangs_up_is_forgotten() -> None:
    async with running() as api:
        await take(api, "job/a")
        _, writer = await asyncio.open_connection(LOOPBACK, api.port)
        writer.write(b"GET /locks/job?index=1 HTTP/1.1\r\nHost: a\r\n\r\n")
        await until(lambda: api.context.watchers.count == 1)
        reset(writer)

        await until(lambda: api.context.watchers.count == 0)


async def test_no_lock_is_granted_to_a_client_that_has_given_up(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    gives_up = "registry.http.connections.connection.GIVES_UP_AFTER_S"
    monkeypatch.setattr(gives_up, 0.0)
    async with running(plain=True) as api:
        api.consensus.silent_leader(30.0)
        reader, writer = await asyncio.open_connection(LOOPBACK, api.port)
        writer.write(b"PUT /locks/job/a HTTP/1.1\r\nHost: a\r\n\r\n")
        await until(lambda: api.consensus.proposed)
        writer.write_eof()
        await api.get("/health")  # By then the replica has seen the end of the input.
        await api.consensus.elect()

        assert b"client_gone" in await reader.read()
        assert (await take(api, "job/b")).status == 200
        writer.close()


def lag(api: Harness, monkeypatch: pytest.MonkeyPatch, behind: list[bytes]) -> None:
    """Go back to an earlier state, until the next barrier or proposal."""
    current = [list(api.cases.machine.snapshot())]
    load(api, behind)

    def caught_up(call: Callable[..., Awaitable[object]]) -> object:
        async def run(*arguments: object, **options: object) -> object:
            if current:
                load(api, current.pop())
            return await call(*arguments, **options)

        return run

    for name in ("barrier", "propose_all"):
        monkeypatch.setattr(
            api.consensus, name, caught_up(getattr(api.consensus, name))
        )


async def test_a_replica_that_lags_refuses_nothing_by_its_old_state(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async with running() as api:
        empty = list(api.cases.machine.snapshot())
        await take(api, "job/a")
        held = list(api.cases.machine.snapshot())
        await api.add("db")

        lag(api, monkeypatch, empty)
        assert (await take(api, "job/b")).code == "lock_held"
        for send in (renew, delete):
            lag(api, monkeypatch, empty)
            assert (await send(api, "job/a")).status == 200
        lag(api, monkeypatch, held)
        assert (await take(api, "job/b")).status == 200
        lag(api, monkeypatch, empty)
        led = await take(api, "leader:db/a", service_id="db-1")
        assert led.json["holder"] == "10.0.0.1:80"


async def test_a_hand_over_among_100_waiters_costs_two_entries() -> None:
    async with running() as api:
        await take(api, "job/first")
        index = api.consensus.index

        async def contend(number: int) -> int:
            await api.get(f"/locks/job?index={index}&wait=5m")
            return (await take(api, f"job/{number}")).status

        crowd = asyncio.gather(*map(contend, range(99)))  # The client's pool has 100.
        await until(lambda: api.context.watchers.count == 99)
        await delete(api, "job/first")
        # The log is slow, so that all requests find the lock free.
        api.consensus.hold()
        last = asyncio.create_task(contend(99))
        counts = api.cases.metrics.counts["registry_requests_total"]
        await until(lambda: reads(api, counts) == 100 and api.consensus.proposed[2:])
        api.consensus.release()

        assert sorted([*await crowd, await last]) == [200] + [409] * 99
        assert (api.consensus.index - index, len(api.consensus.proposed)) == (2, 3)


def reads(api: Harness, counts: Any) -> float:
    api.cases.metrics.settle()
    return sum(n for labels, n in counts.items() if "/locks/{lock}" in labels)


async def test_renewals_and_heartbeats_pass_a_crowd_on_its_way_to_the_log() -> None:
    async with running() as api:
        await api.add("db")
        await take(api, "job/a")
        await take(api, "other/a")
        proposed, service = api.consensus.proposed, api.context.lock_service
        proposed.clear()
        api.consensus.hold()
        terms: Any = {"ttl_s": 15.0, "holder": "a", "deadline_s": api.cases.now_s + 60}
        crowd = asyncio.gather(
            *(service.take(Contender(f"{n}", "a"), **terms) for n in range(1_000))
        )
        await until(lambda: len(proposed) >= MAX_UNDER_WAY)
        beat = api.request("POST", "/heartbeat/db-1")
        urgent = asyncio.gather(renew(api, "job/a"), delete(api, "other/a"), beat)
        await until(lambda: len(proposed) >= MAX_UNDER_WAY + 3)

        assert len(proposed) == MAX_UNDER_WAY + 3
        api.consensus.release()
        assert [answer.status for answer in await urgent] == [200] * 3
        await crowd


async def test_a_request_behind_another_one_keeps_its_own_deadline() -> None:
    async with running() as api:
        api.consensus.hold()
        ahead = asyncio.create_task(take(api, "job/a"))
        await until(lambda: api.consensus.proposed)
        with pytest.raises(Overloaded):
            await api.context.lock_service.take(
                Contender("job", "b"),
                ttl_s=15.0,
                holder="b",
                deadline_s=api.cases.now_s + 0.01,
            )
        api.consensus.release()

        assert (await ahead).status == 200


async def test_an_overloaded_replica_serves_holders_before_contenders() -> None:
    # A second request of these priorities waits for ever.
    shares = SHARES | dict.fromkeys(
        (Priority.LOCK, Priority.WATCH), Share(1, 10**9, 60.0)
    )
    async with running(shares=shares, stop_within_s=0.01) as api:
        await take(api, "job/a")
        await api.get("/locks/job")
        crowd = asyncio.gather(take(api, "new/a"), api.get("/locks/job"))
        queued = api.context.queues.counters
        await until(lambda: queued()["registry_requests_waiting"] == 2)

        assert (await renew(api, "job/a")).status == 200
        assert (await delete(api, "job/a")).status == 200
        await api.add("db")
        crowd.cancel()
        await asyncio.wait([crowd])
        crowd.exception()


async def test_a_release_wakes_only_one_waiter_at_first(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(watchers, "HEAD_START_S", 300)
    async with running() as api:
        await take(api, "job/a")
        reads = [await waiting(api, "/locks/job") for _ in range(5)]
        await delete(api, "job/a")
        await until(lambda: any(read.done() for read in reads))

        assert api.context.watchers.count == len(reads) - 1
        api.context.watchers.close()
        assert {(await read).json["state"] for read in reads} == {"free"}
