"""TLS certificates of the HTTP port and of its clients."""

import asyncio
import contextlib
import gc
import ssl
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import uvloop
from aiohttp import ClientSession, TCPConnector
from structlog.testing import capture_logs

from bench.launchers.certificates import DAY, Authority
from registry.http.access import token_file
from registry.http.access.certificates import Certificates, TlsFiles
from registry.http.access.gate import Gate
from tests.support.api.harness import LOOPBACK
from tests.support.api.tls import files_of, serving
from tests.support.until import STEP_DEADLINE_S

OPS = '[[token]]\nname = "ops"\ncertificate = "ops.example.com"\nadmin = true\n'


async def shown(port: int, trust: ssl.SSLContext) -> bytes:
    """Return the certificate that a new connection is shown."""
    _, writer = await asyncio.open_connection("localhost", port, ssl=trust)
    found: bytes = writer.get_extra_info("ssl_object").getpeercert(True)
    writer.close()
    await writer.wait_closed()
    return found


def spoil(file: str) -> None:
    """Write something else into a file."""
    Path(file).write_text("nothing")


async def test_a_renewed_certificate_is_shown_to_new_connections(
    tmp_path: Path,
) -> None:
    authority = Authority(tmp_path)
    trust = ssl.create_default_context(cafile=str(authority.ca_file))
    certificates = Certificates(files_of(authority), are_clients_known_otherwise=True)
    async with serving(certificates) as port:
        first = await shown(port, trust)
        files = files_of(authority)
        certificates.renew()
        second = await shown(port, trust)
        spoil(files.cert_file)
        with pytest.raises(ValueError, match=r"server\.crt"):
            certificates.renew()
        third = await shown(port, trust)

    assert first != second
    assert second == third


async def test_a_certificate_replaces_a_token(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    certificates = Certificates(files_of(authority), are_clients_known_otherwise=True)
    statuses = []
    async with serving(certificates, Gate(token_file.read(OPS))) as port:
        for name in ("", "ops.example.com", "other.example.com"):
            trust = ssl.create_default_context(cafile=str(authority.ca_file))
            if name:
                own = authority.issue(name, dns=(name,))
                trust.load_cert_chain(own.cert_file, own.key_file)
            async with ClientSession() as session:
                url = f"https://localhost:{port}/services"
                async with session.get(url, ssl=trust) as answer:
                    statuses.append(answer.status)

    assert statuses == [401, 200, 401]


async def test_failed_handshakes_do_not_count_as_connections(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    trust = ssl.create_default_context(cafile=str(authority.ca_file))
    certificates = Certificates(files_of(authority), are_clients_known_otherwise=True)
    gc.disable()  # It would find them in the end, as long as there are not too many.
    try:
        async with serving(certificates, max_connections=3) as port:
            with capture_logs() as lines:
                for _ in range(10):
                    reader, writer = await asyncio.open_connection(LOOPBACK, port)
                    writer.write(b"GET /health HTTP/1.1\r\nHost: a\r\n\r\n")
                    with contextlib.suppress(ConnectionError):
                        await reader.read()
                    writer.close()
                assert await shown(port, trust)
    finally:
        gc.enable()

    assert lines == []


@pytest.mark.parametrize("run", [asyncio.run, uvloop.run])
def test_connections_beyond_the_limit_are_closed_before_their_handshake(
    tmp_path: Path,
    run: Callable[[Coroutine[object, object, None]], None],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("registry.http.server.HANDSHAKE_S", 3_600.0)
    certificates = Certificates(
        files_of(Authority(tmp_path)), are_clients_known_otherwise=True
    )

    async def scenario() -> None:
        async with serving(certificates, max_connections=2) as port:
            silent = [await asyncio.open_connection(LOOPBACK, port) for _ in "abc"]
            async with asyncio.timeout(STEP_DEADLINE_S):
                with contextlib.suppress(ConnectionError):
                    assert await silent[2][0].read() == b""
            for _, writer in silent:
                writer.close()

    run(scenario())


def greet(
    server: ssl.SSLContext, client: ssl.SSLContext, session: ssl.SSLSession | None
) -> ssl.SSLSession | None:
    """Shake hands in memory; return what the client would resume with."""
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    here = server.wrap_bio(to_server, to_client, server_side=True)
    there = client.wrap_bio(
        to_client, to_server, server_hostname="localhost", session=session
    )
    for side in (there, here) * 3:
        with contextlib.suppress(ssl.SSLWantReadError):
            side.do_handshake()
    here.write(b"x")
    assert there.read(1) == b"x"
    # OpenSSL forgets the session of a connection that does not end in order.
    with contextlib.suppress(ssl.SSLWantReadError):
        here.unwrap()
    return there.session


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
def test_certificates_of_a_removed_authority_are_refused(
    tmp_path: Path, version: ssl.TLSVersion
) -> None:
    authority, former = Authority(tmp_path), Authority(tmp_path, "former")
    ca_file = tmp_path / "clients.pem"
    ca_file.write_bytes(former.ca_file.read_bytes())
    own = files_of(authority)
    certificates = Certificates(
        TlsFiles(own.cert_file, own.key_file, str(ca_file)),
        are_clients_known_otherwise=True,
    )
    client = ssl.create_default_context(cafile=str(authority.ca_file))
    client.maximum_version = version
    known = former.issue("ops", dns=("ops.example.com",))
    client.load_cert_chain(known.cert_file, known.key_file)
    session = greet(certificates.context, client, None)

    ca_file.write_bytes(authority.ca_file.read_bytes())
    certificates.renew()

    with pytest.raises(ssl.SSLCertVerificationError):
        greet(certificates.context, client, session)


def test_old_protocols_and_expired_certificates_are_refused(
    tmp_path: Path,
) -> None:
    authority = Authority(tmp_path)
    certificates = Certificates(files_of(authority), are_clients_known_otherwise=True)
    old = ssl.create_default_context(cafile=str(authority.ca_file))
    with pytest.warns(DeprecationWarning, match="deprecated"):
        old.minimum_version = old.maximum_version = ssl.TLSVersion.TLSv1_1
    old.set_ciphers("ALL:@SECLEVEL=0")
    with pytest.raises(ssl.SSLError, match=r"(?i)protocol"):
        greet(certificates.context, old, None)

    client = ssl.create_default_context(cafile=str(authority.ca_file))
    known = authority.issue("ops", dns=("ops.example.com",), left=-DAY / 2)
    client.load_cert_chain(known.cert_file, known.key_file)
    with pytest.raises(ssl.SSLCertVerificationError, match="expired"):
        greet(certificates.context, client, None)


def test_without_tokens_every_client_needs_a_certificate(tmp_path: Path) -> None:
    files = files_of(Authority(tmp_path))

    for is_optional, expected in (
        (True, ssl.CERT_OPTIONAL),
        (False, ssl.CERT_REQUIRED),
    ):
        made = Certificates(files, are_clients_known_otherwise=is_optional)
        assert made.context.verify_mode is expected


def test_an_encrypted_key_is_refused(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    files = files_of(authority)
    key = authority.encrypt(Path(files.key_file))

    with pytest.raises(ValueError, match="passphrase"):
        Certificates(
            TlsFiles(files.cert_file, str(key)), are_clients_known_otherwise=False
        )


@asynccontextmanager
async def recording(port: int, sent: bytearray) -> AsyncIterator[int]:
    """Stand between clients and a server, and keep what they send it."""

    async def pass_on(
        reader: asyncio.StreamReader, writer: asyncio.StreamWriter, kept: bytearray
    ) -> None:
        while data := await reader.read(65_536):
            kept += data
            writer.write(data)
        writer.close()

    async def relay(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        inner_reader, inner_writer = await asyncio.open_connection(LOOPBACK, port)
        with contextlib.suppress(ConnectionError):
            await asyncio.gather(
                pass_on(reader, inner_writer, sent),
                pass_on(inner_reader, writer, bytearray()),
            )

    server = await asyncio.start_server(relay, LOOPBACK, 0)
    try:
        yield server.sockets[0].getsockname()[1]
    finally:
        server.close()


async def test_a_recorded_registration_cannot_be_replayed(
    tmp_path: Path,
) -> None:
    authority = Authority(tmp_path)
    trust = ssl.create_default_context(cafile=str(authority.ca_file))
    certificates = Certificates(files_of(authority), are_clients_known_otherwise=True)
    web = {"name": "web", "host": "10.0.0.1", "port": 80, "service_id": "web-1"}
    sent = bytearray()
    async with (
        serving(certificates) as port,
        recording(port, sent) as between,
        ClientSession(connector=TCPConnector(ssl=trust)) as session,
    ):
        url = f"https://localhost:{port}"
        relayed = f"https://localhost:{between}/register"
        assert (await session.post(relayed, json=web)).status == 200
        assert (await session.delete(f"{url}/deregister/web-1")).status == 200
        reader, writer = await asyncio.open_connection(LOOPBACK, port)
        writer.write(bytes(sent))
        answered = await reader.read()
        writer.close()
        answer = await session.get(f"{url}/services/web")
        listed = (await answer.json())["instances"]

    assert b"HTTP" not in answered
    assert listed == []
