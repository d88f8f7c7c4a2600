"""The fast path while the catalog, the cluster, the connection or the load changes.

As in `test_fast_path.py`, most tests compare a replica with the fast path and one
without. The ends of connections are compared in virtual time, to the instant.
"""

import asyncio
from collections import deque
from dataclasses import replace
from itertools import pairwise
from typing import NoReturn

import hypothesis
import pytest
from hypothesis import given
from hypothesis import strategies as st

from registry.health.leases.batch_delay import BUSY_PROOFS
from registry.http.fast.cached_answers import CHECK_EVERY_S
from registry.http.fast.fast_path import SHARE
from registry.http.fast.protocol import FastProtocol
from registry.model import MetadataValue, ServiceId, Status
from registry.state.catalog.commands import Deregister
from tests.support.api.differential import USUAL, Both, Manner, Settings, Side, both
from tests.support.api.http_bytes import (
    WARM,
    chunked,
    get,
    heartbeat,
    register,
    report,
    request,
)
from tests.support.api.lives import (
    GATHERING,
    KEEP_ALIVE_S,
    SHORT,
    Act,
    Course,
    Stop,
    agree,
    both_lives,
    hold,
    release,
)
from tests.support.api.random_lives import courses
from tests.support.examples import examples
from tests.support.fakes.recording_wire import Wire
from tests.support.oracles.alike import masked
from tests.support.until import STEP_DEADLINE_S

# aiohttp answers it.
GONE = get("/services/gone/")
READS = [get(target) for target in WARM]
# With this header aiohttp answers.
SLOW = "TE: trailers"


async def _next_period(sides: Both) -> None:
    """Wait until the fast path checks again whether it may use cached answers."""
    loop = asyncio.get_running_loop()
    due = asyncio.Event()
    loop.call_at(loop.time() + CHECK_EVERY_S, due.set)
    await due.wait()


async def _next_second(sides: Both) -> None:
    for side in (sides.plain, sides.fast):
        side.clock.passed_ms += 1_000
    await _next_period(sides)


async def _grow(side: Side, count: int = 250) -> None:
    """Let ``web`` have so many instances. Up to 250, answers are cached."""
    for port in range(4, count + 1):
        await side.cases.register(port=port, service_id=f"web-{port}")


# -- changes of the catalog and of the cluster


async def test_a_read_shows_the_write_before_it() -> None:
    async with both() as sides:
        answered = await sides.agree([get() + register() + get(), get()], fast=4)
        assert answered.answers.count(b'"id-1"') == 3  # the write's, and two reads'
        await sides.agree([request("DELETE", "/deregister/web-1") + get(), get()])
        await sides.agree([heartbeat("web-2") + get(), get()])
        answered = await sides.agree(READS)

    assert b'"web-1"' not in answered.answers


async def test_a_read_shows_changes_by_other_replicas() -> None:
    async def tag(side: Side) -> None:
        await side.cases.register(port=9, service_id="web-9", tags=("blue",))

    async def fail(side: Side) -> None:
        await side.cases.report(ServiceId("web-2"), Status.UNHEALTHY)

    async def leave(side: Side) -> None:
        for number in (1, 2, 3, 9):
            command = Deregister(service_id=ServiceId(f"web-{number}"), at_ms=1)
            await side.cases.propose(command)

    async with both() as sides:
        for change in (tag, fail):
            await sides.each(change)
            await sides.agree(READS, fast=len(READS))
        await sides.each(leave)
        answered = await sides.agree([get(), get()])
        assert answered.answers.count(b'"instances":[]') == 2
        await sides.each(tag)
        await sides.agree([get()], fast=1)


async def test_a_read_shows_drains() -> None:
    why = b'{"reason":"a test"}'
    async with both() as sides:
        await sides.agree([request("POST", "/hosts/10.0.0.1/drain", body=why)])
        answered = await sides.agree([b"".join(READS), *READS])
        assert b"a test" in answered.answers
        await sides.agree([request("POST", "/hosts/10.0.0.1/undrain")])
        answered = await sides.agree([b"".join(READS), *READS])

    assert b"a test" not in answered.answers


@pytest.mark.slow
async def test_the_first_instance_changes_every_second() -> None:
    async with both() as sides:
        first = set()
        for _ in range(4):
            await _next_second(sides)
            answered = await sides.agree([heartbeat("web-1"), get()], fast=2)
            first.add(answered.answers.partition(b'"instances":[')[2][:24])

    assert len(first) == 3


@pytest.mark.slow
@pytest.mark.parametrize(
    "reads",
    [
        [get(), get()],
        [get(), get("/services/web", SLOW)],
        [get("/services/web", SLOW), get(), get("/services/%77eb")],
        [get("/services/web?status=all"), get("/services/web?status=all", SLOW)],
        [get("/services/web?tag=blue")],
    ],
)
async def test_all_reads_of_a_second_show_the_same_heartbeats(
    reads: list[bytes],
) -> None:
    async with both() as sides:
        for _ in range(2):
            await _next_second(sides)
            for read in reads:
                await sides.agree([read, heartbeat("web-1")])


async def test_a_list_of_a_few_long_instances() -> None:
    long: dict[str, MetadataValue] = {"a": "x" * 1_000, "b": "y" * 600}

    async def fill(side: Side) -> None:
        for port in range(1, 201):
            await side.cases.register(
                "big", port, service_id=f"big-{port}", metadata=long
            )

    async with both() as sides:
        await sides.each(fill)
        await sides.agree([get("/services/big")])
        await _next_second(sides)
        answered = await sides.agree([get("/services/big"), get()])

    assert answered.answers.count(b'"port":') > 200


@pytest.mark.parametrize("count", [250, 251])
async def test_lists_at_the_limit_of_the_fast_path(count: int) -> None:
    async with both() as sides:
        await sides.each(lambda side: _grow(side, count))
        await sides.agree([get(), get() + get(), heartbeat() + get()])


async def test_a_replica_that_is_behind_refuses_reads_and_reports() -> None:
    async def fall_behind(side: Side) -> None:
        side.cases.consensus.not_caught_up()
        side.cases.consensus.refuses = None

    async def catch_up(side: Side) -> None:
        await side.cases.consensus.elect()

    async with both() as sides:
        await sides.each(fall_behind)
        await _next_period(sides)
        for sent in (get(), report()):
            answered = await sides.agree([sent])
            assert b"not_caught_up" in answered.answers
        await sides.agree([get("/services/web?stale=1"), GONE])
        await sides.each(catch_up)
        await _next_period(sides)
        answered = await sides.agree([get() * 3, get() + heartbeat() + get()])
        assert answered.answers.count(b"HTTP/1.1 200 ") == 6
        await sides.agree([get()], fast=1)


@pytest.mark.slow
@pytest.mark.parametrize("age_s", [0.5, 5.0, 100.0])
async def test_reads_while_the_leader_is_silent(age_s: float) -> None:
    async def fall_silent(side: Side) -> None:
        side.cases.consensus.silent_leader(age_s)

    async with both() as sides:
        await sides.each(fall_silent)
        await _next_period(sides)
        answered = await sides.agree([get(), get() * 2])

    assert answered.answers.count(b"HTTP/1.1 200 ") == 3


async def test_etags_change_with_the_cluster() -> None:
    conditional = get("/services/web", 'If-None-Match: W/"cafe-3"')

    async def found(side: Side) -> None:
        side.cases.consensus.refound("beef")

    async with both() as sides:
        assert b" 304 " in (await sides.agree([conditional])).answers
        await sides.each(found)
        await _next_period(sides)
        answered = await sides.agree([conditional, get()], fast=2)

    assert answered.answers.count(b'\r\nETag: W/"beef-3"\r\n') == 2


# -- writes in progress


@pytest.mark.parametrize("first", [heartbeat(), register(), heartbeat("unknown")])
@pytest.mark.parametrize("are_joined", [False, True])
async def test_all_writes_that_arrived_continue_after_a_disconnect(
    first: bytes, are_joined: bool
) -> None:
    sent = [first, get(), heartbeat("web-2"), register(9)]
    async with both() as sides:
        before = sides.fast.cases.consensus.index
        for side in (sides.plain, sides.fast):
            side.cases.consensus.hold()
            wire = side.connect()
            for piece in [b"".join(sent)] if are_joined else sent:
                wire.feed(piece)
                await side.settled(wire)
            wire.close()
            await side.settled(wire)
            side.cases.consensus.release()
            async with asyncio.timeout(STEP_DEADLINE_S):
                while side.cases.consensus.index < before + 3:
                    await side.settled(wire)
            assert wire.sent == b""

        assert sides.fast.effects() == sides.plain.effects()


@pytest.mark.parametrize("piece", [get("/services/web", "X: " + "y" * 4_000), b"G" * 9])
async def test_reading_pauses_after_64_kib_behind_a_write(piece: bytes) -> None:
    side = Side(is_plain=False, settings=USUAL)
    await side.start()
    side.cases.consensus.hold()
    wire = side.connect()
    wire.feed(heartbeat())
    count = 0
    while not wire.is_reading_paused:
        wire.feed(piece)
        count += 1
        assert count * len(piece) < 70 * 1024
    side.cases.consensus.release()
    await side.settled(wire)

    answers = count if piece.startswith(b"GET") else 0
    assert wire.sent.count(b"HTTP/1.1 200 ") == 1 + answers
    await side.stop()


# -- ends of connections, in virtual time


@pytest.mark.slow
@pytest.mark.parametrize("settings", [SHORT, GATHERING])
@pytest.mark.parametrize(
    "course",
    [
        [],
        [(0, get()), (9, get()), (18, get())],
        [(0, heartbeat()), (9, heartbeat()), (18.5, get())],
        [(0, GONE), (9, get()), (18, GONE), (27, get())],
        [(0, register()), (5, get() + heartbeat())],
        [(1, get()[:20])],
        [(1, get()[:20]), (8, get()[20:])],
        [(1, get()), (2, get()[:20]), (11.5, get()[20:])],
        [(1, GONE), (2, get()[:20])],
        [(1, register()[:-1])],
        [(1, get()), (2, register()[:-1]), (3, b"}"), (4, get())],
        [(1, get() + register()[:-1]), (3, b"}" + get())],
        [(1, register()[:-1]), (6, b"}" + get())],
        [(1, heartbeat() + get()[:9]), (2, get()[9:])],
    ],
)
def test_idle_and_stalled_connections_are_closed_at_the_same_time(
    course: Course, settings: Settings
) -> None:
    _, closed_at_s = agree(course, settings)

    assert closed_at_s is not None


@pytest.mark.parametrize("sent", [heartbeat(), register(), heartbeat() + get()])
@pytest.mark.parametrize("first", [get(), GONE])
def test_a_connection_stays_open_during_a_long_write(sent: bytes, first: bytes) -> None:
    seen, closed_at_s = agree(
        [(0, first), (1, hold), (2, sent), (13, get()), (33, release)]
    )

    assert seen[-1][0] == 33
    assert closed_at_s == 33 + KEEP_ALIVE_S


@pytest.mark.slow
@pytest.mark.parametrize("sent", [heartbeat(), register(), heartbeat() + get() * 3])
@pytest.mark.parametrize("behind", [b"", get(), GONE, heartbeat("web-2")])
def test_a_stop_waits_for_the_write_in_progress(sent: bytes, behind: bytes) -> None:
    course: list[tuple[float, Act]] = [(0, get()), (1, hold), (2, sent)]
    course += [(3, behind)] if behind else []
    seen, closed_at_s = agree([*course, (4, Stop()), (5, get()), (6, release)])

    assert [time_s for time_s, _ in seen] == [0, 6]
    assert seen[-1][1].count(b"HTTP/1.1 ") == 1
    assert closed_at_s == 6


@pytest.mark.parametrize("sent", [heartbeat(), register()])
def test_a_stop_waits_for_a_limited_time(sent: bytes) -> None:
    course: Course = [(1, hold), (2, sent), (3, Stop()), (40, release)]
    (_, plain_s), (answers, fast_s) = both_lives(course)

    assert answers == []
    assert plain_s is not None
    assert fast_s is not None
    assert fast_s <= plain_s


@pytest.mark.parametrize("last", [get(), GONE, heartbeat(), register(), get() + GONE])
def test_a_stop_closes_idle_connections_at_once(last: bytes) -> None:
    _, closed_at_s = agree([(0, last), (3, Stop()), (3, get())])

    assert closed_at_s == 3


def test_a_body_that_never_comes_is_refused() -> None:
    settings = replace(SHORT, body_follows_s=0.5)
    ([(plain_s, plain)], _), (fast, _) = both_lives([(1, register()[:-1])], settings)

    assert plain.startswith(b"HTTP/1.1 408 ")
    assert fast == [(plain_s + 0.5, plain)]


def _cancel_writes(side: Side) -> None:
    def refuse() -> NoReturn:
        raise asyncio.CancelledError

    side.cases.consensus.refuses = refuse


@pytest.mark.parametrize("sent", [heartbeat(), register(), get() + heartbeat()])
def test_a_cancelled_write_closes_its_connection(sent: bytes) -> None:
    _, closed_at_s = agree([(0, get()), (1, _cancel_writes), (2, sent), (3, get())])

    assert closed_at_s == 2


def test_gathered_heartbeats_are_answered_in_time() -> None:
    # The replica is nearly idle at first, and answers at once.
    first = [(number / BUSY_PROOFS, heartbeat()) for number in range(1, BUSY_PROOFS)]
    sent = heartbeat() + heartbeat("web-2") + get()
    seen, _ = agree([*first, (1, sent), (2, get())], GATHERING)

    times_s = [*(time_s for time_s, _ in first), 1.02, 1.04, 2]
    assert [time_s for time_s, _ in seen] == pytest.approx(times_s)


@pytest.mark.slow
@hypothesis.settings(max_examples=examples(40))
@given(course=courses, gathers=st.booleans())
def test_random_requests_at_random_times(course: Course, gathers: bool) -> None:
    agree(course, GATHERING if gathers else SHORT)


# -- many clients at once

CROWD = 4 * SHARE.starts
MIXED = get() + heartbeat() + GONE + register()
HALF = len(MIXED) // 2


async def _crowd(side: Side, count: int = CROWD, sent: bytes = get()) -> list[Wire]:
    """Open connections, and let all of them send in this turn of the event loop."""
    wires = [side.connect() for _ in range(count)]
    await side.settled(wires[-1])
    for wire in wires:
        wire.feed(sent)
    return wires


def _answered(wires: list[Wire]) -> int:
    return sum(bytes(wire.sent).count(b"HTTP/1.1 200 OK") for wire in wires)


@pytest.mark.parametrize(
    ("clients", "each"), [(CROWD, 1), (100, 50)], ids=["single", "pipelined"]
)
@pytest.mark.slow
async def test_some_hundreds_of_requests_are_answered_in_a_turn(
    clients: int, each: int
) -> None:
    side = Side(is_plain=False, settings=USUAL)
    await side.start()
    wires = await _crowd(side, clients, get() * each)
    seen = _answered(wires)
    assert seen <= 2 * SHARE.starts + each
    while seen < clients * each:
        await asyncio.sleep(0)
        now = _answered(wires)
        assert now - seen < SHARE.starts + each
        seen = now
    await side.settled(wires[-1])

    assert {_answered([wire]) for wire in wires} == {each}
    await side.stop()


@pytest.mark.parametrize("sent", [get(), get()[:-2]], ids=["idle", "half a request"])
@pytest.mark.slow
async def test_some_hundreds_of_connections_end_in_a_turn(sent: bytes) -> None:
    side = Side(is_plain=False, settings=USUAL)
    await side.start()
    wires = await _crowd(side, 1_000, sent)
    await side.settled(wires[-1])

    for wire in wires:
        wire.half_close()
    closed = [0]
    for _ in range(20):
        closed.append(sum(wire.is_closing() for wire in wires))
        await asyncio.sleep(0)

    assert closed[-1] == len(wires)
    assert max(after - before for before, after in pairwise(closed)) < 300
    await side.stop()


@pytest.mark.parametrize(
    "pieces",
    [
        [MIXED],
        [get(), heartbeat(), get(), register()],
        [MIXED[:HALF], MIXED[HALF:]],
        [chunked("POST", "/heartbeat/web-1", b"{}"), get()],
    ],
    ids=["at once", "one by one", "in halves", "in chunks"],
)
@pytest.mark.parametrize("turns", [0, 1, 3])
@pytest.mark.slow
async def test_answers_to_a_client_that_had_to_wait(
    pieces: list[bytes], turns: int
) -> None:
    async with both() as sides:
        expected = await sides.plain.exchange(pieces)
        await _crowd(sides.fast)

        assert await sides.fast.exchange(pieces, Manner(turns=turns)) == expected


async def test_only_some_megabytes_are_sent_in_a_turn(monkeypatch) -> None:
    monkeypatch.setattr("registry.http.fast.protocol.SENT_BYTES", 100)
    async with both() as sides:
        await _grow(sides.fast)
        wires, seen = await _crowd(sides.fast, 20, get("/services/web?stale=1")), 0
        async with asyncio.timeout(10):
            while seen < len(wires):
                await asyncio.sleep(0)
                assert _answered(wires) <= seen + 3
                seen = _answered(wires)


async def test_clients_that_disconnect_while_they_wait() -> None:
    async with both() as sides:
        for wire in await _crowd(sides.fast):
            wire.abort()
        expected = await sides.plain.exchange([MIXED])

        assert await sides.fast.exchange([MIXED]) == expected


# -- clients that do not read

BOUND_BYTES = 1024 * 1024
FLOODS = {
    "reads": get(),
    "reads and writes": get() * 2 + heartbeat(),
    "reads, some by aiohttp": get() * 3 + GONE,
}


async def _flood(side: Side, chunks: list[bytes]) -> tuple[Wire, int]:
    """Send all to a client that reads only if nothing else happens.

    Return the largest number of bytes that waited for it.
    """
    wire, waiting, max_bytes = side.connect(), deque(chunks), 0
    wire.stall()
    while waiting or wire.unsent_bytes:
        if waiting and not wire.is_reading_paused:
            wire.feed(waiting.popleft())
        else:
            wire.drain()
        await side.settled(wire)
        max_bytes = max(max_bytes, wire.unsent_bytes)
    return wire, max_bytes


@pytest.mark.parametrize("kind", FLOODS)
@pytest.mark.slow
async def test_unread_answers_are_bounded(kind: str) -> None:
    chunk = FLOODS[kind] * (8_000 // len(FLOODS[kind]))
    async with both() as sides:
        await sides.each(_grow)
        plain, plain_most_bytes = await _flood(sides.plain, [chunk] * 2)
        fast, fast_most_bytes = await _flood(sides.fast, [chunk] * 2)

        assert masked(bytes(fast.sent)) == masked(bytes(plain.sent))
        assert fast.sent.count(b"HTTP/1.1 200 ") == 2 * chunk.count(b"HTTP/1.1")
        assert max(plain_most_bytes, fast_most_bytes) <= BOUND_BYTES
        assert sides.fast.effects() == sides.plain.effects()

        before = sides.fast.fast_answers
        fast.feed(get())
        await sides.fast.settled(fast)
        assert sides.fast.fast_answers == before + 1


async def _feed(side: Side, wire: Wire, chunk: bytes) -> int:
    """Send while the server reads; return the number of bytes."""
    read_bytes = 0
    while not wire.is_reading_paused and read_bytes < BOUND_BYTES:
        wire.feed(chunk)
        read_bytes += len(chunk)
        await side.settled(wire)
    return read_bytes


async def test_reading_pauses_while_answers_are_unread() -> None:
    async with both() as sides:
        for side in (sides.plain, sides.fast):
            wire = side.connect()
            wire.stall(high_water_bytes=0)
            side.cases.consensus.hold()
            wire.feed(heartbeat())
            await side.settled(wire)
            await _feed(side, wire, GONE * 150)
            side.cases.consensus.release()
            await side.settled(wire)

            assert await _feed(side, wire, GONE * 150) < 64 * 1024


async def test_a_slow_client_that_disconnects_affects_no_other() -> None:
    async with both() as sides:
        await sides.each(_grow)
        for side in (sides.plain, sides.fast):
            wire = side.connect()
            wire.stall()
            for _ in range(3):
                if not wire.is_reading_paused:
                    wire.feed(get() * 100 + heartbeat() + GONE)
                    await side.settled(wire)
            wire.abort()
            await side.settled(wire)
        expected = await sides.plain.exchange([get()])

        assert await sides.fast.exchange([get()]) == expected
        assert expected.answers.count(b'"service_id"') == 250


@pytest.mark.parametrize(
    ("field", "violation"),
    [("_is_busy", r"breaks \[2"), ("is_stopped", "STOPPED -> IDLE")],
)
async def test_a_planted_illegal_state_is_found(field, violation) -> None:
    side = Side(is_plain=False, settings=USUAL)
    await side.start()
    wire = side.connect()
    connection: FastProtocol = wire._protocol
    wire.feed(heartbeat())
    if field == "is_stopped":
        connection.close()

    setattr(connection, field, False)
    connection.end_soon()

    with pytest.raises(AssertionError, match=violation):
        await side.stop()
