"""The lines of `--access-log`."""

import asyncio
import io
import json
import os
import socket
from contextlib import asynccontextmanager, closing
from datetime import datetime
from functools import partial

import pytest
from aiohttp import web

from bench.launchers.ports import LOOPBACK, ReservedPorts
from registry.client.calling.names import url_name
from registry.proxy.access_log import MAX_WORD_CHARS, AccessLog
from registry.proxy.records import MAX_PATH_CHARS
from registry.telemetry.log_writer import LineWriter
from tests.integration.registry.proxy.bed import (
    END_OF_HEAD,
    mute,
    proxying,
    raw_instance,
    says,
    scrape,
)
from tests.support.pages import TOP
from tests.support.services.calling import Service, service
from tests.support.until import until

pytestmark = pytest.mark.slow
TRACE_ID = "0123456789" * 3 + "01"
TRACEPARENT = f"00-{TRACE_ID}-00f067aa0ba902b7-01"
HALF_A_RESPONSE = b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nhalf"


@pytest.fixture
def file(tmp_path):
    return tmp_path / "calls.jsonl"


@asynccontextmanager
async def logging_to(file, *instances, **given):
    with closing(AccessLog(str(file), "checkout")) as log:
        async with proxying(*instances, access_log=log, **given) as proxy:
            yield proxy


async def lines_in(file, count):
    await until(lambda: file.exists() and file.read_bytes().count(b"\n") >= count)
    return [json.loads(line) for line in file.read_text().splitlines()]


def tries_of(line):
    return [(one["instance"], one["result"]) for one in line["tries"]]


async def test_line_has_each_try_and_no_secret(file):
    headers = {
        "Authorization": "secret",
        "X-Request-Id": "123",
        "traceparent": TRACEPARENT,
    }
    async with (
        raw_instance(says(b"")) as broken,
        service(lambda _: web.Response(status=201)) as good,
        logging_to(file, broken, good, zone="1") as proxy,
    ):
        await proxy.ask("GET /shop/cart?user=secret", headers)
        (line,) = await lines_in(file, 1)

    page = (TOP / "docs/reference/proxy.md").read_text()
    assert [name for name in line if f"`{name}`" not in page] == []
    assert tries_of(line) == [(broken.address, "reset"), (good.address, "201")]
    assert datetime.fromisoformat(line.pop("timestamp")).tzinfo
    of_last_try_ms = line.pop("tries")[1]["response_ms"]
    assert 0 < of_last_try_ms <= line.pop("response_ms") <= line.pop("duration_ms")
    assert line == {
        "caller": "checkout",
        "service": "shop",
        "protocol": "http",
        "method": "GET",
        "path": "/cart",
        "status": 201,
        "error": None,
        "instance": good.address,
        "try_count": 2,
        "request_id": "123",
        "trace_id": TRACE_ID,
    }
    assert good.seen[0].headers["traceparent"] == TRACEPARENT


async def test_calls_without_a_try_have_lines_but_probes_have_none(file):
    async with logging_to(file, offered=["shop"]) as proxy:
        for asked in (
            "GET /-/ready",
            "GET /-/wrong",
            "GET /shop/a",
            "GET /vault/b",
            "GET /?secret",
            "GET /me:secret@west/c",
            "GET /two words?secret",
        ):
            await proxy.ask(asked)
        lines = await lines_in(file, 5)

    assert [(x["service"], x["path"], x["status"], x["error"]) for x in lines] == [
        ("shop", "/a", 503, "no_instance"),
        ("vault", "/b", 403, "not_offered"),
        (None, "/", 400, "invalid_name"),
        (None, "/c", 403, "not_offered"),
        (None, None, 400, "bad_request"),
    ]
    assert "secret" not in file.read_text()


@pytest.mark.parametrize(
    ("asked", "headers"),
    [
        ("GET http://me:secret@shop/", {}),
        ("GET http://me:secret!@shop:80/", {}),
        ("GET /", {"Host": "me:secret@shop"}),
    ],
)
async def test_a_login_in_the_host_is_in_no_log_or_metric(file, asked, headers):
    async with logging_to(file, by_host=True) as proxy:
        await proxy.ask(asked, headers)
        (line,) = await lines_in(file, 1)
        own = [await proxy.ask(f"GET /-/{page}") for page in ("metrics", "ready")]

    assert [answer.status for answer in own] == [200, 200]
    assert "secret" not in f"{own} {line}"


async def test_hidden_characters_are_written_as_escapes(file):
    async with logging_to(file) as proxy:
        await proxy.ask("GET /%E2%80%AEa%C2%9B%7F/")
        (line,) = await lines_in(file, 1)

    assert line["service"] == "\u202ea\x9b\x7f"
    assert file.read_text().strip().isprintable()


async def test_refused_connection_has_a_line(file):
    async with (
        logging_to(file, max_connections=1) as proxy,
        proxy.connection(proxy.head("GET /-/ready")) as (reader, _),
    ):
        await reader.readuntil(END_OF_HEAD)
        async with proxy.connection():
            (line,) = await lines_in(file, 1)

    assert (line["status"], line["error"]) == (503, "too_many_connections")


async def test_long_and_undecodable_text_stays_one_short_line(file):
    async with service() as shop, logging_to(file, shop) as proxy:
        headers = {"X-Request-Id": '\xff"' * 2_000, "traceparent": "secret"}
        await proxy.ask(f"GET /shop/{'a' * 5_000}", headers)
        (line,) = await lines_in(file, 1)

    assert line["path"].startswith("/aaa")
    assert len(line["path"]) < MAX_PATH_CHARS + 30
    assert line["request_id"].count('"') == MAX_WORD_CHARS // 2
    assert line["trace_id"] is None


@pytest.mark.parametrize(
    ("talk", "timeout_s", "expected"),
    [
        (mute, 0.05, (504, "timeout", "timeout")),
        (says(HALF_A_RESPONSE), 60, (200, "reset", "reset")),
    ],
)
async def test_failure_of_an_instance_is_named(file, talk, timeout_s, expected):
    async with (
        raw_instance(talk) as shop,
        logging_to(file, shop, timeout_s=timeout_s) as proxy,
        proxy.connection(proxy.head("POST /shop/")),
    ):
        (line,) = await lines_in(file, 1)

    assert (line["status"], line["error"], line["tries"][0]["result"]) == expected


async def test_caller_that_gives_up_has_a_line_without_a_status(file):
    called = asyncio.Event()

    async def hang(reader, _writer):
        await reader.readuntil(END_OF_HEAD)
        called.set()
        await reader.read()

    async with raw_instance(hang) as shop, logging_to(file, shop) as proxy:
        async with proxy.connection(proxy.head("GET /shop/")):
            await called.wait()
        (line,) = await lines_in(file, 1)
        assert (await scrape(proxy))["service_calls_total shop none"] == 1

    assert (line["status"], line["error"]) == (None, "cancelled")
    assert tries_of(line) == [(shop.address, "cancelled")]


async def test_websocket_is_counted_at_its_start_and_logged_at_its_end(file):
    upgrade = {"Connection": "Upgrade", "Upgrade": "websocket"}

    async def accept(reader, writer):
        await reader.readuntil(END_OF_HEAD)
        writer.write(
            b"HTTP/1.1 101 OK\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n"
        )
        await reader.read()

    async with raw_instance(accept) as shop, logging_to(file, shop) as proxy:
        async with proxy.connection(proxy.head("GET /shop/", upgrade)) as (reader, _):
            await reader.readuntil(END_OF_HEAD)
            assert (await scrape(proxy))["service_calls_total shop 1xx"] == 1
            assert not file.read_text()
        (line,) = await lines_in(file, 1)

    assert (line["status"], line["error"]) == (101, None)


async def test_tcp_connection_is_one_call(file):
    listener = socket.create_server((LOOPBACK, 0))
    address, ports = listener.getsockname(), {listener: url_name("shop")}
    with closing(ReservedPorts()) as reserved:
        dead = Service(port=reserved.take())
        async with (
            raw_instance(mute) as shop,
            logging_to(file, dead, shop, tcp_ports=ports, zone="1") as proxy,
        ):
            reader, writer = await asyncio.open_connection(*address)
            with closing(writer):
                writer.write_eof()
                await reader.read()
            (line,) = await lines_in(file, 1)
            assert (await scrape(proxy))["service_calls_total shop connected"] == 1

    assert (line["protocol"], line["status"], line["error"]) == ("tcp", None, None)
    assert tries_of(line) == [
        (dead.address, "connect_error"),
        (shop.address, "success"),
    ]


async def test_renamed_file_is_replaced_without_a_signal(file):
    async with service() as shop, logging_to(file, shop) as proxy:
        await proxy.ask("GET /shop/old")
        await lines_in(file, 1)
        rotated = file.rename(file.with_suffix(".1"))
        await proxy.ask("GET /shop/new")

        assert [line["path"] for line in await lines_in(file, 1)] == ["/new"]
        assert [line["path"] for line in await lines_in(rotated, 1)] == ["/old"]


async def test_pipe_that_nobody_reads_delays_no_call(file, monkeypatch):
    small = partial(LineWriter, max_lines=5)
    monkeypatch.setattr("registry.proxy.access_log.LineWriter", small)
    os.mkfifo(file)
    with io.FileIO(os.open(file, os.O_RDONLY | os.O_NONBLOCK)) as pipe:
        async with service() as shop, logging_to(file, shop) as proxy:
            for _ in range(200):
                assert (await proxy.ask(f"GET /shop/{'a' * 1_000}")).status == 200

            assert (await scrape(proxy))["access_log_dropped_lines_total"] > 0
            await until(lambda: b'"dropped_lines"' in (pipe.read(1 << 16) or b""))
