"""A short call has the same effects as one that aiohttp handles."""

import asyncio
import random
import re
import time
from contextlib import asynccontextmanager, contextmanager
from types import SimpleNamespace
from unittest import mock

import h11
import pytest

from registry.client.calling.attempts import Attempts
from registry.proxy.plain import plain_request, plain_response
from registry.proxy.relay import HttpRelay
from registry.proxy.short_calls import ShortCalls
from tests.integration.registry.proxy.bed import (
    END_OF_HEAD,
    OK,
    proxying,
    raw_instance,
    read_answer,
    scrape,
)
from tests.support.services.calling import reported
from tests.support.until import until

pytestmark = pytest.mark.slow

GET = b"GET /shop/cart?id=7 HTTP/1.1\r\nHost: localhost\r\n\r\n"
POST = b"POST /shop/ HTTP/1.1\r\nHost: localhost\r\nContent-Length: 4\r\n\r\nbody"
# An instance's steps, besides bytes. DELAY moves the calls' clock by DELAY_S.
CLOSE, DELAY, HANG = "close", "delay", "hang"
DELAY_S = 0.5
RETRY = {"retry": {"attempts": 2, "on": ["5xx", "timeout"], "budget_pct": 100}}


def with_lines(message, *lines):
    return message.replace(END_OF_HEAD, b"\r\n".join([b"", *lines, b"", b""]), 1)


class Log:
    lines = None

    def __init__(self):
        self.calls = []

    def write(self, record):
        tries = [one.result for one in record.tries]
        method = record.request.method if record.request else ""
        self.calls.append((method, record.path, record.status, record.error, tries))


@contextmanager
def stopped_clock():
    """Let only the test move the clock that times calls and idle connections.

    A busy machine pauses the test at any moment. By the real clock, a hang-up could
    then count as a given-up call, the first call could time out or count as slow, and
    its connection could expire.
    """
    clock = SimpleNamespace(now_s=time.monotonic(), monotonic=lambda: clock.now_s)
    with (
        mock.patch("registry.client.picking.call_state.time", clock),
        mock.patch("registry.client.calling.calls.time", clock),
        mock.patch("registry.proxy.pool.time", clock),
        # A policy's timeout also limits connecting, which the loop's clock times.
        mock.patch.object(Attempts, "limited_s", lambda _, limit_s: limit_s),
    ):
        yield clock


@asynccontextmanager
async def warm(steps, **given):
    """Both connections have had a call. The next request gets ``steps``, others OK."""
    seen, scripts, log = [], [[OK], steps], Log()

    async def talk(reader, writer):
        while True:
            head = await reader.readuntil(END_OF_HEAD)
            length = re.search(rb"Content-Length: (\d+)", head)
            body = await reader.readexactly(int(length[1])) if length else b""
            seen.append(re.sub(rb":\d{4,5}\r", b"\r", head) + body)
            for step in scripts.pop(0) if scripts else [OK]:
                if step == CLOSE:
                    return
                if step == DELAY:
                    clock.now_s += DELAY_S
                    continue
                # The pause only makes each step arrive as a read of its own.
                await (reader.read() if step == HANG else asyncio.sleep(0.01))
                writer.write(b"" if step == HANG else step)

    with stopped_clock() as clock:
        async with (
            raw_instance(talk) as shop,
            proxying(shop, access_log=log, **given) as proxy,
            proxy.connection(GET) as (reader, writer),
        ):
            await read_answer(reader)
            yield proxy, reader, writer, seen, log
    log.calls.append(reported(proxy.registry, shop))


async def effects(pieces, steps, responses, **given):
    async with warm(steps, **given) as (proxy, reader, writer, seen, log):
        for piece in pieces:
            writer.write(piece)
            await asyncio.sleep(0.003)  # So that each piece is a read of its own.
        received = b""
        for _ in range(responses):
            head = await reader.readuntil(END_OF_HEAD)
            if length := re.search(rb"Content-Length: (\d+)", head):
                body = await reader.readexactly(int(length[1]))
            else:
                body = b"" if b" 204 " in head else await reader.readuntil(b"0\r\n\r\n")
            is_own = b"X-Registry-Proxy-Error" in head
            received += head[:12] if is_own else head + body
        if not responses:
            await until(lambda: len(seen) == 2)
            writer.transport.abort()
        await until(lambda: len(log.calls) == 1 + max(1, responses))
        metrics = {k: v for k, v in (await scrape(proxy)).items() if "total" in k}
    return received, seen, log.calls, metrics


CASES = {
    "GET": ([GET], [OK]),
    "POST": ([POST], [OK]),
    "500": ([GET], [OK.replace(b"200 OK", b"500 Oops")]),
    "204": ([GET], [b"HTTP/1.1 204 No Content\r\n\r\n"]),
    "hop-by-hop headers": (
        [with_lines(GET, b"Connection: keep-alive, x-a", b"X-A: 1", b"X-B:\xe4 ")],
        [with_lines(OK, b"Keep-Alive: timeout=5", b"X-Registry-Proxy-Error: fake")],
    ),
}
HANDED_OVER = {
    "body in two pieces": ([GET], [OK[:-1], OK[-1:]]),
    "headers in two pieces": ([POST], [OK[:20], OK[20:]]),
    "chunks": (
        [GET],
        [b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\nx\r\n0\r\n\r\n"],
    ),
    "redirect": ([GET], [with_lines(OK, b"Location: /new")]),
    "cookie": ([GET], [with_lines(OK, b"Set-Cookie: a=b; Path=/x")]),
    "early hints": ([GET], [b"HTTP/1.1 103 Early Hints\r\n\r\n", OK]),
    "last response": ([GET], [with_lines(OK, b"Connection: close"), CLOSE]),
    "stray bytes": ([GET], [OK + b"more"]),
    "no HTTP": ([POST], [b"hello\r\n\r\n"]),
    "reset of a GET": ([GET], [CLOSE]),
    "reset of a POST": ([POST], [CLOSE]),
    "timeout": ([POST], [DELAY, HANG], 1, {"timeout_s": 0.3}),
    "policy's timeout": ([POST], [DELAY, HANG], 1, {"policy": {"timeout_ms": 300}}),
    "retried status": ([GET], [OK.replace(b"200", b"503")], 1, {"policy": RETRY}),
    "caller hangs up": ([GET], [HANG], 0),
    "caller gives up": ([GET], [DELAY, HANG], 0),
    "pipelining": ([GET, POST], [OK], 2),
    "a request as a body": (
        [POST.replace(b"4\r\n\r\nbody", b"%d\r\n\r\n" % len(GET)), GET],
        [OK],
    ),
    "a request after half of one": ([b"GET /shop/ HTTP/1.1\r\nX: ", GET], [OK]),
}


@pytest.mark.parametrize("name", CASES | HANDED_OVER)
async def test_a_call_has_the_same_effects_on_both_paths(name):
    pieces, steps, *more = (CASES | HANDED_OVER)[name]
    responses, given = (*more, *(1, {})[len(more) :])
    relayed = mock.patch.object(
        HttpRelay, "call", autospec=True, side_effect=HttpRelay.call
    )

    with relayed as relay:
        short = await effects(pieces, steps, responses, **given)
    with mock.patch.object(ShortCalls, "begin", return_value=False):
        usual = await effects(pieces, steps, responses, **given)

    assert short == usual
    if name in CASES:  # Only the first call, which had no connection, needed a task.
        assert relay.call_count == 1
    *_, metrics = short
    assert metrics["given_up_calls_total"] == (name == "caller gives up")


async def test_a_stop_waits_for_a_short_call_and_makes_it_the_last():
    async with warm([*[b""] * 15, OK], grace_s=10) as (proxy, reader, writer, seen, _):
        writer.write(GET)
        await until(lambda: len(seen) == 2)
        proxy.stop.set()

        answer = await read_answer(reader)

    assert (answer.status, answer.headers[b"connection"]) == (200, b"close")


def mutated(message, rng):
    parts = (b"\r", b"\n", b"\r\n", b" ", b"\t", b":", b"0", b"\0", b"+", b"\n\n")
    lines = (b"\r\nContent-Length: 2", b"\r\nTransfer-Encoding: chunked")
    for _ in range(rng.randint(1, 3)):
        at = rng.randrange(len(message))
        rest = message[at + rng.randint(0, 1) :]
        message = message[:at] + rng.choice(parts + lines) + rest
    return message


def messages_in(parser, data):
    parser.receive_data(data)
    events = iter(parser.next_event, h11.NEED_DATA)
    ends = next(e for e in events if isinstance(e, h11.EndOfMessage))
    return ends, parser.trailing_data[0]


@pytest.mark.parametrize("seed", range(3))
async def test_another_parser_finds_the_same_end_of_each_plain_message(seed):
    rng, accepted = random.Random(seed), 0
    for _ in range(3_000):
        request = plain_request(data := mutated(with_lines(POST, b"X-A: b"), rng))
        if request and request.body_bytes == len(request.body):
            accepted += 1
            assert messages_in(h11.Connection(h11.SERVER), data)[1] == b"", data
        if response := plain_response(mutated(with_lines(OK, b"X-A: b"), rng)):
            accepted += 1
            head, _, body = response[1].partition(END_OF_HEAD)
            lengths = re.findall(rb"(?im)^content-length: *(\d+)", head)
            assert [int(one) for one in lengths] == [len(body)], response
            assert not re.search(rb"(?i)\ntransfer-encoding:|\n\r?\n", head), response

    assert accepted > 100
