"""Each kind of caller, with an instance that hangs at each place of a call."""

import asyncio
import socket
import time
from collections import Counter
from contextlib import AsyncExitStack, asynccontextmanager, closing, contextmanager
from functools import partial
from types import SimpleNamespace

import aiohttp
import httpx
import pytest
import requests

from bench.launchers.deadlines import MissedDeadline, expect_within
from bench.launchers.ports import LOOPBACK
from registry.client import AsyncRegistry, Registry, Unavailable
from registry.client.integrations.aiohttp import ServiceSession
from registry.client.integrations.httpx import AsyncRegistryTransport, RegistryTransport
from registry.client.integrations.requests import ServiceSession as RequestsSession
from registry.client.picking import call_state
from registry.client.picking.avoidance import HANGS_S
from registry.http.connections.sockets import reset_at_close
from tests.integration.registry.proxy.bed import (
    END_OF_HEAD,
    OK,
    proxying,
    raw_instance,
    says,
)
from tests.support.fakes.scripted_registry import scripted_registry
from tests.support.services.calling import CALLERS, NO_AUTHORITIES, Service, publish
from tests.support.until import until

pytestmark = pytest.mark.slow
ASYNC = ("proxy", "aiohttp", "httpx")
each_caller = pytest.mark.parametrize("kind", [*ASYNC, "blocking-httpx", "requests"])
each_async_caller = pytest.mark.parametrize("kind", ASYNC)

CHUNKED = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n"
LAST_CHUNK = b"0\r\n\r\n"
# What an instance sends before it hangs.
BEFORE_BODY = {
    "accept": b"",
    "tls": b"",
    "upload": b"",
    "headers": b"",
    "half": OK[:20],
}
PLACES = BEFORE_BODY | {"sized": OK[:-1], "chunked": CHUNKED}
# More than the buffers of a connection hold.
LARGE = bytes(12 * 2**20)
SICK, GOOD = "1", "2"
ROUTES = [{"match": {"header.To": v}, "subset": {"version": v}} for v in (SICK, GOOD)]
BREAKER = {"consecutive_errors": 2, "open_ms": 60_000}
TIMEOUTS = {
    "proxy": httpx.HTTPStatusError,
    "aiohttp": aiohttp.ServerTimeoutError,
    "httpx": httpx.TimeoutException,
    "blocking-httpx": httpx.TimeoutException,
    "requests": requests.Timeout,
}
ERRORS = (OSError, httpx.HTTPError, aiohttp.ClientError)


async def works(reader, writer):
    while await reader.readuntil(END_OF_HEAD):
        writer.write(CHUNKED + LAST_CHUNK)


def hangs_after(sent):
    async def talk(reader, writer):
        try:
            await reader.read(1)
            writer.write(sent)
            await asyncio.Event().wait()
        finally:
            writer.transport.abort()

    return raw_instance(talk)


@asynccontextmanager
async def hanging_at(place):
    if place == "accept":
        with (
            socket.create_server((LOOPBACK, 0), backlog=0) as full,
            socket.create_connection(full.getsockname()),
        ):
            yield Service(port=full.getsockname()[1])
        return
    async with hangs_after(PLACES[place]) as sick:
        if place == "tls":
            sick.listed = partial(sick.listed, metadata={"scheme": "https"})
        yield sick


async def open_caller(kind, proxy, stack):
    """Return ``send(**request)``, and the client's ``Calls``."""
    url, enter = "registry://shop/", stack.enter_async_context
    if kind == "aiohttp":
        services = await enter(ServiceSession(proxy.client))

        async def send(method, headers, body, _limit_s):
            async with services.request(method, url, headers=headers, data=body) as got:
                return await got.read()

    elif kind in ASYNC:
        transport = httpx.AsyncHTTPTransport(verify=NO_AUTHORITIES)
        if kind == "proxy":
            url = f"http://{proxy.host}/shop/"
        else:
            transport = AsyncRegistryTransport(proxy.client, transport)
        client = await enter(httpx.AsyncClient(transport=transport, timeout=60))

        async def trace(event, info):
            # httpcore leaves the socket of a cancelled TLS handshake open.
            if event == "connection.connect_tcp.complete":
                stack.push_async_callback(info["return_value"].aclose)

        async def send(method, headers, body, _limit_s):
            more = {"content": body, "extensions": {"trace": trace}}
            got = await client.request(method, url, headers=headers, **more)
            return got.raise_for_status().content

    else:
        registry = Registry(proxy.registry.url)
        stack.push_async_callback(asyncio.to_thread, registry.close)
        if kind == "requests":
            client, name = RequestsSession(registry), "data"
        else:
            inner = httpx.HTTPTransport(verify=NO_AUTHORITIES)
            transport = RegistryTransport(registry, inner)
            client, name = httpx.Client(transport=transport), "content"
        stack.enter_context(closing(client))

        async def send(method, headers, body, limit_s):
            more = {"headers": headers, name: body, "timeout": limit_s}
            return (
                await asyncio.to_thread(client.request, method, url, **more)
            ).content

        return send, registry._running()[0].calls
    return send, proxy.client.calls


@asynccontextmanager
async def calling(kind, instance, **policy):
    """Afterwards, ``reported`` has the sums of the calls to ``instance``."""
    policy = {"routes": ROUTES, "breaker": BREAKER} | policy
    async with (
        instance as sick,
        raw_instance(works) as good,
        proxying(sick, good, policy=policy, instance_tls=NO_AUTHORITIES) as proxy,
        AsyncExitStack() as stack,
    ):
        send, made = await open_caller(kind, proxy, stack)

        async def call(to="", body=None, limit_s=30):
            async with asyncio.timeout(limit_s if kind in ASYNC else None):
                return await send("POST" if body else "GET", {"To": to}, body, limit_s)

        bed = SimpleNamespace(call=call, calls=made, proxy=proxy, reported=Counter())
        yield bed
    counts = ("ok", "error", "timeout", "connect_error", "given_up", "hung", "overdue")
    for body in filter(None, proxy.registry.bodies):
        for one in body.get("reports", ()):
            if one["instance"] == sick.address:
                bed.reported += {name: one.get(name, 0) for name in counts}


def running(bed):
    return list(bed.calls._running)


def avoided(bed):
    return bed.calls.known("shop").count_avoided()


async def give_up(task):
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)


def slow_upload(kind, pause_s):
    def parts():
        yield b"first"
        time.sleep(pause_s)
        yield b"last"

    async def async_parts():
        yield b"first"
        await asyncio.sleep(pause_s)
        yield b"last"

    return async_parts() if kind in ASYNC else parts()


@each_caller
@pytest.mark.parametrize("place", PLACES)
@pytest.mark.filterwarnings("ignore:Sending a large body")
async def test_instance_is_avoided_wherever_it_hangs(kind, place):
    async with calling(kind, hanging_at(place)) as bed:
        # On a busy machine, only a longer wait stands out from the successes.
        for limit_s in (0.1, 0.1, 0.3, 0.3, 1, 1, 3, 3):
            await bed.call(GOOD)
            with pytest.raises(ERRORS):
                await bed.call(SICK, LARGE if place == "upload" else None, limit_s)
            await bed.call(GOOD)
            if avoided(bed):
                break
        assert avoided(bed) == 1
        assert [await bed.call() for _ in range(3)] == [b"ok"] * 3
        if kind == "proxy":
            metrics = (await bed.proxy.ask("GET /-/metrics")).body
            assert b"registry_proxy_avoided_instances 1" in metrics

    assert bed.reported.keys() - {"given_up"}
    assert bed.reported["hung"] == bed.calls.abandoned["hung"]
    assert "ok" not in bed.reported


@pytest.mark.parametrize("kind", ["aiohttp", "httpx"])
async def test_call_that_waits_for_the_callers_own_pool_is_not_overdue(kind):
    arrived = []

    async def talk(reader, _writer):
        arrived.append(await reader.read(1))
        await reader.read()

    async with calling("aiohttp", raw_instance(talk)) as bed, AsyncExitStack() as stack:
        if kind == "httpx":
            limits = httpx.Limits(max_connections=1)
            inner = httpx.AsyncHTTPTransport(verify=NO_AUTHORITIES, limits=limits)
            transport = AsyncRegistryTransport(bed.proxy.client, inner)
            client = httpx.AsyncClient(transport=transport, timeout=None)
        else:
            inner = aiohttp.ClientSession(connector=aiohttp.TCPConnector(limit=1))
            client = ServiceSession(
                bed.proxy.client, await stack.enter_async_context(inner)
            )
        await stack.enter_async_context(client)

        async def call():
            send = client.stream if kind == "httpx" else client.request
            async with send("GET", "registry://shop/", headers={"To": SICK}):
                pass

        tasks = [asyncio.create_task(call()) for _ in range(4)]
        await until(lambda: len(running(bed)) == 4 and arrived)
        for one in running(bed):
            one.began_s, one.sent_s = one.began_s - 60, one.sent_s - 60
        found = [one.view.hangs(one, 10) for one in running(bed)]
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)

    assert found.count(True) == 1


@each_caller
async def test_hanging_body_counts_although_its_caller_still_waits(kind):
    goes_on = asyncio.Event()

    async def talk(reader, writer):
        await says(OK[:-2])(reader, writer)
        await goes_on.wait()
        writer.write(OK[-2:])

    async with calling(kind, raw_instance(talk)) as bed:
        task = asyncio.create_task(bed.call(SICK))
        await until(lambda: any(call.reading_s for call in running(bed)))
        (call,) = running(bed)
        assert call.path == "/"
        await bed.call(GOOD)
        call.reading_s, call.sent_s = call.reading_s - HANGS_S, 0.0
        bed.calls._report_s = 0
        await until(lambda: call.is_overdue)
        goes_on.set()
        await task

    assert bed.reported == {"hung": 1, "ok": 1}
    assert bed.calls.abandoned == {"hung": 1, "given_up": 0}


@pytest.mark.parametrize("place", ["accept", "upload"])
async def test_proxy_notices_a_hang_up_while_it_does_not_read_the_upload(place):
    async with calling("proxy", hanging_at(place)) as bed:
        head = {"To": SICK, "Content-Length": len(LARGE)}
        first = bed.proxy.head("PUT /shop/", head) + LARGE
        async with bed.proxy.connection(first) as (_, writer):
            await until(
                lambda: any(c.waited_s(time.monotonic()) > 0.3 for c in running(bed))
            )
            reset_at_close(writer.transport)
        await until(lambda: not running(bed))

    assert bed.reported["given_up"] + bed.reported["hung"] == 1


@each_async_caller
async def test_stalled_upload_does_not_count(kind):
    async with calling(kind, hanging_at("headers")) as bed:
        await bed.call(GOOD)
        task = asyncio.create_task(bed.call(SICK, slow_upload(kind, 60)))
        await until(lambda: any(call.waits_for_caller for call in running(bed)))
        await asyncio.sleep(0.15)
        await give_up(task)

    assert bed.reported == {}


@each_caller
async def test_instance_may_close_a_stalled_upload(kind, monkeypatch):
    monkeypatch.setattr(call_state, "LONG_PAUSE_S", 0.05)

    async def talk(reader, _):
        await reader.readuntil(b"first")
        await asyncio.sleep(0.1)

    async with calling(kind, raw_instance(talk)) as bed:
        with pytest.raises(ERRORS):
            await bed.call(SICK, slow_upload(kind, 0.2))

    assert bed.reported == {}


@each_caller
@pytest.mark.parametrize(("long_s", "counted"), [(0, "ok"), (60, "error")])
async def test_instance_may_cut_off_only_a_slow_reader(
    kind, long_s, counted, monkeypatch
):
    monkeypatch.setattr(call_state, "LONG_PAUSE_S", long_s)

    async def talk(reader, writer):
        await says(OK[:-1])(reader, writer)
        await until(lambda: any(call.reading_s for call in running(bed)))

    async with calling(kind, raw_instance(talk)) as bed:
        with pytest.raises(ERRORS):
            await bed.call(SICK)

    assert bed.reported == {counted: 1}


async def test_proxy_does_not_blame_an_instance_for_a_caller_that_does_not_read():
    answer = OK[:-2].replace(b": 2", b": %d" % len(LARGE)) + LARGE
    async with calling("proxy", hangs_after(answer)) as bed:
        await bed.call(GOOD)
        async with bed.proxy.connection(bed.proxy.head("GET /shop/", {"To": SICK})):
            await until(lambda: any(c.status and not c.reading_s for c in running(bed)))
            await asyncio.sleep(0.15)
        await until(lambda: not running(bed))

    assert bed.reported == {"ok": 1}


@each_async_caller
@pytest.mark.parametrize(
    ("content_type", "is_declared"),
    [(b"text/event-stream", True), (b"application/x-ndjson", True), (b"any", False)],
)
async def test_closed_quiet_stream_is_a_success(kind, content_type, is_declared):
    stream = CHUNKED.replace(b"OK\r\n", b"OK\r\nContent-Type: %b\r\n" % content_type)
    async with calling(kind, hangs_after(stream)) as bed:
        await bed.call(GOOD)
        view = bed.calls.known("shop")
        await until(lambda: not view.is_busy)
        task = asyncio.create_task(bed.call(SICK))
        await until(lambda: view.is_busy and all(c.reading_s for c in running(bed)))
        if is_declared:
            await bed.call(GOOD)
        await asyncio.sleep(0.15)
        await give_up(task)

    assert bed.reported == {"ok": 1}


@each_caller
@pytest.mark.parametrize("place", BEFORE_BODY)
@pytest.mark.filterwarnings("ignore:Sending a large body")
@pytest.mark.realtime
async def test_policy_ends_the_wait_for_headers(kind, place):
    async with calling(kind, hanging_at(place), timeout_ms=150) as bed:
        began_s = time.monotonic()
        with pytest.raises(TIMEOUTS[kind]) as raised:
            await bed.call(SICK, LARGE if place == "upload" else None)
        expect_within(2.5, time.monotonic() - began_s, "the timeout")

    if place in ("accept", "tls"):
        assert bed.reported == {"connect_error": 1}
        return
    with in_time():
        if "connect_error" in bed.reported:
            raise TimeoutError
    assert bed.reported == {"timeout": 1}
    if kind == "proxy":
        response = raised.value.response
        assert (response.status_code, "timeout_ms" in response.text) == (504, True)


@contextmanager
def in_time():
    """On a busy machine, even a working instance may exceed a short timeout."""
    try:
        yield
    except (TimeoutError, *TIMEOUTS.values()) as error:
        raise MissedDeadline(repr(error)) from error


@each_caller
@pytest.mark.realtime
async def test_policy_ends_neither_a_slow_upload_nor_a_slow_body(kind):
    async def talk(reader, writer):
        await reader.readuntil(b"last\r\n" + LAST_CHUNK)
        writer.write(OK[:-1].replace(b"OK\r\n", b"OK\r\nConnection: close\r\n"))
        await asyncio.sleep(0.3)
        writer.write(OK[-1:])

    async with calling(kind, raw_instance(talk), timeout_ms=200) as bed:
        with in_time():
            assert await bed.call(SICK, slow_upload(kind, 0.3)) == b"ok"


@each_caller
@pytest.mark.realtime
@pytest.mark.before_release
@pytest.mark.filterwarnings("ignore:Sending a large body")
async def test_policy_lets_an_instance_read_a_large_upload_slowly(kind):
    async def talk(reader, writer):
        await reader.readuntil(END_OF_HEAD)
        for _ in range(60):
            await reader.readexactly(len(LARGE) // 12)
            await asyncio.sleep(0.03)
        writer.write(OK)

    async with calling(kind, raw_instance(talk), timeout_ms=1_000) as bed:
        with in_time():
            assert await bed.call(SICK, LARGE * 5) == b"ok"


@each_caller
@pytest.mark.realtime
async def test_timeout_is_retried_if_the_policy_says_so(kind):
    policy = {"timeout_ms": 200, "retry": {"on": ["timeout"]}}
    async with calling(kind, hanging_at("headers"), **policy) as bed:
        with in_time():
            assert [await bed.call(), await bed.call()] == [b"ok"] * 2

    assert bed.reported == {"timeout": 1}


@pytest.mark.parametrize("kind", CALLERS)
async def test_shorter_timeout_of_the_caller_wins(kind):
    async with hanging_at("headers") as sick, scripted_registry() as registry:
        publish(registry, "shop", sick, timeout_ms=600_000)
        async with CALLERS[kind](registry.url, None) as call:
            with pytest.raises((TimeoutError, TIMEOUTS[kind], Unavailable)):
                await call("GET", "registry://shop/", read_s=0.2)


async def test_block_is_told_the_timeout():
    async with scripted_registry() as registry, AsyncRegistry(registry.url) as client:
        publish(registry, "shop", Service(port=1), timeout_ms=1_500)
        async with client.made("shop") as call:
            assert (call.instance.port, call.timeout_s) == (1, 1.5)


@each_caller
async def test_callers_follow_slow_ms_and_adaptive(kind):
    async def talk(reader, writer):
        await asyncio.sleep(0.02)
        await works(reader, writer)

    policy = {"breaker": {"slow_ms": 1}, "balancing": {"policy": "adaptive"}}
    async with calling(kind, raw_instance(talk), **policy) as bed:
        await bed.call(SICK)
        assert bed.calls.known("shop")._router._pools.is_adaptive

    assert "'slow': 1" in str(bed.proxy.registry.bodies)
