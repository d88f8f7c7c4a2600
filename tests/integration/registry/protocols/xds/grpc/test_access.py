"""Tokens, rights and certificates on the port of xDS."""

import asyncio
import ssl
import time
from pathlib import Path
from typing import Any

import grpc
import pytest
from structlog.testing import capture_logs

from bench.launchers.certificates import Authority
from bench.launchers.issuer import CLUSTER, LIFE_S, trusting
from registry.http.access import token_file
from registry.http.access.certificates import Certificates, TlsFiles
from registry.http.access.gate import Gate
from registry.protocols.xds.resources import ALL_ROUTES, ResourceType
from tests.integration.registry.protocols.xds.grpc.serving import Served, serving
from tests.support.api.harness import LOOPBACK
from tests.support.api.tokens import ENTRIES, TOKENS, by, gate_of
from tests.support.xds_client import OPTIONS, XdsStream, clusters_of, ports_of

pytestmark = pytest.mark.usefixtures("token_kind")

OPS = '[[token]]\nname = "ops"\ncertificate = "ops.example.com"\nadmin = true\n'


@pytest.mark.parametrize(
    "options",
    [{"headers": by("guest")}, {"metadata": {"token": TOKENS["guest"][0]}}],
    ids=["header", "node"],
)
async def test_token_sees_only_its_services(options: dict[str, Any]) -> None:
    async with serving(gate=gate_of("guest")) as xds:
        for name in ("shop", "cafe"):
            await xds.cases.register(name)
        stream = xds.stream(**options)
        with capture_logs() as lines:
            await stream.ask(ResourceType.CLUSTER)
            assert clusters_of(await stream.take()) == ["cafe"]
            await stream.ask(ResourceType.ROUTE, ALL_ROUTES)
            await stream.ask(ResourceType.ENDPOINTS, "shop", "cafe")
            assert ports_of(await stream.take()) == {"cafe": [80]}

    assert [(each["who"], each["result"], each["of_name"]) for each in lines] == [
        ("guest", "not_permitted", "*"),
        ("guest", "not_permitted", "shop"),
    ]
    assert TOKENS["guest"][0] not in str(lines)


@pytest.mark.parametrize(
    ("headers", "result"), [({}, "token_required"), (by("ops"), "unknown_token")]
)
async def test_stream_needs_a_known_token(headers: dict[str, str], result: str) -> None:
    async with serving(gate=gate_of("guest")) as xds:
        stream = xds.stream(headers=headers)
        with capture_logs() as lines:
            await stream.ask(ResourceType.CLUSTER)
            assert (await stream.end())[0] == "UNAUTHENTICATED"

    assert [(each["remote"], each["result"]) for each in lines] == [(LOOPBACK, result)]


async def test_narrowed_token_loses_services_and_removed_one_its_stream() -> None:
    gate = gate_of("shop")
    async with serving(gate=gate) as xds:
        for name in ("shop", "cafe"):
            await xds.cases.register(name)
        stream = xds.stream(headers=by("shop"))
        await stream.ask(ResourceType.CLUSTER)
        assert clusters_of(await stream.take()) == ["cafe", "shop"]

        gate.tokens = token_file.read(ENTRIES["guest"] % TOKENS["shop"][1])
        assert clusters_of(await stream.take()) == ["cafe"]
        gate.tokens = gate_of("ops").tokens
        assert (await stream.end())[0] == "UNAUTHENTICATED"


async def test_stream_ends_when_its_signed_token_expires() -> None:
    gate = trusting()
    async with serving(gate=gate) as xds:
        stream = xds.stream(headers={"Authorization": f"Bearer {CLUSTER.token()}"})
        await stream.ask(ResourceType.CLUSTER)
        await stream.take()
        gate.wall_s = lambda: time.time() + LIFE_S
        assert (await stream.end())[0] == "UNAUTHENTICATED"


async def test_streams_count_as_requests_of_a_limited_token() -> None:
    entry = ENTRIES["guest"] % TOKENS["guest"][1] + "per_second = 0.01\n"
    async with serving(gate=Gate(token_file.read(entry))) as xds:
        first, second = (xds.stream(headers=by("guest")) for _ in range(2))
        await first.ask(ResourceType.CLUSTER)
        await first.take()
        await second.ask(ResourceType.CLUSTER)
        assert (await second.end())[0] == "RESOURCE_EXHAUSTED"


def _files(authority: Authority, client_ca_file: str = "") -> TlsFiles:
    made = authority.issue("server", dns=("localhost",))
    return TlsFiles(str(made.cert_file), str(made.key_file), client_ca_file)


async def _shown(xds: Served, authority: Authority) -> bytes:
    trust = ssl.create_default_context(cafile=str(authority.ca_file))
    trust.set_alpn_protocols(["h2"])
    _, writer = await asyncio.open_connection(
        LOOPBACK, xds.frontend.port, ssl=trust, server_hostname="localhost"
    )
    found: bytes = writer.get_extra_info("ssl_object").getpeercert(True)
    writer.transport.abort()
    return found


async def test_renewed_certificate_is_shown_to_new_connections(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    certificates = Certificates(_files(authority), are_clients_known_otherwise=False)
    async with serving(certificates=certificates) as xds:
        first = await _shown(xds, authority)
        _files(authority)
        certificates.renew()
        second, third = [await _shown(xds, authority) for _ in range(2)]

    assert first != second == third


async def test_certificate_is_needed_and_replaces_a_token(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    files = _files(authority, str(authority.ca_file))
    certificates = Certificates(files, are_clients_known_otherwise=True)
    gate, codes = Gate(token_file.read(OPS)), []
    async with serving(certificates=certificates, gate=gate) as xds:
        for name in ("", "ops.example.com", "other.example.com"):
            pair = []
            if name:
                own = authority.issue(name, dns=(name,))
                pair = [own.key_file.read_bytes(), own.cert_file.read_bytes()]
            tls = grpc.ssl_channel_credentials(authority.ca_file.read_bytes(), *pair)
            target = f"localhost:{xds.frontend.port}"
            async with grpc.aio.secure_channel(target, tls, OPTIONS) as channel:
                stream = XdsStream(channel)
                await stream.ask(ResourceType.CLUSTER)
                try:
                    await stream.read()
                    codes.append("OK")
                except grpc.aio.AioRpcError as error:
                    codes.append(error.code().name)

    assert codes == ["UNAVAILABLE", "OK", "UNAUTHENTICATED"]
