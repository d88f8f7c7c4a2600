"""Requests by the name of a service, with aiohttp, httpx and Starlette."""

import asyncio
from typing import Any

import aiohttp
import httpx
import pytest
from aiohttp import web
from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import PlainTextResponse
from starlette.routing import Route
from yarl import URL

from bench.launchers.ports import LOOPBACK, refusing_port
from registry.client import AsyncRegistry, NoInstance, Registry
from registry.client.integrations import requests
from registry.client.integrations.aiohttp import ServiceSession
from registry.client.integrations.httpx import (
    AsyncRegistryTransport,
    RegistryTransport,
)
from registry.client.integrations.starlette import registered
from tests.support.fakes.scripted_registry import ScriptedRegistry, scripted_registry
from tests.support.services.calling import lists, service
from tests.support.until import until


def reports(replica: ScriptedRegistry) -> list[dict[str, object]]:
    """Return the reports of calls, with only the counts that breakers use."""
    bodies = [b for b in replica.bodies if isinstance(b, dict) and "reports" in b]
    return [
        {n: v for n, v in report.items() if v and not isinstance(v, list)}
        for body in bodies
        for report in body["reports"]
    ]


async def test_aiohttp_request_with_a_failed_redirect_is_not_repeated() -> None:
    async with scripted_registry() as replica, scripted_registry() as service:
        host, _, port = service.url.removeprefix("http://").partition(":")
        living = {"service_id": "living", "host": host, "port": int(port)}
        replica.answers["GET /services/billing"] = (200, {"instances": [living]})
        service.headers = {"Location": f"http://127.0.0.1:{refusing_port()}/receipt"}
        service.answers["POST /orders"] = (303, {})
        async with (
            AsyncRegistry(replica.url) as registry,
            ServiceSession(registry) as services,
        ):
            with pytest.raises(aiohttp.ClientConnectorError):
                async with services.post("registry://billing/orders"):
                    pass

        assert service.asked == ["POST /orders"]
        told = {"service": "billing", "instance": f"{host}:{port}", "ok": 1}
        assert reports(replica) == [told], "nothing speaks against it"


async def test_aiohttp_takes_websockets_and_a_base_url() -> None:
    async def echo(request: web.BaseRequest) -> web.StreamResponse:
        if request.path == "/total":
            return web.Response(text=request.headers["Host"])
        socket = web.WebSocketResponse()
        await socket.prepare(request)
        await socket.send_str(await socket.receive_str())
        await socket.close()
        return socket

    runner = web.ServerRunner(web.Server(echo), shutdown_timeout=0.1)
    await runner.setup()
    await web.TCPSite(runner, LOOPBACK, 0).start()
    port = runner.addresses[0][1]
    dead = {"service_id": "dead", "host": LOOPBACK, "port": refusing_port()}
    living = {"service_id": "living", "host": LOOPBACK, "port": port}
    async with (
        scripted_registry() as replica,
        AsyncRegistry(replica.url) as registry,
        ServiceSession(registry, base_url="registry://billing") as services,
    ):
        replica.answers["GET /services/billing"] = (200, {"instances": [dead, living]})
        for _ in range(2):
            async with services.ws_connect("registry://billing/live") as socket:
                await socket.send_str("hello")
                assert await socket.receive_str() == "hello"
        for path in ("total", "/total"):
            async with services.get(path) as response:
                assert await response.text() == f"{LOOPBACK}:{port}"
    await runner.cleanup()


async def test_aiohttp_session_of_the_caller_keeps_its_settings() -> None:
    async with (
        service() as shop,
        scripted_registry() as replica,
        AsyncRegistry(replica.url) as registry,
        aiohttp.ClientSession(
            headers={"X-Team": "blue", "Cookie": "a=1"}, raise_for_status=True
        ) as session,
        ServiceSession(registry, session) as services,
    ):
        lists(replica, {"shop": [shop.listed()]})
        shop.answer = lambda _: web.Response(headers={"Set-Cookie": "b=2; Path=/"})
        for _ in range(2):
            async with services.get(URL("registry://shop/a%2Fb")) as response:
                assert response.url.port == shop.port
        shop.answer = lambda _: web.Response(status=503)
        with pytest.raises(aiohttp.ClientResponseError):
            async with services.get("registry://shop/"):
                pass

    assert shop.lines == ["GET /a%2Fb"] * 2 + ["GET /"]
    assert [one.headers["Cookie"] for one in shop.seen] == [
        "a=1",
        "b=2; a=1",
        "b=2; a=1",
    ]
    assert {one.headers["X-Team"] for one in shop.seen} == {"blue"}


@pytest.mark.parametrize("value", ["a/b=", '"a/b="', '"a\\073b"', "abc"])
@pytest.mark.parametrize("is_own", [False, True])
async def test_aiohttp_returns_cookies_as_they_were(value: str, is_own: bool) -> None:
    headers = {"Set-Cookie": f"sid={value}; Path=/"}
    async with (
        service(lambda _: web.Response(headers=headers)) as shop,
        scripted_registry() as replica,
        AsyncRegistry(replica.url) as registry,
        aiohttp.ClientSession() as session,
        ServiceSession(registry, None if is_own else session) as services,
    ):
        lists(replica, {"shop": [shop.listed()]})
        for _ in range(2):
            async with services.get("registry://shop/"):
                pass

    assert shop.seen[1].headers["Cookie"] == f"sid={value}"


async def test_aiohttp_session_of_the_caller_sends_no_write_twice() -> None:
    """By itself it repeats PUT and DELETE, too, if the connection breaks."""
    async with (
        service(lambda _: None) as shop,
        service(lambda _: None) as plain,
        scripted_registry() as replica,
        AsyncRegistry(replica.url) as registry,
        aiohttp.ClientSession() as session,
        ServiceSession(registry, session) as services,
    ):
        lists(replica, {"shop": [shop.listed()]})
        for url in ("registry://shop/", f"http://{plain.address}/"):
            with pytest.raises(aiohttp.ServerDisconnectedError):
                async with services.put(url):
                    pass

    assert (shop.lines, plain.lines) == (["PUT /"], ["PUT /"] * 2)


async def test_aiohttp_repeats_requests_to_other_urls_as_always() -> None:
    answers = iter([web.Response(), None, web.Response()])
    async with (
        service(lambda _: next(answers)) as plain,
        AsyncRegistry() as registry,
        ServiceSession(registry) as services,
    ):
        for _ in range(2):
            async with services.put(f"http://{plain.address}/") as response:
                assert response.status == 200

    assert plain.lines == ["PUT /"] * 3


@pytest.mark.slow
async def test_httpx_client_may_have_a_base_url_hooks_and_streams(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("registry.client.calling.reporter.SUCCESS_S", 0.1)
    seen = []

    async def hook(response: httpx.Response) -> None:
        seen.append(str(response.url))

    async with (
        service(lambda _: web.Response(body=b"x" * 200_000)) as shop,
        scripted_registry() as replica,
        AsyncRegistry(replica.url) as registry,
        httpx.AsyncClient(
            base_url="registry://shop/v1",
            transport=AsyncRegistryTransport(registry),
            event_hooks={"response": [hook]},
        ) as client,
    ):
        lists(replica, {"shop": [shop.listed()]})
        async with client.stream("GET", "/total", params={"of": "7"}) as response:
            size = sum([len(part) async for part in response.aiter_bytes()])
        async with client.stream("GET", "/total"):  # Not read to its end.
            pass
        assert response.extensions["instance"].address == shop.address
        assert (await client.get(f"http://{shop.address}/plain")).status_code == 200
        await until(lambda: bool(reports(replica)))

    assert size == 200_000
    assert shop.lines == ["GET /v1/total?of=7", "GET /v1/total", "GET /plain"]
    assert seen[0] == "registry://shop/v1/total?of=7"
    told = {"service": "shop", "instance": shop.address, "ok": 2}
    assert reports(replica) == [told]


async def test_a_full_pool_of_aiohttp_says_nothing_about_the_instance() -> None:
    async with (
        service() as shop,
        scripted_registry() as replica,
        AsyncRegistry(replica.url) as registry,
        aiohttp.ClientSession(connector=aiohttp.TCPConnector(limit=1)) as session,
        ServiceSession(registry, session) as services,
    ):
        lists(replica, {"shop": [shop.listed()]})
        shop.answer = lambda _: web.Response(body=b"x" * 10_000_000)
        timeout = aiohttp.ClientTimeout(connect=0.05)
        async with services.get("registry://shop/"):  # Its connection is in use.
            with pytest.raises(TimeoutError):
                async with services.get("registry://shop/", timeout=timeout):
                    pass

    assert reports(replica) == [{"service": "shop", "instance": shop.address, "ok": 1}]


async def test_a_cancelled_request_is_no_failure() -> None:
    async with (
        scripted_registry() as replica,
        scripted_registry() as shop,
        AsyncRegistry(replica.url) as registry,
        ServiceSession(registry) as services,
    ):
        host, _, port = shop.url.removeprefix("http://").partition(":")
        living = {"service_id": "living", "host": host, "port": int(port)}
        lists(replica, {"shop": [living]})
        shop.delays["GET /slow"] = 60.0
        shop.answers["GET /slow"] = (200, {})

        async def ask() -> None:
            async with services.get("registry://shop/slow"):
                pass

        asking = asyncio.create_task(ask())
        await until(lambda: "GET /slow" in shop.asked)
        asking.cancel()
        with pytest.raises(asyncio.CancelledError):
            await asking
        async with services.get("registry://shop/"):
            pass

    told = {"service": "shop", "instance": f"{host}:{port}", "ok": 1}
    assert reports(replica) == [told]


async def test_request_without_an_instance_raises_no_instance() -> None:
    async with (
        scripted_registry() as replica,
        AsyncRegistry(replica.url) as registry,
        aiohttp.ClientSession() as session,
        ServiceSession(registry, session) as services,
    ):
        with pytest.raises(NoInstance):
            async with services.post("registry://billing/total"):
                pass


class Stateful:
    """What a server does: each request has the state of the lifespan."""

    def __init__(self, app: Starlette, state: dict[str, object]) -> None:
        self._app = app
        self._state = state

    async def __call__(self, scope: Any, receive: Any, send: Any) -> None:
        """Pass a request on."""
        await self._app({**scope, "state": dict(self._state)}, receive, send)


async def test_starlette_application_is_listed_while_it_runs() -> None:
    async def billing(request: Request) -> PlainTextResponse:
        found = await request.state.registry.discover("billing")
        return PlainTextResponse(f"{len(found)} instances")

    async with scripted_registry() as replica:
        own = registered("billing", port=80, urls=replica.url, drain_s=0)
        app = Starlette(routes=[Route("/", billing)], lifespan=own)
        async with app.router.lifespan_context(app) as state:
            assert replica.asked[-1] == "POST /register"
            assert isinstance(state, dict)
            transport = httpx.ASGITransport(Stateful(app, state))
            async with httpx.AsyncClient(transport=transport) as client:
                answer = await client.get("http://app/")
        assert answer.text == "0 instances"
        assert replica.asked[-1].startswith("DELETE /deregister/")


async def test_client_of_the_wrong_kind_gets_a_helpful_error() -> None:
    blocking: Any = Registry("http://localhost")
    with pytest.raises(TypeError, match="use an AsyncRegistry"):
        ServiceSession(blocking)
    with pytest.raises(TypeError, match="use RegistryTransport"):
        AsyncRegistryTransport(blocking)
    own: Any = AsyncRegistry("http://localhost")
    with pytest.raises(TypeError, match="use AsyncRegistryTransport"):
        RegistryTransport(own)


async def test_requests_session_can_keep_the_cookies_of_its_users_apart() -> None:
    def call(url: str) -> None:
        with (
            Registry(url) as registry,
            requests.ServiceSession(registry, keep_cookies=False) as services,
        ):
            for cookies in ({}, {"sid": "bob"}, {}):
                services.get("registry://shop/", cookies=cookies, timeout=10)

    async with (
        service(lambda _: web.Response(headers={"Set-Cookie": "sid=ann"})) as shop,
        scripted_registry() as replica,
    ):
        lists(replica, {"shop": [shop.listed()]})
        await asyncio.to_thread(call, replica.url)

    assert [one.headers.get("Cookie") for one in shop.seen] == [None, "sid=bob", None]
