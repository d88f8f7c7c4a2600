"""The session of an https instance lasts through the proxy's http port."""

import asyncio
import re
import socket
from contextlib import asynccontextmanager

import aiohttp
import httpx
import pytest
import requests
from aiohttp import web

from bench.launchers.ports import LOOPBACK
from registry.client.calling.names import url_name
from tests.clients.running import on_path
from tests.integration.registry.proxy.bed import END_OF_HEAD, contexts, proxying
from tests.support.services.calling import NO_AUTHORITIES, lists, service

SESSIONS = (
    "id=1; Path=/; Secure; HttpOnly",
    "id=1;secure;Path=/app",
    "id=1; Path=/; SameSite=None; Secure; Partitioned",
    "__Host-id=1; Path=/; Secure",
    "__Secure-id=1; Secure; Path=/app",
)


def set_or_echo(request):
    if "Set" in request.headers:
        return web.Response(headers={"Set-Cookie": request.headers["Set"]})
    return web.Response(text=request.headers.get("Cookie", ""))


@asynccontextmanager
async def proxy_to_pay(tmp_path, **given):
    own, trusting = contexts(tmp_path)
    async with (
        service(set_or_echo, tls=own) as pay,
        proxying(instance_tls=trusting, **given) as proxy,
    ):
        del proxy.registry.headers["X-Registry-Policy"]
        listed = pay.listed(host="localhost", metadata={"scheme": "https"})
        lists(proxy.registry, {"pay": [listed]})
        yield proxy


async def by_requests(url, cookie, _folder):
    with requests.Session() as session:
        session.trust_env = False
        await asyncio.to_thread(session.get, url, headers={"Set": cookie}, timeout=60)
        return (await asyncio.to_thread(session.get, url, timeout=60)).text


async def by_httpx(url, cookie, _folder):
    async with httpx.AsyncClient(
        verify=NO_AUTHORITIES, trust_env=False, timeout=60
    ) as client:
        await client.get(url, headers={"Set": cookie})
        return (await client.get(url)).text


async def by_aiohttp(url, cookie, _folder):
    jar = aiohttp.CookieJar(unsafe=True)  # Otherwise it ignores IP addresses.
    async with aiohttp.ClientSession(cookie_jar=jar) as session:
        await (await session.get(url, headers={"Set": cookie})).read()
        return await (await session.get(url)).text()


async def by_curl(url, cookie, folder):
    command, jar = (on_path("curl"), "-qs", "--noproxy", "*"), folder / "jar"
    for more in (("-H", f"Set: {cookie}", "-c", jar), ("-b", jar)):
        curl = await asyncio.create_subprocess_exec(
            *command, *more, url, stdout=asyncio.subprocess.PIPE
        )
        output, _ = await curl.communicate()
    return output.decode()


@pytest.mark.parametrize(
    "visit",
    [by_requests, by_httpx, by_aiohttp, pytest.param(by_curl, marks=pytest.mark.slow)],
)
async def test_session_lasts(tmp_path, visit):
    listener = socket.create_server((LOOPBACK, 0))
    own_port = f"{LOOPBACK}:{listener.getsockname()[1]}"
    ports = {listener: url_name("pay", keeps_case=True)}
    async with proxy_to_pay(tmp_path, http_ports=ports) as proxy:
        for base in (f"{proxy.host}/pay", own_port):
            for cookie in SESSIONS:
                sent = await visit(f"http://{base}/app/", cookie, tmp_path)
                assert sent == cookie.partition(";")[0], (base, cookie)


async def cookies(proxy, cookie, headers=None, name="pay"):
    head = proxy.head(f"GET /{name}/", {"Set": cookie} | (headers or {}))
    async with proxy.connection(head) as (reader, _):
        got = (await reader.readuntil(END_OF_HEAD)).decode()
    return re.findall("Set-Cookie: (.*)\r", got)


async def test_only_the_attribute_is_removed(tmp_path):
    async with proxy_to_pay(tmp_path) as proxy:
        for cookie, copy, is_sent_twice in [
            ("secure=secure; SECURE ; Securely", "secure=secure; Securely", False),
            ("a=1; SameSite=None", "a=1; SameSite=None", False),
            ("a=1; Secure; Partitioned", "a=1; Partitioned", True),
            ("a=1; SameSite=None; Secure", "a=1; SameSite=None", True),
        ]:
            expected = [cookie, copy] if is_sent_twice else [copy]
            assert await cookies(proxy, cookie) == expected


async def test_request_that_may_be_forwarded_keeps_secure(tmp_path):
    async with proxy_to_pay(tmp_path) as proxy:
        for headers in (
            {"X-Forwarded-For": "192.0.2.1"},
            {"Forwarded": "for=192.0.2.1"},
            {"User-Agent": "Mozilla/5.0"},
        ):
            assert await cookies(proxy, "a=1; Secure", headers) == ["a=1; Secure"]


async def test_other_forwarding_headers_keep_secure_and_add_no_cookie(tmp_path):
    async with proxy_to_pay(tmp_path) as proxy:
        for headers in (
            {"X-Forwarded-Proto": "https"},
            {"X-Forwarded-Host": "shop.example"},
            {"X-Real-IP": "192.0.2.1"},
            {"Via": "1.1 front"},
        ):
            got = await cookies(proxy, "a=1; Path=/app; Secure", headers)
            assert got == ["a=1; Path=/pay/app; Secure"], headers


async def test_http_instance_keeps_secure():
    async with service(set_or_echo) as shop, proxying(shop) as proxy:
        assert await cookies(proxy, "a=1; Secure", name="shop") == ["a=1; Secure"]


async def test_switch_leaves_path_and_secure_alone(tmp_path):
    cookie = "a=1; Path=/app; Secure"
    async with proxy_to_pay(tmp_path, rewrites_cookies=False) as proxy:
        assert await cookies(proxy, cookie) == [cookie]
