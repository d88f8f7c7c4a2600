"""A request to registry://shop/ works the same with every HTTP library."""

import asyncio
import socket
import ssl
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager, contextmanager
from functools import partial
from pathlib import Path

import pytest
from aiohttp import web

from bench.launchers.certificates import Authority
from bench.launchers.ports import LOOPBACK, refusing_port
from registry.client import InvalidRequest, NoInstance, Registry
from registry.client.calling.names import quoted
from tests.support.fakes.scripted_registry import ScriptedRegistry, scripted_registry
from tests.support.services.calling import (
    CALLERS,
    Caller,
    Service,
    lists,
    reported,
    service,
)
from tests.support.until import until

DEAD = {"service_id": "dead", "host": LOOPBACK, "port": refusing_port()}
Open = Callable[[], AbstractAsyncContextManager[tuple[ScriptedRegistry, Caller]]]


@pytest.fixture(params=CALLERS)
def opened(request: pytest.FixtureRequest) -> Open:
    return partial(stage, request.param)


@pytest.fixture
def _quick_reports(monkeypatch: pytest.MonkeyPatch) -> None:
    """A new instance's single error waits for the regular report."""
    monkeypatch.setattr("registry.client.calling.reporter.SUCCESS_S", 0.1)


@asynccontextmanager
async def stage(
    name: str, tls: ssl.SSLContext | None = None
) -> AsyncIterator[tuple[ScriptedRegistry, Caller]]:
    """Run a registry and one of the clients."""
    async with (
        scripted_registry() as registry,
        CALLERS[name](registry.url, tls) as call,
    ):
        yield registry, call


async def test_a_block_of_made_reports_its_status() -> None:
    def call(url: str) -> None:
        with Registry(url) as client, client.made("shop") as made:
            made.answered(503)

    async with service() as shop, scripted_registry() as registry:
        lists(registry, {"shop": [shop.listed()]})
        await asyncio.to_thread(call, registry.url)

    assert reported(registry, shop) == {"error": 1}


# -- names


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "in_url"),
    [
        ("OrderService", "OrderService"),
        ("OrderService", "orderservice"),
        ("order_service", "order_service"),
        ("_internal", "_internal"),
        ("2024", "2024"),
        ("10.1.2.3", "10.1.2.3"),
        ("orders.eu", "orders.eu"),
        ("orders~new-", "orders~new-"),
        ("orders:v2", "orders%3Av2"),
        ("orders:80", "orders:80"),
        ("x" * 255, "x" * 255),
    ],
    ids=lambda name: name[:20],
)
async def test_every_valid_name_is_found(opened: Open, name: str, in_url: str) -> None:
    async with service() as shop, opened() as (registry, call):
        lists(registry, {name: [shop.listed()], "other": [DEAD]})
        assert (await call("GET", f"registry://{in_url}/total?of=7")).status == 200
        assert (await call("GET", f"registry://{in_url}")).status == 200

    assert shop.lines == ["GET /total?of=7", "GET /"]
    assert sum(line.startswith("GET /services?") for line in registry.asked) < 2


async def test_names_that_differ_by_letter_case_must_be_quoted(opened: Open) -> None:
    async with service() as upper, service() as lower, opened() as (registry, call):
        services = {"Shop": [upper.listed()], "shop": [lower.listed()]}
        lists(registry, services)
        for name in services:
            await call("GET", f"registry://{quoted(name)}/{name}")
        with pytest.raises(InvalidRequest) as raised:
            await call("GET", "registry://SHOP/")

    assert (upper.lines, lower.lines) == (["GET /Shop"], ["GET /shop"])
    assert "registry://%53hop/ is Shop, registry://%73hop/ is shop" in str(raised.value)


async def test_aiohttp_keeps_the_letter_case_of_a_name() -> None:
    async with (
        service() as upper,
        service() as lower,
        stage("aiohttp") as (registry, call),
    ):
        lists(registry, {"Shop": [upper.listed()], "shop": [lower.listed()]})
        await call("GET", "registry://Shop/")
        await call("GET", "registry://shop/")

    assert (upper.lines, lower.lines) == (["GET /"], ["GET /"])


async def test_a_port_in_the_url_is_ignored(opened: Open) -> None:
    async with service() as shop, opened() as (registry, call):
        lists(registry, {"shop": [shop.listed()]})
        assert (await call("GET", "registry://shop:8080/")).status == 200
        with pytest.raises(NoInstance):
            await call("GET", "registry://shop%3A8080/")


async def test_a_port_is_ignored_with_a_token_for_one_service(opened: Open) -> None:
    async with service() as shop, opened() as (registry, call):
        lists(registry, {"shop": [shop.listed()]})
        refusal = (403, {"code": "not_permitted", "detail": "no"})
        for path in ("/services", "/services/shop:8080", "/services/shop%3A8080"):
            registry.answers[f"GET {path}"] = refusal
        assert (await call("GET", "registry://shop:8080/")).status == 200


async def test_a_url_without_a_name_gets_a_helpful_error() -> None:
    async with stage("aiohttp") as (_, call):  # httpx refuses it itself.
        with pytest.raises(InvalidRequest, match="registry://NAME/PATH"):
            await call("GET", "registry:///orders")


async def test_a_token_that_may_not_list_names_is_enough(opened: Open) -> None:
    async with service() as shop, opened() as (registry, call):
        lists(registry, {"shop": [shop.listed()]})
        refusal = {"code": "not_permitted", "detail": "no"}
        registry.answers["GET /services"] = (403, refusal)
        assert (await call("GET", "registry://shop/")).status == 200


# -- headers, redirects and cookies


async def test_an_instance_gets_its_own_address_as_host(opened: Open) -> None:
    async with service() as shop, opened() as (registry, call):
        lists(registry, {"shop": [shop.listed()]})
        await call("GET", "registry://shop/")
        await call("GET", "registry://shop/", headers={"Host": "shop.example.com"})
        await call("GET", "registry://shop/", headers={"Host": "shop"})

    assert [one.headers["Host"] for one in shop.seen] == [
        shop.address,
        "shop.example.com",
        "shop",
    ]


@pytest.mark.parametrize("is_absolute", [False, True])
async def test_redirects_within_the_service_keep_credentials_and_cookies(
    opened: Open, is_absolute: bool
) -> None:
    def answer(request: web.Request) -> web.Response:
        if request.path != "/login":
            return web.Response(text="home")
        base = f"http://{request.headers['Host']}" if is_absolute else ""
        headers = {"Location": f"{base}/home?page=1", "Set-Cookie": "sid=a/b=; Path=/"}
        return web.Response(status=303, headers=headers)

    async with service(answer) as shop, opened() as (registry, call):
        lists(registry, {"shop": [shop.listed()]})
        headers = {"Authorization": "Bearer secret"}
        reply = await call("POST", "registry://shop/login", headers=headers, body=b"me")

    assert reply.text == "home"
    assert shop.lines == ["POST /login", "GET /home?page=1"]
    assert shop.seen[1].headers["Authorization"] == "Bearer secret"
    assert shop.seen[1].headers["Cookie"] == "sid=a/b="


async def test_redirects_to_other_hosts_get_no_credentials(opened: Open) -> None:
    async with service() as other, opened() as (registry, call):
        to = {"Location": f"http://{other.address}/new", "Set-Cookie": "sid=1; Path=/"}
        async with service(lambda _: web.Response(status=302, headers=to)) as shop:
            lists(registry, {"shop": [shop.listed()]})
            headers = {"Authorization": "Bearer secret"}
            reply = await call("GET", "registry://shop/old", headers=headers)

    assert (reply.status, other.lines) == (200, ["GET /new"])
    assert not {"Authorization", "Cookie"} & other.seen[0].headers.keys()
    assert other.seen[0].headers["Host"] == other.address


@pytest.mark.slow
@pytest.mark.parametrize(
    "attributes", ["", "; Path=/; HttpOnly", "; Domain=shop.example.com; Path=/"]
)
async def test_cookies_belong_to_the_service(opened: Open, attributes: str) -> None:
    """A session that one instance began goes on at the others, and nowhere else."""

    def answer(request: web.Request) -> web.Response:
        text = request.headers.get("Cookie", "")
        return web.Response(text=text, headers={"Set-Cookie": f"sid=a/b={attributes}"})

    async with (
        service(answer) as one,
        service(answer, host="localhost") as two,
        service() as other,
        opened() as (registry, call),
    ):
        others = ("other", "shop", "new.eu.shop", "eu.shop:80")
        lists(
            registry,
            {name: [other.listed()] for name in others}
            | {"eu.shop": [one.listed(), two.listed()]},
        )
        replies = [await call("GET", "registry://eu.shop/") for _ in range(4)]
        for name in others:
            await call("GET", f"registry://{name}/")

    assert [reply.text for reply in replies] == ["", *["sid=a/b="] * 3]
    assert len(one.seen) == len(two.seen) == 2
    assert ["Cookie" in seen.headers for seen in other.seen] == [False] * 4


# -- failures


async def test_requests_go_to_another_instance_if_one_cannot_be_reached(
    opened: Open, tmp_path: Path
) -> None:
    upload = tmp_path / "upload"
    upload.write_bytes(b"x" * 5_000)
    async with service() as shop, opened() as (registry, call):
        lists(registry, {"shop": [DEAD, shop.listed()]})
        for _ in range(2):  # One of them begins with the dead instance.
            with upload.open("rb") as file:
                reply = await call("POST", "registry://shop/", body=file)
            assert reply.status == 200
        await until(lambda: bool(reported(registry, Service(port=refusing_port()))))

    assert [one.body for one in shop.seen] == [b"x" * 5_000] * 2
    assert reported(registry, Service(port=refusing_port())) == {"connect_error": 1}


@contextmanager
def silent() -> Iterator[int]:
    """Yield a port where connections are never made, as behind a firewall."""
    with socket.socket() as listening, socket.socket() as one, socket.socket() as two:
        listening.bind((LOOPBACK, 0))
        listening.listen(0)
        for filling in (one, two):
            filling.setblocking(False)
            filling.connect_ex(listening.getsockname())
        yield listening.getsockname()[1]


@pytest.mark.slow
async def test_a_silent_instance_leaves_time_for_others(opened: Open) -> None:
    with silent() as port:
        async with service() as shop, opened() as (registry, call):
            hanging = {"service_id": "hanging", "host": LOOPBACK, "port": port}
            lists(registry, {"shop": [hanging, shop.listed()]})
            for _ in range(2):
                reply = await call("POST", "registry://shop/", connect_s=3.0)
                assert reply.status == 200

    assert len(shop.seen) == 2


@pytest.mark.slow
@pytest.mark.parametrize("method", ["GET", "HEAD", "OPTIONS", "POST", "PUT", "DELETE"])
async def test_only_safe_requests_are_repeated_after_they_were_sent(
    opened: Open, method: str
) -> None:
    async with (
        service(lambda _: None) as one,
        service(lambda _: None) as two,
        service(lambda _: None) as three,
        service(lambda _: None) as four,
        opened() as (registry, call),
    ):
        services = (one, two, three, four)
        lists(registry, {"shop": [one.listed() for one in services]})
        with pytest.raises(Exception, match=r"(?i)disconnected") as raised:
            await call(method, "registry://shop/")
        counts = sorted(len(one.seen) for one in services)

    assert not isinstance(raised.value, NoInstance)
    is_safe = method in ("GET", "HEAD", "OPTIONS")
    assert counts == ([0, 1, 1, 1] if is_safe else [0, 0, 0, 1])


async def test_a_kept_connection_that_was_closed_is_no_failure_of_a_read(
    opened: Open,
) -> None:
    is_answered = iter([True, False, True])
    async with (
        service(lambda _: web.Response() if next(is_answered) else None) as shop,
        opened() as (registry, call),
    ):
        lists(registry, {"shop": [shop.listed()]})
        statuses = [(await call("GET", "registry://shop/")).status for _ in range(2)]

    assert (statuses, len(shop.seen)) == ([200, 200], 3)


@pytest.mark.usefixtures("_quick_reports")
async def test_instances_are_judged_by_their_answers(opened: Open) -> None:
    status = {"/ok": 200, "/missing": 404, "/busy": 429, "/broken": 500}

    def answer(request: web.Request) -> web.Response:
        return web.Response(status=status[request.path])

    async with service(answer) as shop, opened() as (registry, call):
        lists(registry, {"shop": [shop.listed()]})
        for path, expected in status.items():
            assert (await call("GET", f"registry://shop{path}")).status == expected
        await until(lambda: "error" in reported(registry, shop))

    assert reported(registry, shop) == {"ok": 2, "error": 1}


@pytest.mark.usefixtures("_quick_reports")
async def test_an_answer_that_breaks_off_is_a_failure(opened: Open) -> None:
    class Broken(web.StreamResponse):
        async def write_eof(self, data: bytes = b"") -> None:
            await self.write(b"half")
            assert self._req is not None
            assert self._req.transport is not None
            self._req.transport.close()

    async with (
        service(lambda _: Broken(headers={"Content-Length": "8"})) as shop,
        opened() as (registry, call),
    ):
        lists(registry, {"shop": [shop.listed()]})
        with pytest.raises(Exception):  # noqa: B017, PT011 - each library has its own
            await call("GET", "registry://shop/")
        await until(lambda: bool(reported(registry, shop)))

    assert reported(registry, shop) == {"error": 1}


# -- https, proxies, other URLs


async def test_an_instance_that_speaks_https_is_called_so(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    issued = authority.issue("shop", dns=("localhost",))
    server = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    server.load_cert_chain(issued.cert_file, issued.key_file)
    trusting = ssl.create_default_context(cafile=str(authority.ca_file))
    session = {"Set-Cookie": "sid=1; Secure"}
    for name in CALLERS:
        async with (
            service(
                lambda _: web.Response(headers=session), host="localhost", tls=server
            ) as shop,
            stage(name, trusting) as (registry, call),
        ):
            lists(registry, {"shop": [shop.listed(metadata={"scheme": "https"})]})
            for _ in range(2):
                assert (await call("GET", "registry://shop/")).status == 200
        assert shop.seen[1].headers["Cookie"] == "sid=1"


async def test_a_failed_tls_handshake_is_a_failed_connection(opened: Open) -> None:
    async with service() as plain, service() as shop, opened() as (registry, call):
        wrong = plain.listed(metadata={"scheme": "https"})
        lists(registry, {"shop": [wrong, shop.listed()]})
        for _ in range(2):
            assert (await call("POST", "registry://shop/")).status == 200

    assert (plain.lines, shop.lines) == ([], ["POST /"] * 2)


async def test_instances_are_called_without_the_proxy_of_the_environment(
    opened: Open, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("HTTP_PROXY", "http_proxy", "ALL_PROXY"):
        monkeypatch.setenv(name, f"http://{LOOPBACK}:{refusing_port()}")
    async with service() as shop, opened() as (registry, call):
        lists(registry, {"shop": [shop.listed()]})
        assert (await call("GET", "registry://shop/")).status == 200


async def test_other_urls_are_called_as_always(opened: Open) -> None:
    async with service() as plain, opened() as (registry, call):
        assert (await call("GET", f"http://{plain.address}/total")).status == 200

    assert plain.lines == ["GET /total"]
    assert not registry.asked
