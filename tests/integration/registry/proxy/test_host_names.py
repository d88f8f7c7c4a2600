"""Host names that get no answer from DNS delay no call to another service."""

import asyncio
import socket

import pytest
import uvloop

from bench.launchers.ports import LOOPBACK
from registry.client.calling.names import url_name
from tests.integration.registry.proxy.bed import proxying, read_answer
from tests.support.fakes.system_names import system_names
from tests.support.services.calling import Service, publish, service
from tests.support.until import until

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("run", [asyncio.run, uvloop.run])
@pytest.mark.parametrize("kind", ["http", "tcp"])
def test_names_that_hang_do_not_delay_another_service(run, kind, monkeypatch):
    # More than the threads of asyncio's default executor, or of libuv.
    dead = [Service(host=f"{n}.localhost", port=1) for n in range(40)]

    async def main():
        names_of = ("shop", "dead") if kind == "tcp" else ()
        listeners = {name: socket.create_server((LOOPBACK, 0)) for name in names_of}
        ports = {at: url_name(name, keeps_case=True) for name, at in listeners.items()}
        writers = []

        async def call(name):
            port = listeners[name].getsockname()[1] if listeners else proxy.port
            reader, writer = await asyncio.open_connection(LOOPBACK, port)
            writers.append(writer)
            writer.write(proxy.head(f"GET /{name}/"))
            return reader

        async with service() as shop:
            shop.host, names.address = "a.localhost", LOOPBACK
            async with proxying(shop, tcp_ports=ports, max_connections=200) as proxy:
                publish(proxy.registry, "dead", *dead)
                try:
                    for _ in range(2 * len(dead)):
                        await call("dead")
                    await until(lambda: len(names.asked) >= len(dead))
                    assert (await read_answer(await call("shop"))).status == 200
                    assert len(names.asked) == len(dead) + 1
                finally:
                    names.released.set()
                    for writer in writers:
                        writer.transport.abort()

    with system_names(monkeypatch) as names:
        run(main())
