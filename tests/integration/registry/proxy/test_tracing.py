"""`registry proxy --trace` and `--access-log -`, and the library's spans, as processes.

OpenTelemetry has global state, so no test sets it up in pytest's process.
"""

import asyncio
import json
import os
import sys
from contextlib import asynccontextmanager

import aiohttp
import pytest

from registry.proxy.tracing import FLUSH_S
from tests.integration.registry.proxy.bed import END_OF_HEAD, raw_instance, says
from tests.support.command_line import unused_url
from tests.support.fakes.scripted_registry import scripted_registry
from tests.support.otlp import spans_at
from tests.support.services.calling import publish, service
from tests.support.until import until

pytestmark = pytest.mark.slow
TRACE_ID, PARENT_ID = "4bf92f3577b34da6a3ce929d0e0e4736", "00f067aa0ba902b7"
TRACED = {
    "traceparent": f"00-{TRACE_ID}-{PARENT_ID}-01",
    "tracestate": "vendor=1",
    "baggage": "user=a%20b;kept",
}
INTERNAL, SERVER, CLIENT = 1, 2, 3
ERROR = 2
PROXY = ("-m", "registry", "proxy", "--listen", "0", "--no-cache")
APPLICATION = """
import sys, httpx
from registry.client import Registry
from registry.client.integrations.httpx import RegistryTransport

with Registry(sys.argv[1]) as registry:
    with registry.call("shop", zone="2"):
        assert "opentelemetry" not in sys.modules

    from opentelemetry import trace
    from opentelemetry.exporter.otlp.json.http.trace_exporter import OTLPSpanExporter
    from opentelemetry.sdk.trace import TracerProvider, export

    provider = TracerProvider()
    provider.add_span_processor(export.BatchSpanProcessor(OTLPSpanExporter()))
    trace.set_tracer_provider(provider)
    with registry.call("shop", zone="2"):  # Outside a trace.
        pass
    http = httpx.Client(transport=RegistryTransport(registry, zone="1"), timeout=60)
    with http, trace.get_tracer("app").start_as_current_span("order"):
        http.get("registry://shop/")
        with registry.call("shop", zone="2"):
            pass
"""
WITH_BROKEN_PROCESSOR = """
import sys
from opentelemetry import trace
from opentelemetry.sdk.trace import SpanProcessor, TracerProvider
from registry.client import Registry

def fail(span, **_):
    if span.name == "try shop":
        print("failing")
        raise RuntimeError

provider, processor = TracerProvider(), SpanProcessor()
setattr(processor, sys.argv[2], fail)
provider.add_span_processor(processor)
trace.set_tracer_provider(provider)
with Registry(sys.argv[1]) as registry:
    with trace.get_tracer("app").start_as_current_span("order"), registry.call("shop"):
        pass
"""


@asynccontextmanager
async def python(*words, collector_url, **settings):
    kept = {k: v for k, v in os.environ.items() if not k.startswith("OTEL_")}
    env = kept | {"OTEL_EXPORTER_OTLP_ENDPOINT": collector_url} | settings
    pipe = asyncio.subprocess.PIPE
    process = await asyncio.create_subprocess_exec(
        sys.executable, *words, env=env, stdout=pipe, stderr=pipe
    )
    try:
        yield process
    finally:
        if process.returncode is None:
            process.kill()
        await process.communicate()


async def started(process):
    """Return a proxy's URL, and the lines that it has logged before it listened."""
    before = []
    while "Proxy is listening" not in (
        line := (await process.stderr.readline()).decode()
    ):
        assert line, before
        before.append(line)
    return json.loads(line)["url"], before


@asynccontextmanager
async def running_proxy(collector, *instances, options=(), **settings):
    """Yield the process, and a session whose calls go to it."""
    async with scripted_registry() as registry:
        publish(registry, "shop", *instances)
        options = ("--url", registry.url, "--zone", "1", "--trace", *options)
        settings["collector_url"] = f"http://{collector.address}"
        async with python(*PROXY, *options, **settings) as process:
            url, _ = await started(process)
            async with aiohttp.ClientSession(url) as session:
                yield process, session


async def test_proxy_continues_the_trace_with_a_span_for_each_try():
    options = ("--caller", "checkout", "--access-log", "-")
    unsampled = {"traceparent": f"00-{'1' * 32}-{PARENT_ID}-00"}
    async with (
        service() as collector,
        raw_instance(says(b"")) as broken,
        service() as good,
        running_proxy(collector, broken, good, options=options) as (process, session),
    ):
        for headers in (TRACED, unsampled, {"traceparent": "wrong"}):
            async with session.get("/shop/cart?secret", headers=headers) as response:
                assert response.status == 200
        process.terminate()
        output, _ = await process.communicate()

    spans = list(spans_at(collector))
    first, second, (call, of_call) = [
        one for one in spans if one[0].trace_id.hex() == TRACE_ID
    ]
    assert (call.name, call.kind) == ("GET shop", SERVER)
    assert call.parent_span_id.hex() == PARENT_ID
    assert (of_call["service.name"], of_call["url.path"]) == (
        "checkout-proxy",
        "/shop/cart",
    )
    assert [
        (span.kind, span.parent_span_id, its["server.port"], its["registry.result"])
        for span, its in (first, second)
    ] == [
        (CLIENT, call.span_id, broken.port, "reset"),
        (CLIENT, call.span_id, good.port, "200"),
    ]
    assert [one[0].status.code == ERROR for one in (first, second)] == [True, False]
    assert not any(b"secret" in seen.body for seen in collector.seen)

    got, of_unsampled, of_new = (seen.headers for seen in good.seen)
    parent = f"00-{TRACE_ID}-{second[0].span_id.hex()}-01"
    assert {name: got.getall(name) for name in TRACED} == {
        name: [value] for name, value in (TRACED | {"traceparent": parent}).items()
    }
    assert of_unsampled["traceparent"].endswith("-00")
    new_id = of_new["traceparent"].split("-")[1]
    assert {span.trace_id.hex() for span, _ in spans} == {TRACE_ID, new_id}
    logged = [json.loads(line)["trace_id"] for line in output.splitlines()]
    assert logged == [TRACE_ID, "1" * 32, new_id]


async def traced(*requests, instances=(), **settings):
    """Send requests as bytes; return the spans, the requests at `shop` and the log."""
    async with (
        service() as collector,
        service() as shop,
        running_proxy(
            collector, *instances, shop, options=("--access-log", "-"), **settings
        ) as (process, session),
    ):
        for line, *headers in requests:
            reader, writer = await connection_to(session)
            head = [f"{line} HTTP/1.1", "Host: localhost:81", "Connection: close"]
            writer.write("\r\n".join([*head, *headers]).encode() + END_OF_HEAD)
            await reader.read()
            writer.close()
        process.terminate()
        output, _ = await process.communicate()
    logged = [json.loads(one) for one in output.splitlines()]
    return list(spans_at(collector)), shop, logged


def connection_to(session):
    return asyncio.open_connection(session._base_url.host, session._base_url.port)


async def test_spans_have_the_attributes_of_the_http_conventions():
    async with raw_instance(says(b"")) as broken:
        request = ("GET /shop/cart?a=hush&hush&hush==", "User-Agent: till/1")
        spans, shop, _ = await traced(request, instances=[broken])

    (_, first), (try_span, second), (_, call) = spans
    query = "a=REDACTED&REDACTED&REDACTED"
    assert (
        call.items()
        >= {
            "http.request.method": "GET",
            "url.scheme": "http",
            "url.path": "/shop/cart",
            "url.query": query,
            "server.address": "localhost",
            "server.port": 81,
            "client.address": "127.0.0.1",
            "network.peer.address": "127.0.0.1",
            "network.protocol.version": "1.1",
            "user_agent.original": "till/1",
        }.items()
    )
    assert (
        second.items()
        >= {
            "http.request.method": "GET",
            "url.full": f"http://{shop.address}/cart?{query}",
            "http.request.resend_count": 1,
        }.items()
    )
    assert "http.request.resend_count" not in first
    assert try_span.name == "try shop"


async def test_server_span_describes_the_request_to_a_front_server():
    spans, *_ = await traced(
        (
            "GET /shop/",
            'Forwarded: for="[2001:db8::1]:7";proto=https;host=a.test, for=b',
        ),
        (
            "GET /shop/",
            "X-Forwarded-For: 2001:db8::1, b",
            "X-Forwarded-Proto: https",
            "X-Forwarded-Host: a.test",
        ),
    )

    names = ("url.scheme", "server.address", "server.port", "client.address")
    assert [
        [its[name] for name in names] for span, its in spans if span.kind == SERVER
    ] == [["https", "a.test", 443, "2001:db8::1"]] * 2


@pytest.mark.parametrize(
    ("known", "expected"),
    [
        ("", ("HTTP shop", "_OTHER", "PURGE")),
        ("GET,PURGE", ("PURGE shop", "PURGE", None)),
    ],
)
async def test_unknown_method_is_other(known, expected):
    spans, *_ = await traced(
        ("PURGE /shop/",),
        OTEL_INSTRUMENTATION_HTTP_KNOWN_METHODS=known,
        OTEL_SEMCONV_STABILITY_OPT_IN="database,http",
    )

    assert [
        (span.name, its["http.request.method"], its.get("http.request.method_original"))
        for span, its in spans
    ] == [expected] * 2


async def test_own_refusal_is_an_error_only_from_500_on():
    spans, *_ = await traced(
        ("GET /shop/", "Origin: http://foreign.test"),
        ("GET /me:hush@shop/",),
        ("GET /nowhere/",),
    )

    refused, _, failed = [
        (its["http.response.status_code"], span.status.code, its.get("error.type"))
        for span, its in spans
    ]
    assert (refused, failed) == ((403, 0, None), (503, ERROR, "no_instance"))
    assert "hush" not in str([its for _, its in spans])


async def test_try_that_its_caller_cancels_is_no_error():
    asked = asyncio.Event()

    async def hang(reader, _writer):
        await reader.readuntil(END_OF_HEAD)
        asked.set()
        await reader.read()

    async with (
        service() as collector,
        raw_instance(hang) as shop,
        running_proxy(collector, shop, OTEL_BSP_SCHEDULE_DELAY="1") as (_, session),
    ):
        _, writer = await connection_to(session)
        writer.write(b"GET /shop/ HTTP/1.1\r\nHost: localhost" + END_OF_HEAD)
        await asked.wait()
        writer.close()
        await until(lambda: len(list(spans_at(collector))) == 2)

    assert [
        (span.kind, span.status.code, its.get("error.type"))
        for span, its in spans_at(collector)
    ] == [(CLIENT, 0, None), (SERVER, ERROR, "cancelled")]


async def test_trace_is_continued_only_from_one_valid_traceparent():
    ids = f"{TRACE_ID}-{PARENT_ID}"
    valid = {f"00-{ids}-03": "03", f"00-{ids}-fd": "01", f"cc-{ids}-00-more": "00"}
    invalid = [
        [],
        [f"00-{ids}-01"] * 2,
        [f"cc-{ids}-01-more"] * 2,
        [f"00-{ids}-01-more"],
        [f"cc-{ids}-01.more"],
        [f"ff-{ids}-01"],
        [f"00-{ids.upper()}-01"],
        [f"00-{TRACE_ID}-{'0' * 16}-01"],
        [f"00-{'0' * 32}-{PARENT_ID}-01"],
        [f"00-{ids}"],
    ]
    state = ("tracestate: a=1", "TraceState: b=2")
    _, shop, _ = await traced(
        *[
            ("GET /shop/", *state, *[f"TraceParent: {one}" for one in values])
            for values in [*([one] for one in valid), *invalid]
        ]
    )

    got = []
    for seen in shop.seen:
        (parent,) = seen.headers.getall("traceparent")
        version, trace_id, _, flags = parent.split("-")
        assert (version, trace_id != "0" * 32) == ("00", True)
        got.append(
            (trace_id == TRACE_ID and flags, seen.headers.getall("tracestate", []))
        )
    continued = [(flags, ["a=1,b=2"]) for flags in valid.values()]
    assert got == continued + [(False, [])] * len(invalid)


async def test_sdk_that_is_turned_off_changes_no_header():
    parent = f"cc-{TRACE_ID}-{PARENT_ID}-ff-more"
    spans, shop, logged = await traced(
        ("GET /shop/", f"traceparent: {parent}", "tracestate: a=1 , b=2"),
        ("GET /shop/", f"traceparent: ff-{TRACE_ID}-{PARENT_ID}-01"),
        OTEL_SDK_DISABLED="true",
    )

    got = shop.seen[0].headers
    assert (spans, got["traceparent"], got["tracestate"]) == ([], parent, "a=1 , b=2")
    assert [line["trace_id"] for line in logged] == [TRACE_ID, None]


async def test_collector_that_hangs_delays_neither_calls_nor_the_stop():
    """The SDK would wait for an hour, and so would this test."""
    exports = []

    async def hang(reader, _writer):
        exports.append(await reader.readline())
        await reader.read()

    settings = {"OTEL_BSP_SCHEDULE_DELAY": "1", "OTEL_EXPORTER_OTLP_TIMEOUT": "3600"}
    async with (
        raw_instance(hang) as collector,
        service() as shop,
        running_proxy(collector, shop, **settings) as (process, session),
    ):
        for _ in range(20):
            async with session.get("/shop/") as response:
                assert response.status == 200
            await until(lambda: bool(exports))
        process.terminate()

        # The SDK's own limit is 30 s.
        assert await asyncio.wait_for(process.wait(), FLUSH_S + 25) == 0


async def test_proxy_without_the_option_loads_nothing_of_opentelemetry():
    words = ("-X", "importtime", *PROXY, "--url", unused_url())
    async with python(*words, collector_url=unused_url()) as process:
        imports = b""
        while b"Proxy is listening" not in imports:
            imports += await process.stderr.readuntil(b"\n")

    assert b"registry.proxy.records" in imports
    assert b"opentelemetry" not in imports


@pytest.mark.parametrize(
    ("before", "settings", "advice"),
    [
        ("sys.modules['opentelemetry'] = None", {}, "[server,otel]"),
        ("", {"OTEL_EXPORTER_OTLP_PROTOCOL": "grpc"}, "the collector's HTTP port"),
        ("", {"OTEL_TRACES_EXPORTER": "zipkin"}, "zipkin"),
        ("", {"OTEL_BSP_MAX_QUEUE_SIZE": "1"}, "max_queue_size"),
        ("", {"OTEL_SPAN_EVENT_COUNT_LIMIT": "x"}, "OTEL_SPAN_EVENT_COUNT_LIMIT"),
    ],
)
async def test_proxy_that_cannot_trace_warns_and_serves(before, settings, advice):
    code = f"import sys\n{before}\nfrom registry.cli import main\nmain()"
    async with scripted_registry() as registry, service() as shop:
        publish(registry, "shop", shop)
        words = ("-c", code, *PROXY[2:], "--url", registry.url, "--trace")
        async with python(*words, collector_url=unused_url(), **settings) as process:
            url, (warning,) = await started(process)
            async with aiohttp.request("GET", f"{url}/shop/", headers=TRACED) as answer:
                assert answer.status == 200

    assert "Tracing is off" in warning
    assert advice in warning
    assert {name: shop.seen[0].headers[name] for name in TRACED} == TRACED


async def test_missing_propagator_leaves_the_others_working():
    settings = {"OTEL_PROPAGATORS": "tracecontext,baggage,b3"}
    async with (
        service() as collector,
        service() as shop,
        running_proxy(collector, shop, **settings) as (_, session),
        session.get("/shop/", headers=TRACED | {"b3": "1"}),
    ):
        got = shop.seen[0].headers

    _, trace_id, parent_id, _ = got["traceparent"].split("-")
    assert (trace_id, got["b3"]) == (TRACE_ID, "1")
    assert parent_id != PARENT_ID


@pytest.mark.parametrize("hook", ["on_start", "on_end"])
async def test_span_processor_that_fails_does_not_fail_a_call(hook):
    async with scripted_registry() as registry, service() as shop:
        publish(registry, "shop", shop)
        words = ("-c", WITH_BROKEN_PROCESSOR, registry.url, hook)
        async with python(*words, collector_url=unused_url()) as app:
            output, errors = await app.communicate()

    assert (app.returncode, output) == (0, b"failing\n"), errors


async def test_librarys_tries_are_children_of_the_applications_span():
    async with (
        scripted_registry() as registry,
        service() as collector,
        raw_instance(says(b"")) as broken,
        service() as good,
    ):
        publish(registry, "shop", broken, good)
        url = f"http://{collector.address}"
        async with python("-c", APPLICATION, registry.url, collector_url=url) as app:
            _, errors = await app.communicate()

    assert app.returncode == 0, errors
    *tries, (order, _) = spans_at(collector)
    assert [(its["server.port"], its["registry.result"]) for _, its in tries] == [
        (broken.port, "reset"),
        (good.port, "200"),
        (good.port, "success"),
    ]
    assert {(span.name, span.kind, span.parent_span_id) for span, _ in tries} == {
        ("try shop", INTERNAL, order.span_id)
    }
