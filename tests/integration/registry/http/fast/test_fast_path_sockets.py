"""The fast path on real sockets, compared with a server that uses only aiohttp."""

import asyncio

import pytest

from tests.support.api.differential_sockets import (
    LAST,
    TURNS,
    Client,
    Replica,
    replicas,
)
from tests.support.api.http_bytes import cut, get, heartbeat, register, request
from tests.support.oracles.alike import effects, masked
from tests.support.until import STEP_DEADLINE_S

GONE = get("/services/gone/")
EVERY = get("/services/web?status=all")
MANY = [get(), EVERY, get() + heartbeat() + get(), register(), GONE, get() * 5]


@pytest.mark.parametrize("piece_bytes", [7, 1_000, 200_000])
@pytest.mark.slow
async def test_a_long_stream_in_pieces_of_any_size(piece_bytes: int) -> None:
    data = b"".join(MANY) * (20 if piece_bytes >= 100 else 2)
    pieces = cut(data, range(piece_bytes, len(data), piece_bytes))
    async with replicas() as (plain, fast):
        expected = await plain.exchange(pieces)

        assert await fast.exchange(pieces) == expected
        assert effects(fast.cases) == effects(plain.cases)


async def _one_after_the_other(replica: Replica, count: int) -> int:
    before = replica.cases.fast_answers
    async with Client.of(replica) as client:
        for number in range(count):
            await client.send(GONE if number == 0 else get())
            await client.answers(1)
    return replica.cases.fast_answers - before


async def test_frequent_requests_take_the_fast_path() -> None:
    async with replicas() as (plain, fast):
        pieces = [get(), get() * 3, heartbeat() + get(), register()]
        before = fast.cases.fast_answers
        expected = await plain.exchange(pieces)

        assert await fast.exchange(pieces) == expected
        assert fast.cases.fast_answers == before + 7
        assert plain.cases.fast_answers == 0
        assert await _one_after_the_other(fast, 50) == 49


@pytest.mark.slow
async def test_a_client_that_stops_reading_gets_all_answers_later() -> None:
    # Long requests and answers fill all buffers soon.
    one_request = get("/services/web", "X: " + "y" * 1_000)
    sent = one_request * 4
    async with replicas() as both:
        for replica in both:
            for port in range(4, 50):
                await replica.cases.register(port=port, service_id=f"web-{port}")
            one, _, _ = (await replica.exchange([one_request])).partition(b"}HTTP/1.1 ")
            async with Client.of(replica, kernel_bytes=4_096) as client:
                sent_bytes = await _push_until_stuck(client, sent)
                behind = sent_bytes % len(sent)
                async with asyncio.TaskGroup() as group:
                    answers = group.create_task(client.rest())
                    await client.send(sent[behind:] + LAST)
            count = 4 * (sent_bytes // len(sent) + 1)
            received, _, last = masked(answers.result()).rpartition(b"}HTTP/1.1 200 OK")

            assert received + b"}" == (one + b"}") * count
            assert b'"gone"' in last


async def _push_until_stuck(client: Client, sent: bytes) -> int:
    """Send the same again and again until the server stops reading."""
    chunk = sent * 20
    sent_bytes = refused = 0
    while refused < 100 and sent_bytes < 64 * 1024 * 1024:
        taken = client.push(chunk[sent_bytes % len(sent) :])
        sent_bytes += taken
        refused = 0 if taken else refused + 1
        for _ in range(TURNS):
            await asyncio.sleep(0)
    assert refused, "the server never stopped reading"
    return sent_bytes


async def test_a_slow_client_gets_all_answers() -> None:
    pieces = [get() * 100, heartbeat(), EVERY * 100, GONE, get() * 100]
    received: list[bytes] = []
    async with replicas() as both:
        for replica in both:
            async with (
                Client.of(replica, kernel_bytes=4_096) as client,
                asyncio.TaskGroup() as group,
            ):
                answers = group.create_task(client.rest(1_500))
                for piece in (*pieces, LAST):
                    await client.send(piece)
            received.append(masked(answers.result()))

    assert received[0] == received[1]
    assert received[0].count(b"HTTP/1.1 200 ") == 303


@pytest.mark.parametrize("first", [get(), heartbeat(), GONE])
async def test_a_client_that_closes_its_half(first: bytes) -> None:
    received: list[bytes] = []
    async with replicas() as both:
        for replica in both:
            async with Client.of(replica) as client:
                await client.send(first)
                client.half_close()
                received.append(masked(await client.rest()))

    assert received[0] == received[1]


async def _begin_write(replica: Replica, client: Client, sent: bytes) -> None:
    """Return when the write has been proposed, and waits there."""
    consensus = replica.cases.consensus
    known = len(consensus.proposed)
    consensus.hold()
    await client.send(sent)
    async with asyncio.timeout(STEP_DEADLINE_S):
        while len(consensus.proposed) == known:
            await asyncio.sleep(0.001)


@pytest.mark.slow
@pytest.mark.parametrize("sent", [heartbeat(), register(), heartbeat() + get()])
async def test_a_stop_during_a_write_answers_it(sent: bytes) -> None:
    received: list[bytes] = []
    async with replicas() as both:
        for replica in both:
            async with Client.of(replica) as client:
                await _begin_write(replica, client, sent)
                stop = asyncio.create_task(replica.server.stop())
                await client.send(GONE)
                replica.cases.consensus.release()
                await stop
                received.append(masked(await client.rest()))

    # Only the fast path knows that it will not answer what follows.
    assert received[1] == received[0].replace(
        b"\r\n\r\n", b"\r\nConnection: close\r\n\r\n"
    )
    assert received[0].count(b"HTTP/1.1 200 ") == 1


@pytest.mark.parametrize("sent", [heartbeat(), register()])
async def test_a_write_takes_effect_after_its_client_has_disconnected(
    sent: bytes,
) -> None:
    async with replicas() as both:
        for replica in both:
            index = replica.cases.consensus.index
            async with Client.of(replica) as client:
                await _begin_write(replica, client, sent)
            replica.cases.consensus.release()
            async with asyncio.timeout(STEP_DEADLINE_S):
                while replica.cases.consensus.index == index:
                    await asyncio.sleep(0.001)
            await replica.exchange([get()])

        assert effects(both[1].cases) == effects(both[0].cases)


async def test_refused_writes_name_their_client() -> None:
    async with replicas() as both:
        shown = [
            await r.exchange([heartbeat("unknown"), request("GET", "/refusals")])
            for r in both
        ]

    assert shown[0] == shown[1]
    assert b'"peer":"127.0.0.1"' in shown[0]
