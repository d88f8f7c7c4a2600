"""`GET /events` over sockets: the protocol, its refusals, and how streams end."""

import asyncio
import select
import socket
import sys

import pytest

from registry.http.connections.sockets import kernel_unsent_bytes
from registry.protocols.native.stream.endpoint import BUFFER_BYTES, MAX_WAITING
from registry.protocols.native.stream.event_source import EventSource
from registry.protocols.native.stream.event_text import Block, age_event, keep_alive
from tests.support.api.harness import LOOPBACK, running
from tests.support.api.streams import watching

DB = {"name": "db", "host": "10.0.0.2", "port": 80}


async def test_a_stream_has_the_state_and_then_the_changes() -> None:
    async with running() as harness:
        await harness.register()
        async with watching(harness, "?service=web&service=db") as watcher:
            assert b"Content-Type: text/event-stream\r\n" in watcher.head
            assert b"X-Registry-Node: a\r\n" in watcher.head
            await watcher.until(lambda picture: picture.listed("web") != set())
            await harness.register({**DB, "name": "other"})
            await harness.register(DB)
            await watcher.until(lambda picture: picture.listed("db") != set())

        assert watcher.picture.listed("other") == set()


async def test_a_client_resumes_by_header_or_by_option() -> None:
    async with running() as harness:
        await harness.register()
        await harness.register(DB)
        for query, last_id in (("", "cafe-1"), ("?last_event_id=cafe-1", "")):
            async with watching(harness, query, last_id) as watcher:
                await watcher.until(lambda picture: bool(picture.ids))

            assert watcher.picture.resets == []
            assert list(watcher.picture.instances) == [("db", "10.0.0.2", 80)]


@pytest.mark.parametrize("last_id", ["dead-1", "cafe-9"])
async def test_an_id_of_another_cluster_causes_a_reset(last_id: str) -> None:
    async with running() as harness:
        await harness.register()
        async with watching(harness, last_id=last_id) as watcher:
            await watcher.until(lambda picture: bool(picture.ids))

    assert watcher.picture.resets == ["other_history"]


async def test_http_1_0_gets_no_chunks() -> None:
    async with running() as harness:
        reader, writer = await asyncio.open_connection(LOOPBACK, harness.port)
        writer.write(b"GET /events HTTP/1.0\r\n\r\n")
        received = await reader.readuntil(b"id: cafe-0\n\n")
        writer.close()

    assert received.partition(b"\r\n\r\n")[2].startswith(b"retry: ")


@pytest.mark.parametrize(
    ("query", "last_id"),
    [
        ("?service=a%20b", ""),
        ("?" + "&".join(f"service=s{n}" for n in range(101)), ""),
        ("?stale=true", ""),
        ("", "7"),
        ("", "cafe-x"),
        ("?last_event_id=cafe-" + "9" * 40, ""),
    ],
)
async def test_what_makes_no_sense_is_refused(query: str, last_id: str) -> None:
    async with running() as harness:
        headers = {"Last-Event-ID": last_id} if last_id else {}
        answer = await harness.get(f"/events{query}", headers)

    assert (answer.status, answer.code) == (400, "invalid_field")


async def test_a_replica_that_is_behind_refuses_streams() -> None:
    async with running() as harness:
        harness.consensus.not_caught_up()

        answer = await harness.get("/events")

    assert (answer.status, answer.code) == (503, "not_caught_up")


@pytest.mark.slow
async def test_a_stop_ends_streams_with_a_reason() -> None:
    async with running() as harness, watching(harness) as watcher:
        await watcher.until(lambda picture: bool(picture.ids))
        await harness.server.stop()
        await watcher.until(lambda picture: picture.end == "stopping")

        assert await watcher.rest() == b"0\r\n\r\n"


async def test_a_client_that_hangs_up_leaves_nothing_behind() -> None:
    async with running() as harness:
        async with watching(harness) as watcher:
            await watcher.until(lambda picture: bool(picture.ids))
        while b"registry_watchers 0.0" not in harness.context.metrics.exposition():
            await asyncio.sleep(0.001)
        scraped = harness.context.metrics.exposition()

    assert b"registry_watch_streams 0.0" in scraped
    assert b'route="/events",status="2xx"} 1.0' in scraped
    assert b'status="5xx"} 1' not in scraped


async def register_large(harness, count):
    """Each instance has an event of 7 kB."""
    metadata = {str(key): "x" * 900 for key in range(8)}
    for port in range(1, count + 1):
        await harness.register({**DB, "port": port, "metadata": metadata})


def only_wire(harness):
    ((request, judge),) = harness.context.watchers._waiting()
    return request, judge.__self__


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="needs TIOCOUTQ and POLLRDHUP")
@pytest.mark.parametrize("is_shed_by_a_write", [False, True])
async def test_an_unread_stream_holds_little_memory_and_is_reset(is_shed_by_a_write):
    async with running() as harness:
        with socket.create_connection((LOOPBACK, harness.port)) as client:
            client.sendall(b"GET /events HTTP/1.1\r\nHost: localhost\r\n\r\n")
            await register_large(harness, 200)
            request, wire = only_wire(harness)
            assert wire.is_full
            assert kernel_unsent_bytes(request.transport) <= 3 * BUFFER_BYTES
            assert request.transport.get_write_buffer_size() <= 2 * BUFFER_BYTES

            if is_shed_by_a_write:
                harness.context.watchers.may_send = lambda *_: False
                wire.write(keep_alive("cafe-1"))
            else:
                request.protocol.cut_off()
            poll = select.poll()
            poll.register(client, select.POLLRDHUP)
            async with asyncio.timeout(10):
                while not poll.poll(0):
                    await asyncio.sleep(0.001)


@pytest.mark.slow
@pytest.mark.parametrize("is_ended", [False, True])
async def test_waiting_pieces_are_sent_in_order_or_not_at_all(is_ended):
    async with running() as harness, watching(harness) as watcher:
        await watcher.until(lambda picture: bool(picture.ids))
        request, wire = only_wire(harness)
        ages, padding = [], b": %b\n" % (b"x" * 30_000)
        while not wire.is_full:
            ages.append(len(ages) + 1)
            wire.write(Block(padding + age_event(ages[-1]).text))
            assert request.transport.get_write_buffer_size() <= 2 * BUFFER_BYTES

        if is_ended:
            wire.stream.end("expired")
            await watcher.until(lambda picture: picture.end == "expired")
            assert await watcher.rest() == b"0\r\n\r\n"
            del ages[-MAX_WAITING:]
        else:
            await watcher.until(lambda picture: picture.age_ms == ages[-1])
        events = [event for event in watcher.picture.events if event.kind == "age"]
        assert [event.data["age_ms"] for event in events] == ages


async def test_a_defect_ends_the_stream_and_is_logged(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def broken(*_: object) -> None:
        raise ZeroDivisionError

    monkeypatch.setattr(EventSource, "whole", broken)
    async with running() as harness, watching(harness, "?service=web") as watcher:
        await watcher.until(lambda picture: picture.end == "failed")

        assert await watcher.rest() == b"0\r\n\r\n"
