"""What a caller sends reaches the instance, and the reverse."""

import asyncio
import random
import re
import ssl
from dataclasses import replace
from socket import create_server

import aiohttp
import h11
import pytest
from aiohttp import web

from bench.launchers.certificates import Authority
from bench.launchers.ports import LOOPBACK
from registry.client.calling.names import UrlName
from tests.integration.registry.proxy.bed import (
    END_OF_HEAD,
    proxying,
    raw_instance,
    read_message,
    says,
)
from tests.support.examples import examples
from tests.support.services.calling import Service, lists, reported, service
from tests.support.until import until

pytestmark = pytest.mark.slow
CHUNKED = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"
SWITCHED = b"HTTP/1.1 101 OK\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n"
WEBSOCKET = {"Connection": "keep-alive, Upgrade", "Upgrade": "websocket"}
METHODS = "GET HEAD POST PUT PATCH DELETE OPTIONS TRACE PROPFIND PURGE QUERY"
PATH_PARTS = "/ // a %2F %2f %zz .. /../ ? ?? &x=%20+ ;v=1 @ | {x} %41"
SIZES = (0, 1, 1_000, 65_536, 65_537, 700_000)
END_TO_END = (
    (b"Set-Cookie", b"a=1; Path=/"),
    (b"set-cookie", b'b="2"'),
    (b"Authorization", b"Bearer of-the-caller"),
    (b"Content-Encoding", b"gzip"),
    (b"x-NAME", b"M\xfcller"),
    (b"X-Name", "Müller".encode()),
    (b"X-Registry-Key", b"\xff"),
    (b"X-Empty", b""),
    (b"Cookie", b"x" * 12_000),
)
HOP_BY_HOP = [
    (b"Connection", b"X-Hop, Content-Length"),
    (b"X-Hop", b"1"),
    (b"Keep-Alive", b"timeout=5"),
    (b"Proxy-Authorization", b"secret"),
]


def random_message(rng):
    """Return the headers that must arrive, all headers, and a body."""
    kept, body = (
        rng.sample(END_TO_END, rng.randrange(6)),
        rng.randbytes(rng.choice(SIZES)),
    )
    sized = (b"Content-Length", b"%d" % len(body))
    framing = rng.choice([sized, (b"Transfer-Encoding", b"chunked")])
    return kept, [*kept, framing, *rng.choice([[], HOP_BY_HOP])], body


def arrived(head):
    own = (b"Host", b"Content-Length", b"Transfer-Encoding")
    return [line for line in head.headers.raw_items() if line[0] not in own]


async def send(rng, parser, writer, head, body):
    events = [head, *([h11.Data(data=body)] if body else []), h11.EndOfMessage()]
    data = b"".join(map(parser.send, events))
    cut = rng.randrange(len(data))
    writer.write(data[:cut])
    await asyncio.sleep(0)
    writer.write(data[cut:])


async def test_random_messages_arrive_unchanged_on_kept_connections():
    rng, seen = random.Random(1), []

    async def talk(reader, writer):
        while True:
            parser = h11.Connection(h11.SERVER)
            seen.append(await read_message(parser, reader))
            await send(rng, parser, writer, response, back)

    async with (
        raw_instance(talk) as shop,
        proxying(shop, by_host=True) as proxy,
        proxy.connection() as (reader, writer),
    ):
        for _ in range(examples(600)):
            method, status = (
                rng.choice(METHODS.split()),
                rng.choice([200, 204, 304, 404, 500]),
            )
            path = "/" + "".join(rng.choices(PATH_PARTS.split(), k=rng.randrange(5)))
            kept_back, headers, back = random_message(rng)
            response = h11.Response(status_code=status, headers=headers, reason=b"Fine")
            back = b"" if method == "HEAD" or status in (204, 304) else back
            kept, headers, body = random_message(rng)
            host, prefix = rng.choice(
                [(proxy.host, "/shop"), ("shop", ""), ("shop", "http://shop")]
            )
            request = h11.Request(
                method=method, target=prefix + path, headers=[("Host", host), *headers]
            )
            parser = h11.Connection(h11.CLIENT)

            await send(rng, parser, writer, request, body)
            answer, got_back = await read_message(parser, reader)

            assert (answer.status_code, answer.reason) == (status, b"Fine")
            assert (arrived(answer), got_back) == (kept_back, back)
            head, got = seen.pop()
            assert (head.method.decode(), head.target.decode()) == (method, path)
            assert (arrived(head), got, seen) == (kept, body, [])
            assert dict(head.headers)[b"host"].decode() == shop.address


async def test_event_stream_is_reported_at_once_and_outlasts_the_time_out():
    more = asyncio.Event()

    async def talk(reader, writer):
        await says(b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\r\n")(
            reader, writer
        )
        await more.wait()
        await asyncio.sleep(1)
        writer.write(b"data: 1\n\n")

    async with raw_instance(talk) as shop, proxying(shop, timeout_s=1) as proxy:
        asking = asyncio.create_task(proxy.ask("GET /shop/"))
        await until(lambda: reported(proxy.registry, shop))
        more.set()
        assert (await asking).body == b"data: 1\n\n"
    assert reported(proxy.registry, shop) == {"ok": 1}


@pytest.mark.parametrize("rest", [b"", b"not a chunk\r\n"])
@pytest.mark.parametrize("version", [b"1.0", b"1.1"])
async def test_broken_answer_never_looks_complete(rest, version):
    seen = asyncio.Event()

    async def talk(reader, writer):
        await says(CHUNKED + b"4\r\nhalf\r\n")(reader, writer)
        await seen.wait()
        writer.write(rest)

    async with raw_instance(talk) as shop, proxying(shop) as proxy:
        head = proxy.head("GET /shop/").replace(b"HTTP/1.1", b"HTTP/" + version)
        async with proxy.connection(head) as (reader, _):
            await reader.readuntil(b"half")
            seen.set()
            if version == b"1.1":
                assert await reader.read() == b"\r\n"
            else:
                with pytest.raises(ConnectionResetError):
                    await reader.read()
    assert reported(proxy.registry, shop) == {"error": 1}


async def test_websocket_passes_frames_and_its_close_code():
    async def echo(request):
        assert request.headers["Origin"] == f"http://{request.host}"
        socket = web.WebSocketResponse(protocols=["chat"])
        await socket.prepare(request)
        await socket.send_str("hello")
        await socket.send_bytes(await socket.receive_bytes())
        await socket.close(code=4001)
        return socket

    server = await asyncio.get_running_loop().create_server(
        web.Server(echo), LOOPBACK, 0
    )
    shop, large = (
        Service(port=server.sockets[0].getsockname()[1]),
        random.Random(1).randbytes(2**21),
    )
    async with server, proxying(shop) as proxy, aiohttp.ClientSession() as session:
        own = f"http://{proxy.host}"
        async with session.ws_connect(
            f"{own}/shop/", protocols=["chat"], origin=own, compress=15
        ) as socket:
            assert (await socket.receive_str(), socket.protocol) == ("hello", "chat")
            await until(lambda: reported(proxy.registry, shop))
            await socket.send_bytes(large)
            assert await socket.receive_bytes() == large
            assert (await socket.receive()).data == 4001


async def test_last_bytes_of_a_websocket_reach_the_instance():
    got = asyncio.Queue()

    async def talk(reader, writer):
        await says(SWITCHED + b"first")(reader, writer)
        got.put_nowait(len(await reader.read()))

    async with (
        raw_instance(talk) as shop,
        proxying(shop) as proxy,
        proxy.connection(proxy.head("GET /shop/", WEBSOCKET)) as (reader, writer),
    ):
        await reader.readuntil(b"first")
        writer.write(bytes(9_000_000))
        writer.close()
        assert await got.get() == 9_000_000


async def test_https_instance_is_verified_and_its_last_chunks_arrive(tmp_path):
    authority = Authority(tmp_path)
    issued = authority.issue("shop", dns=("localhost",))
    own = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    own.load_cert_chain(issued.cert_file, issued.key_file)
    trusting = ssl.create_default_context(cafile=authority.ca_file)
    chunks = (b"3e8\r\n" + bytes(1_000) + b"\r\n") * 200 + b"0\r\n\r\n"
    answers = []
    async with raw_instance(says(CHUNKED + chunks), own) as shop:
        listed = shop.listed(host="localhost", metadata={"scheme": "https"})
        for tls in (None, trusting):
            async with proxying(instance_tls=tls) as proxy:
                del proxy.registry.headers["X-Registry-Policy"]
                lists(proxy.registry, {"pay": [listed]})
                answers.append(await proxy.ask("GET /pay/"))

    assert "--instance-ca-file" in answers[0].detail
    assert answers[1].body == bytes(200_000)


async def test_cookie_gets_the_prefix_only_where_it_needs_it():
    def set_cookie(request):
        return web.Response(headers={"Set-Cookie": request.headers["Set"]})

    async with service(set_cookie) as shop, proxying(shop) as proxy:
        for path, more, expected in [
            ("/app", {}, ["/shop/app"]),
            ("/shopping/", {}, ["/shop/shopping/"]),
            ("/", {}, ["/"]),
            ("", {}, [""]),
            ("/shop/", {}, ["/shop/"]),
            ("/shop/x", {}, ["/shop/shop/x", "/shop/x"]),
            ("/app", {"X-Forwarded-For": "192.0.2.1"}, ["/shop/app", "/app"]),
            ("/app", {"User-Agent": "Mozilla/5.0"}, ["/shop/app", "/app"]),
        ]:
            head = proxy.head("GET /shop/", {"Set": f"path=/a; PATH={path}; x"} | more)
            async with proxy.connection(head) as (reader, _):
                got = (await reader.readuntil(END_OF_HEAD)).decode()
            assert re.findall("Cookie: path=/a; PATH=(.*); x", got) == expected
        as_nginx = b"GET /shop/ HTTP/1.0\r\nHost: a\r\nSet: a=b; Path=/app\r\n\r\n"
        async with proxy.connection(as_nginx) as (reader, _):
            assert b"Path=/app" in await reader.readuntil(END_OF_HEAD)


async def test_own_port_keeps_path_and_host_and_opens_nothing_else():
    def echo(request):
        return web.Response(text=request.host + request.raw_path)

    own = create_server((LOOPBACK, 0))
    ports = {own: UrlName("shop", is_exact=True)}
    async with (
        service(echo) as shop,
        proxying(shop, http_ports=ports, offered=["pay"], by_host=True) as shared,
    ):
        proxy = replace(shared, port=own.getsockname()[1])
        for path in ("/", "/-/ready", "//pay/%2F?a"):
            answer = await proxy.ask(f"GET {path}", {"Host": "pay:1"})
            assert answer.body.decode() == f"pay:1{path}"
        for page in (
            {"Sec-Fetch-Site": "cross-site"},
            {"Sec-Fetch-Site": "same-origin", "Host": f"example.com:{proxy.port}"},
        ):
            assert (await proxy.ask("GET /", page)).error == "sent_by_page"
        assert (await shared.ask("GET /shop/")).error == "not_offered"


async def test_own_port_does_not_call_itself():
    own = create_server((LOOPBACK, 0))
    port, ports = own.getsockname()[1], {own: UrlName("shop", is_exact=True)}
    async with proxying(Service(port=port), http_ports=ports) as proxy:
        assert "own port" in (await replace(proxy, port=port).ask("GET /")).detail
