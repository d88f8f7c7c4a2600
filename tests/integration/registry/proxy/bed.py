"""A proxy in this process, and callers and instances that deal in plain bytes."""

import asyncio
import json
import socket
import ssl
from contextlib import asynccontextmanager, closing, suppress
from dataclasses import dataclass

import h11
from prometheus_client.parser import text_string_to_metric_families

from bench.launchers.certificates import Authority
from bench.launchers.ports import LOOPBACK
from registry.client import AsyncRegistry
from registry.proxy.server import ProxySettings, serve
from tests.support.fakes.scripted_registry import ScriptedRegistry, scripted_registry
from tests.support.services.calling import Service, publish

OK = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"
END_OF_HEAD = b"\r\n\r\n"
TOKEN = "the-token-of-the-proxy"


@dataclass
class Answer:
    status: int
    headers: dict
    body: bytes

    @property
    def error(self):
        return self.headers.get(b"x-registry-proxy-error", b"").decode()

    @property
    def detail(self):
        return json.loads(self.body)["detail"]


@dataclass
class Proxy:
    registry: ScriptedRegistry
    port: int
    stop: asyncio.Event
    task: asyncio.Task
    client: AsyncRegistry

    @property
    def host(self):
        return f"{LOOPBACK}:{self.port}"

    def head(self, line, headers=None):
        lines = [
            f"{k}: {v}" for k, v in ({"Host": self.host} | (headers or {})).items()
        ]
        return "\r\n".join([f"{line} HTTP/1.1", *lines, "\r\n"]).encode("latin-1")

    @asynccontextmanager
    async def connection(self, first=b""):
        reader, writer = await asyncio.open_connection(LOOPBACK, self.port)
        writer.write(first)
        try:
            yield reader, writer
        finally:
            if not writer.is_closing():
                writer.transport.abort()

    async def ask(self, line, headers=None, body=b""):
        headers = (headers or {}) | ({"Content-Length": len(body)} if body else {})
        async with self.connection(self.head(line, headers) + body) as (reader, _):
            return await read_answer(reader)


async def scrape(proxy):
    text = (await proxy.ask("GET /-/metrics?any")).body.decode()
    return {
        " ".join([name.removeprefix("registry_proxy_"), *labels.values()]): value
        for family in text_string_to_metric_families(text)
        for name, labels, value, *_ in family.samples
    }


async def read_message(parser, reader):
    """Return the next head and body, as h11 reads them."""
    head, pieces = None, []
    while type(event := parser.next_event()) is not h11.EndOfMessage:
        if event is h11.NEED_DATA:
            parser.receive_data(await reader.read(1 << 16))
        elif isinstance(event, h11.Data):
            pieces.append(event.data)
        elif isinstance(event, h11.ConnectionClosed):
            raise EOFError
        else:
            head = event
    return head, b"".join(pieces)


async def read_answer(reader):
    parser = h11.Connection(h11.CLIENT)
    parser.send(h11.Request(method="GET", target="/", headers=[("Host", "any")]))
    head, body = await read_message(parser, reader)
    return Answer(head.status_code, dict(head.headers), body)


@asynccontextmanager
async def proxying(*instances, policy=None, **given):
    """Run a proxy whose registry lists these instances of `shop`."""
    async with (
        scripted_registry() as registry,
        AsyncRegistry(registry.url, token=TOKEN) as client,
    ):
        publish(registry, "shop", *instances, **(policy or {}))
        listener, stop = socket.create_server((LOOPBACK, 0)), asyncio.Event()
        usual = {"timeout_s": 60, "grace_s": 0, "max_connections": 100}
        settings = ProxySettings(listener=listener, **usual | given)
        task = asyncio.create_task(serve(settings, client, stop))
        try:
            yield Proxy(registry, listener.getsockname()[1], stop, task, client)
        finally:
            stop.set()
            await task


@asynccontextmanager
async def raw_instance(talk, tls=None):
    """Run an instance that calls ``talk(reader, writer)`` for each connection."""
    tasks = []

    async def connected(reader, writer):
        tasks.append(asyncio.current_task())
        with closing(writer), suppress(EOFError, OSError, asyncio.CancelledError):
            await talk(reader, writer)

    server = await asyncio.start_server(connected, LOOPBACK, 0, ssl=tls)
    try:
        yield Service(port=server.sockets[0].getsockname()[1])
    finally:
        server.close()
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks)


def contexts(tmp_path):
    authority = Authority(tmp_path)
    issued = authority.issue("shop", dns=("localhost",))
    own = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    own.load_cert_chain(issued.cert_file, issued.key_file)
    return own, ssl.create_default_context(cafile=authority.ca_file)


def says(answer):
    """Return a ``talk`` that sends these bytes after a head, and closes."""

    async def talk(reader, writer):
        await reader.readuntil(END_OF_HEAD)
        writer.write(answer)

    return talk


async def mute(reader, _writer):
    await reader.read()
