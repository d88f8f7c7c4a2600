"""Probes stay within their bounds of handshakes, files, memory and local ports."""

import asyncio
import errno
import gc
import ssl
import subprocess
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any

import pytest

from bench.launchers.certificates import Authority
from bench.launchers.ports import refusing_port
from registry.health.probes import causes, connection
from registry.health.probes.kept_connections import MAX_USES, KeptConnections
from registry.health.probes.resolver import Resolver
from registry.model import NamedCheck
from registry.ports import ProbeTarget
from tests.integration.registry.health.probes import servers
from tests.integration.registry.health.probes.servers import OK, Reader, Serving, Writer


@asynccontextmanager
async def serving_tls(authority: Authority) -> AsyncIterator[Serving]:
    async def answer(reader: Reader, writer: Writer) -> None:
        while True:
            await reader.readuntil(b"\r\n\r\n")
            writer.write(OK)

    files = authority.issue("server", dns=("shop",))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(files.cert_file, files.key_file)
    async with servers.serving(answer, ssl=context) as running:
        yield running


async def hang(reader: Reader, writer: Writer) -> None:
    await reader.read()


def https(port: int, timeout_s: float = 5.0, **options: Any) -> ProbeTarget:
    check = NamedCheck(id="web", **{"skips_verification": True, **options})
    return servers.target(port, path="https://shop/", check=check, timeout_s=timeout_s)


async def test_connection_serves_only_checks_that_verify_alike(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    async with (
        serving_tls(authority) as web,
        servers.prober(ca_file=authority.ca_file) as prober,
    ):
        targets = [
            https(web.port, server_name=name, skips_verification=skips)
            for name, skips in (("other", True), ("shop", False), ("other", False))
        ]
        passed = [(await prober.probe(one)).passed for one in targets * 2]

        assert passed == [True, True, False] * 2
        assert web.connections == 2


async def test_handshakes_are_spread_over_the_rounds(tmp_path: Path) -> None:
    async with serving_tls(Authority(tmp_path)) as web, servers.prober() as prober:
        for later_rounds in range(2 * MAX_USES):
            for number in range(MAX_USES):
                await prober.probe(https(web.port, server_name=f"shop{number}"))

            assert web.connections == MAX_USES + later_rounds


async def test_tls_takes_the_place_of_a_plain_connection_within_its_limit(
    tmp_path: Path,
) -> None:
    async with (
        serving_tls(Authority(tmp_path)) as web,
        servers.answering(OK) as plain,
        servers.prober(max_kept=1) as prober,
    ):
        for target in [servers.target(plain.port), https(web.port)] * 2:
            await prober.probe(target)
        assert (plain.connections, web.connections) == (2, 1)

        prober.kept.limit_tls(0)
        for target in [servers.target(plain.port), https(web.port)] * 2:
            await prober.probe(target)
        assert (plain.connections, web.connections) == (3, 3)


async def test_idle_connection_closes_and_frees_its_place() -> None:
    kept = KeptConnections(max_kept=1, idle_s=0.01)
    async with servers.serving(hang) as web:
        peer = ("127.0.0.1", web.port, None, "")
        for _ in range(2):
            made = await connection.connect("127.0.0.1", web.port)
            assert kept.admit(made, peer)
            kept.give_back(made)

            assert await made.read() == b""
            assert kept.take(peer) is None


async def test_too_many_handshakes_count_only_against_peers_that_hang(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(connection, "MAX_HANDSHAKES", 1)
    async with (
        serving_tls(Authority(tmp_path)) as web,
        servers.serving(hang) as silent,
        servers.prober() as prober,
    ):
        targets = (https(silent.port, 0.1), https(web.port), https(web.port))
        hung, *living = await asyncio.gather(*map(prober.probe, targets))

    assert hung.cause == "timed out after 0.1 s"
    assert all(one.passed or one.is_inconclusive for one in living)
    assert causes.NO_MEMORY in [one.cause for one in living]


@pytest.mark.parametrize("kind", ["http", "tcp"])
async def test_lack_of_local_ports_is_inconclusive(
    kind: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def fail(*_: object) -> None:
        raise OSError(errno.EADDRNOTAVAIL, "x")

    async with servers.serving(hang) as web, servers.prober() as prober:
        monkeypatch.setattr(asyncio.get_running_loop(), "create_connection", fail)
        result = await prober.probe(servers.target(web.port, kind))

    assert (result.cause, result.is_inconclusive) == (causes.NO_PORT, True)


async def test_next_address_is_tried_while_the_first_is_silent(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    connect = connection.connect

    async def unless_silent(address: str, port: int) -> connection.Connection:
        if address == "silent":
            await asyncio.Event().wait()
        return await connect(address, port)

    monkeypatch.setattr(connection, "connect", unless_silent)
    async with servers.answering(OK) as web:
        made = await connection.connect_to_any(["silent", "127.0.0.1"], web.port)
        made.write(b"GET / HTTP/1.1\r\n\r\n")

        assert await made.read() == OK
        made.close()


async def test_probes_leave_nothing_to_the_garbage_collector() -> None:
    def count() -> int:
        names = ("connection", "http_answer", "http")
        modules = [f"registry.health.probes.{name}" for name in names]
        return sum(type(one).__module__ in modules for one in gc.get_objects(0))

    async with (
        servers.answering(OK, b"no HTTP") as web,
        servers.serving(hang) as silent,
        servers.prober() as prober,
    ):
        gc.disable()
        try:
            gc.collect(0)
            for port in (web.port, web.port, silent.port, refusing_port()):
                await prober.probe(https(port, 0.03))
                await prober.probe(servers.target(port, timeout_s=0.03))
            prober.kept.shrink(0)
            for _ in range(5):
                await asyncio.sleep(0)

            assert count() == 0
        finally:
            gc.enable()


def test_prober_does_not_load_aiohttp() -> None:
    code = (
        "import sys, registry.health.probes.prober; sys.exit('aiohttp' in sys.modules)"
    )

    subprocess.run([sys.executable, "-c", code], check=True)


@pytest.mark.parametrize("kind", ["http", "tcp"])
async def test_refusal_of_a_second_address_does_not_hide_a_lack_of_ports(
    kind: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def both(*_: object) -> tuple[str, ...]:
        return "127.0.0.1", "::1"

    async def fail(_: object, address: str, port: int) -> None:
        raise OSError(errno.ECONNREFUSED if ":" in address else errno.EADDRNOTAVAIL, "")

    monkeypatch.setattr(Resolver, "addresses", both)
    monkeypatch.setattr(asyncio.get_running_loop(), "create_connection", fail)
    async with servers.prober() as prober:
        result = await prober.probe(servers.target(refusing_port(), kind))

    assert (result.cause, result.is_inconclusive) == (causes.NO_PORT, True)


async def test_alert_after_the_handshake_is_a_tls_error(tmp_path: Path) -> None:
    files = Authority(tmp_path).issue("server")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(files.cert_file, files.key_file)
    context.verify_mode = ssl.CERT_REQUIRED

    async def demand_certificate(reader: Reader, writer: Writer) -> None:
        incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        server = context.wrap_bio(incoming, outgoing, server_side=True)
        while incoming.write(await reader.read(4096)):
            with suppress(ssl.SSLError):
                server.do_handshake()
            writer.write(outgoing.read())

    async with servers.serving(demand_certificate) as web, servers.prober() as prober:
        assert (await prober.probe(https(web.port))).cause == causes.TLS_ERROR
