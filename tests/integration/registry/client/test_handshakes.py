"""A client resumes TLS sessions, and waits longer for a slow handshake."""

import asyncio
import ssl
from contextlib import asynccontextmanager, closing, suppress
from dataclasses import replace

import aiohttp
import pytest
import uvloop

from bench.launchers.certificates import Authority
from bench.launchers.ports import LOOPBACK
from registry.client.asking import tls_sessions, transport
from registry.client.asking.transport import HttpTransport, is_dropped
from registry.http.access.certificates import Certificates
from tests.support.api.tls import files_of, serving

on_both_loops = pytest.mark.parametrize("run", [asyncio.run, uvloop.run])


@asynccontextmanager
async def client_of(trust):
    client = HttpTransport(tls=trust)
    try:
        yield client
    finally:
        await client.close()


async def resumes(client, port):
    """Open a stream, which always has a new connection."""
    url = f"https://localhost:{port}"
    async with client.stream(url, "/events", {}, silence_s=60) as response:
        assert response.status == 200
        tls = response.connection.transport.get_extra_info("ssl_object")
        return tls.session_reused


@on_both_loops
@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
def test_each_replicas_session_is_resumed_until_its_certificate_changes(
    run, version, tmp_path
):
    authority = Authority(tmp_path)
    files = replace(files_of(authority), client_ca_file="")
    first, second = (
        Certificates(files, are_clients_known_otherwise=True) for _ in "ab"
    )
    trust = ssl.create_default_context(cafile=authority.ca_file)
    trust.maximum_version = version

    async def scenario():
        async with (
            serving(first) as a,
            serving(second) as b,
            client_of(trust) as client,
        ):
            resumed = [await resumes(client, port) for port in (a, b, a, b, a)]
            assert resumed == [False, False, True, True, True]

            files_of(authority)
            first.renew()
            assert [await resumes(client, a) for _ in range(2)] == [False, True]

    run(scenario())


@pytest.mark.parametrize("why", ["client certificate", "verified long ago", "pinned"])
async def test_no_session_spares_a_certificate_its_check(why, tmp_path, monkeypatch):
    authority = Authority(tmp_path)
    files, trust = (
        files_of(authority),
        ssl.create_default_context(cafile=authority.ca_file),
    )
    if why == "client certificate":
        own = authority.issue("client")
        trust.load_cert_chain(own.cert_file, own.key_file)
    elif why == "pinned":
        files = replace(files, client_ca_file="")
        trust.sslobject_class = type("Pinning", (ssl.SSLObject,), {})
    else:
        files = replace(files, client_ca_file="")
        monkeypatch.setattr(tls_sessions, "VERIFY_EVERY_S", 0)
    certificates = Certificates(files, are_clients_known_otherwise=False)

    async with serving(certificates) as port, client_of(trust) as client:
        assert [await resumes(client, port) for _ in range(3)] == [False] * 3


async def test_session_does_not_make_another_name_trusted(tmp_path):
    authority = Authority(tmp_path)
    files = replace(files_of(authority), client_ca_file="")
    trust = ssl.create_default_context(cafile=authority.ca_file)
    certificates = Certificates(files, are_clients_known_otherwise=True)

    async with serving(certificates) as port, client_of(trust) as client:
        await resumes(client, port)
        with pytest.raises(aiohttp.ClientConnectorCertificateError):
            await client.exchange(
                f"https://{LOOPBACK}:{port}", "GET", "/", None, within_s=60
            )


async def test_client_grows_patient_with_a_slow_handshake(tmp_path, monkeypatch):
    monkeypatch.setattr(transport, "CONNECT_S", 0.05)
    authority, tries = Authority(tmp_path), []
    served = Certificates(files_of(authority), are_clients_known_otherwise=True).context

    async def serve(reader, writer):
        writer.transport.pause_reading()
        tries.append(asyncio.current_task())
        with closing(writer), suppress(OSError):
            await asyncio.sleep(0.3)
            await writer.start_tls(served.newest)
            await reader.read(1_000)
            writer.write(b"HTTP/1.1 204 No Content\r\n\r\n")

    trust = ssl.create_default_context(cafile=authority.ca_file)
    async with (
        await asyncio.start_server(serve, LOOPBACK) as server,
        client_of(trust) as client,
    ):
        url, answer = f"https://localhost:{server.sockets[0].getsockname()[1]}", None
        while answer is None and len(tries) < 8:
            with suppress(TimeoutError):
                answer = await client.exchange(url, "GET", "/", None, within_s=60)
        await asyncio.gather(*tries)

    assert answer is not None


@on_both_loops
@pytest.mark.parametrize("how", ["close", "abort"])
def test_handshake_that_is_broken_off_is_recognized(run, how):
    async def serve(reader, writer):
        await reader.read(1)
        getattr(writer.transport, how)()

    async def scenario():
        trust = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        async with (
            await asyncio.start_server(serve, LOOPBACK) as server,
            client_of(trust) as client,
        ):
            url = f"https://{LOOPBACK}:{server.sockets[0].getsockname()[1]}"
            with pytest.raises(aiohttp.ClientError) as caught:
                await client.exchange(url, "GET", "/", None, within_s=60)
            assert is_dropped(caught.value)

    run(scenario())


async def test_certificate_is_verified_after_gevent_has_replaced_the_class(
    tmp_path, monkeypatch
):
    files = files_of(Authority(tmp_path))
    certificates = Certificates(files, are_clients_known_otherwise=True)
    trusts_nothing = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)

    async with serving(certificates) as port, client_of(trusts_nothing) as client:
        for _ in range(2):
            with pytest.raises(aiohttp.ClientConnectorCertificateError):
                await resumes(client, port)
            monkeypatch.setattr(ssl, "SSLContext", type("New", (ssl.SSLContext,), {}))
