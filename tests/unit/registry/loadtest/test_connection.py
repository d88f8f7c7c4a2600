"""The load generator reads each framing of a response, and names each failure."""

import asyncio

import pytest

from registry.loadtest import connection
from registry.loadtest.connection import Connection, Failed, Target
from tests.programs.fuzz.load_responses import SAMPLES, read


def test_each_framing_gives_the_body():
    assert [read(one) for one in SAMPLES[:3]] == [(b"{}", 4), (b"{}", 0), (b"{}", 0)]


def test_a_stream_ends_with_its_end_event():
    assert [(one.kind, one.id) for one in read(SAMPLES[3])] == [("gone", "c-7")]


@pytest.mark.parametrize(
    ("response", "cause"),
    [
        (b'HTTP/1.1 503 No\r\n\r\n{"code":"overloaded"}', "503 overloaded"),
        (b"HTTP/1.1 502 Bad Gateway\r\nContent-Length: 0\r\n\r\n", "502"),
        (SAMPLES[0][:-1], "the connection was closed"),
        (SAMPLES[1][:-5], "the connection was closed"),
        (SAMPLES[3].replace(b"event: end", b"event: age"), "the connection was closed"),
        (b"SSH-2.0\r\n\r\n", "no valid response"),
    ],
)
def test_a_failure_names_its_cause(response, cause):
    with pytest.raises(Failed, match=f"^{cause}$"):
        read(response)


def test_a_stream_that_a_proxy_buffers_fails_like_a_request(monkeypatch):
    monkeypatch.setattr(connection, "TIMEOUT_S", 0.2)

    async def send_only_headers(reader, writer):
        writer.write(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n")
        await reader.read()
        writer.close()

    async def follow():
        async with await asyncio.start_server(send_only_headers, "127.0.0.1") as server:
            url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
            events = Connection(Target({url: ""})).events("/events")
            await asyncio.wait_for(anext(events), connection.SILENCE_S / 2)

    with pytest.raises(Failed):
        asyncio.run(follow())
