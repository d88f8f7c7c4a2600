"""What is special about the library requests."""

import asyncio
import os
import ssl
import sys
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
import requests
from aiohttp import web
from requests.adapters import HTTPAdapter
from requests.auth import HTTPDigestAuth

from bench.launchers.certificates import Authority
from registry.client import Registry
from registry.client.integrations.requests import RegistryAdapter
from tests.support.fakes.scripted_registry import ScriptedRegistry, scripted_registry
from tests.support.services.calling import lists, reported, service

SHOP = "registry://shop/"


@asynccontextmanager
async def mounted(
    *instances: dict[str, object], inner: HTTPAdapter | None = None
) -> AsyncIterator[tuple[ScriptedRegistry, requests.Session]]:
    async with scripted_registry() as replica:
        lists(replica, {"shop": list(instances)})
        registry = Registry(replica.url)
        try:
            with requests.Session() as session:
                session.mount("registry://", RegistryAdapter(registry, inner))
                yield replica, session
        finally:
            await asyncio.to_thread(registry.close)


async def test_params_and_paths_are_prepared_as_for_http() -> None:
    def send(base: str) -> Any:
        session.get(f"{base}a b/ä%2F?x=1#top", params={"q": ["&", "ü"]})
        return session.send(requests.Request("GET", base, params={"n": 7}).prepare())

    async with service() as shop, mounted(shop.listed()) as (_, session):
        session.params = {"all": "1"}
        response = await asyncio.to_thread(send, SHOP)
        await asyncio.to_thread(send, f"http://{shop.address}/")

    assert shop.lines[:2] == shop.lines[2:]
    assert (response.url, response.instance.port) == (f"{SHOP}?n=7", shop.port)


async def test_relative_redirects_work_and_carry_no_password_of_a_proxy(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async with (
        service() as shop,
        service() as proxy,
        mounted(shop.listed()) as (_, session),
    ):
        monkeypatch.setenv("all_proxy", f"http://me:secret@{proxy.address}")
        places = ("next", "?page=2", f"//{shop.address}/end")
        answers = (web.Response(status=302, headers={"Location": to}) for to in places)
        shop.answer = lambda _: next(answers, web.Response())
        await asyncio.to_thread(session.get, "registry://me:pw@%73hop/a/first")

    assert shop.lines[1:] == ["GET /a/next", "GET /a/next?page=2", "GET /end"]
    assert "Authorization" in shop.seen[-1].headers
    assert "Proxy-Authorization" not in shop.seen[-1].headers


async def test_digest_authentication_works() -> None:
    challenge = {"WWW-Authenticate": 'Digest realm="shop", nonce="1"'}
    answers = iter([web.Response(status=401, headers=challenge), web.Response()])
    async with (
        service(lambda _: next(answers)) as shop,
        mounted(shop.listed()) as (_, session),
    ):
        await asyncio.to_thread(session.get, SHOP, auth=HTTPDigestAuth("me", "pw"))

    assert shop.seen[1].headers["Authorization"].startswith("Digest ")


async def test_a_stream_is_reported_when_read_closed_or_dropped() -> None:
    def stream() -> object:
        read, closed, _ = (session.get(SHOP, stream=True) for _ in range(3))
        assert len(read.raw.read()) == 200_000
        closed.close()
        return read, closed

    async with (
        service(lambda _: web.Response(body=b"x" * 200_000)) as shop,
        mounted(shop.listed()) as (replica, session),
    ):
        _kept = await asyncio.to_thread(stream)

    assert reported(replica, shop)["ok"] == 3


async def test_raw_stream_outlives_its_response() -> None:
    def read() -> bytes:
        return b"".join(session.get(SHOP, stream=True).raw.stream(1024))

    async with (
        service(lambda _: web.Response(body=b"x" * 200_000)) as shop,
        mounted(shop.listed()) as (replica, session),
    ):
        assert await asyncio.to_thread(read) == b"x" * 200_000

    assert reported(replica, shop)["ok"] == 1


async def test_an_upload_keeps_the_whole_time_limit() -> None:
    limits = []

    class Recording(HTTPAdapter):
        def send(self, *request: Any, **options: Any) -> requests.Response:
            limits.append(options["timeout"].connect_timeout)
            return super().send(*request, **options)

    async with (
        service() as one,
        service() as two,
        mounted(one.listed(), two.listed(), inner=Recording()) as (_, session),
    ):
        began_s = time.monotonic()
        for body in (b"x", b"x" * 100_000, iter([b"x"])):
            await asyncio.to_thread(session.post, SHOP, data=body, timeout=(50, 60))

    # The lookup counts against the limit, rounded to milliseconds.
    took_s = time.monotonic() - began_s
    assert limits == [3, *2 * [pytest.approx(50, abs=took_s + 0.001)]]


async def test_a_tls_error_after_the_handshake_repeats_no_write(tmp_path: Path) -> None:
    def garble(request: Any) -> None:
        os.write(request.transport.get_extra_info("socket").fileno(), b"this is no TLS")

    authority = Authority(tmp_path)
    issued = authority.issue("shop", dns=("shop.example.com",))
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=authority.ca_file)
    tls.load_cert_chain(issued.cert_file, issued.key_file)
    tls.verify_mode = ssl.CERT_REQUIRED
    inner = HTTPAdapter()
    inner.init_poolmanager(100, 10, server_hostname="shop.example.com")
    async with service(garble, tls=tls) as one, service(garble, tls=tls) as two:
        listed = [each.listed(metadata={"scheme": "https"}) for each in (one, two)]
        async with mounted(*listed, inner=inner) as (replica, session):
            session.cert = str(issued.cert_file), str(issued.key_file)
            with pytest.raises(requests.exceptions.SSLError):
                await asyncio.to_thread(
                    session.post, SHOP, verify=str(authority.ca_file)
                )
            with pytest.raises(OSError, match="missing"):  # No instance is to blame.
                await asyncio.to_thread(session.post, SHOP, verify="missing")

    assert one.lines + two.lines == ["POST /"]
    assert reported(replica, one) | reported(replica, two) == {"error": 1}


FORKING = """
import os, sys, requests
from registry.client import Registry
from registry.client.integrations.requests import RegistryAdapter, ServiceSession

registry = Registry(sys.argv[1])
own, ready = requests.Session(), ServiceSession(registry)
own.mount("registry://", RegistryAdapter(registry))

def ports():
    calls = (own, "registry://shop/"), (ready, "registry://shop/"), (ready, sys.argv[2])
    return {session.get(url, timeout=30).text for session, url in calls}

before = ports()
if os.fork() == 0:
    os._exit(len(before & ports()))
assert os.wait()[1] == 0
assert ports() == before
"""


@pytest.mark.slow
async def test_a_forked_child_has_connections_of_its_own() -> None:
    def peer(request: Any) -> web.Response:
        return web.Response(text=str(request.transport.get_extra_info("peername")))

    async with service(peer) as shop, scripted_registry() as replica:
        lists(replica, {"shop": [shop.listed()]})
        process = await asyncio.create_subprocess_exec(
            sys.executable, "-c", FORKING, replica.url, f"http://{shop.address}/"
        )
        assert await asyncio.wait_for(process.wait(), 60) == 0
