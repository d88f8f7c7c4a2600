"""Clients that invent names without end, for the tests of a replica's memory.

Each story takes a number, makes all its names of it, and leaves nothing alive behind.
It asserts every answer, as a replica must not save memory by refusing or forgetting.
"""

import asyncio
import os
import ssl
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from itertools import count, takewhile
from urllib.parse import urlsplit

import orjson

from bench.launchers.http import login_of

ANSWER_WITHIN_S = 60
INSTANCES_OF_SERVICE = 5
# With its key, 59,000 such values nearly fill the store of a replica of 512 MiB.
VALUE_BYTES = 1_024


class MemoryFull(AssertionError):
    """A replica has refused a write with `memory_full`."""


class Client:
    """One connection for HTTP, and one for DNS. It needs less CPU than a library."""

    def __init__(self, connect_http, connect_dns, login):
        self._connect_http, self._http = connect_http, None
        self._connect_dns, self._dns = connect_dns, None
        self._login = "".join(f"{name}: {value}\r\n" for name, value in login.items())

    async def ask(self, method, path, body=b"", caller="churn", statuses=()):
        reader, writer = self._http = self._http or await self._connect_http()
        data = body if isinstance(body, bytes) else orjson.dumps(body)
        head = (
            f"{method} {path} HTTP/1.1\r\nHost: localhost\r\n{self._login}"
            f"X-Registry-Caller: {caller}\r\nAccept: application/json\r\n"
            f"Content-Type: application/json\r\nContent-Length: {len(data)}\r\n\r\n"
        )
        writer.write(head.encode() + data)
        top = (await reader.readuntil(b"\r\n\r\n")).lower()
        length = top.partition(b"content-length: ")[2].partition(b"\r")[0]
        parts = [await reader.readexactly(int(length or 0))]
        while b"chunked" in top and (len(parts) == 1 or parts[-1]):
            size = int(await reader.readline(), 16)
            parts.append((await reader.readexactly(size + 2))[:-2])
        if b"connection: close" in top:  # A busy leader sheds its connections.
            writer.transport.abort()
            self._http = None
        status, answer = int(top[9:12]), b"".join(parts)
        if status == 507 and b"fit into a replica's memory" in answer:
            raise MemoryFull(answer)
        assert status < 300 or status in statuses, (method, path, status, answer)
        return answer

    async def records(self, name):
        """Return the number of SRV records of a name."""
        if not self._dns or self._dns[0].at_eof():  # A replica closes an idle one.
            self._dns = await self._connect_dns()
        reader, writer = self._dns
        labels = b"".join(bytes([len(x)]) + x.encode() for x in name.split("."))
        query = b"\0\1\0\0\0\1" + bytes(6) + labels + b"\0\0\x21\0\1"
        writer.write(len(query).to_bytes(2) + query)
        answer = await reader.readexactly(int.from_bytes(await reader.readexactly(2)))
        return int.from_bytes(answer[6:8])


@asynccontextmanager
async def connected(url, dns_port=None):
    """``url`` is as for ``bench.launchers.http``."""
    parts = urlsplit(url)
    tls = ssl.create_default_context() if parts.scheme == "https" else None
    async with AsyncExitStack() as stack:

        async def connect(port, tls=None):
            reader, writer = await asyncio.open_connection(
                parts.hostname, port, ssl=tls
            )
            stack.callback(writer.transport.abort)
            return reader, writer

        http, dns = partial(connect, parts.port, tls), partial(connect, dns_port)
        yield Client(http, dns, login_of(url))


def play(story, numbers, url, dns_port=None, clients=50):
    """Play a story once for each number."""
    left = iter(numbers)

    async def one_client():
        async with connected(url, dns_port) as client:
            for number in left:
                async with asyncio.timeout(ANSWER_WITHIN_S):
                    await story(client, number)

    async def all_clients():
        await asyncio.gather(*[one_client() for _ in range(clients)])

    asyncio.run(all_clients())


def fill(story, url):
    """Play a story until the memory is full. Return the numbers that were accepted."""
    accepted, is_full = [], False

    async def until_refused(client, n):
        nonlocal is_full
        try:
            await story(client, n)
            accepted.append(n)
        except MemoryFull:
            is_full = True

    play(until_refused, takewhile(lambda _: not is_full, count()), url)
    return accepted


def host_of(n):
    return f"127.{1 + n // 62_500}.{n // 250 % 250}.{1 + n % 250}"


async def _register(client, name, n, **fields):
    body = {"name": name, "host": host_of(n), "port": 80}
    answer = await client.ask("POST", "/register", body | fields)
    return orjson.loads(answer)["service_id"]


async def _report(client, name, n, caller="churn"):
    call = {"service": name, "instance": f"{host_of(n)}:80", "latency_ms": 1 + n % 90}
    await client.ask("POST", "/report", call | {"outcome": "success"}, caller)


async def _read(client, name, n, caller="churn"):
    """Read a service by every protocol. It must have the instance of this number."""
    host = host_of(n).encode()
    for path in ("/services/", "/v1/health/service/", "/eureka/apps/"):
        assert host in await client.ask("GET", path + name, caller=caller), path + name
    names = {"resource_names": [name], "node": {"id": caller, "cluster": caller}}
    assert host in await client.ask("POST", "/v3/discovery:endpoints", names)
    assert await client.records(f"{name}.service.consul")
    await client.ask("GET", f"/route/{name}", caller=caller)


# -- what stays


async def add_instance(client, n):
    name = f"steady-{n // INSTANCES_OF_SERVICE}"
    await _register(client, name, n, ttl_seconds=0, version="v1", tags=["http"])


async def read_steady_service(client, n):
    await _read(client, f"steady-{n}", n * INSTANCES_OF_SERVICE)


async def add_key(client, n):
    await client.ask("PUT", f"/v1/kv/steady/{n // 100}/{n}", os.urandom(VALUE_BYTES))


async def add_session(client, n):
    await client.ask("PUT", "/v1/session/create", {"Name": f"s-{n}", "TTL": "24h"})


# -- what leaks


async def _leak(client, n, name="leak", **fields):
    await _register(
        client, name, n, service_id=f"{n:036}", ttl_seconds=86_400, **fields
    )


async def leak_small(client, n):
    await _leak(client, n)


async def leak_service(client, n):
    await _leak(client, n, f"job-{n}")


async def leak_large(client, n):
    await _leak(client, n, metadata={f"k{i}": os.urandom(480).hex() for i in range(8)})


async def leak_many_values(client, n):
    metadata = {f"k{n}-{i}": f"{n}-{i}" for i in range(44)}
    await _leak(client, n, metadata=metadata, tags=[f"t{n}-{i}" for i in range(16)])


async def leak_checked(client, n):
    """An instance of Consul with two named checks, in a service of five."""
    host = host_of(n)
    checks = [{"TTL": "24h"}, {"HTTP": f"http://{host}:9/", "Interval": "300s"}]
    name, meta = f"leak-{n // INSTANCES_OF_SERVICE}", {"pod": f"pod-{n}"}
    service = {"ID": f"{n:036}", "Name": name, "Address": host, "Port": 9}
    body = service | {"Tags": ["http", "v1"], "Meta": meta, "Checks": checks}
    await client.ask("PUT", "/v1/agent/service/register", body)


async def remove_leak(client, n):
    await client.ask("DELETE", f"/deregister/{n:036}")


# -- what comes and goes


async def expiring_large_instance(client, n):
    metadata = {f"k{i}": os.urandom(480).hex() for i in range(8)}
    await _register(client, "silent", n, ttl_seconds=1, metadata=metadata)


async def short_lived_service(client, n):
    name = f"job-{n}"
    service_id = await _register(client, name, n)
    assert host_of(n).encode() in await client.ask("GET", f"/services/{name}")
    await _report(client, name, n)
    await client.ask("DELETE", f"/deregister/{service_id}")


async def expiring_service(client, n):
    await _register(client, f"silent-{n}", n, ttl_seconds=1)


async def every_name(client, n):
    for story in (_service, _consul, _eureka, _keys_and_locks, _unknown_names):
        await story(client, n)


async def _service(client, n):
    name, caller = f"Own-{n}", f"caller-{n}"
    labels = {"version": f"v{n}", "zone": f"z{n}", "tags": [f"t{n}"]}
    service_id = await _register(client, name, n, metadata={f"k{n}": "v"}, **labels)
    await client.ask("PUT", f"/services/{name}/policy", {"retry": {"attempts": 2}})
    await _read(client, name, n, caller)
    await client.ask("GET", f"/services/{name}?tag=t{n}", caller=caller)
    await client.ask("GET", f"/services/{name}/routing", caller=caller)
    await client.ask("POST", f"/heartbeat/{service_id}")
    await _report(client, name, n, caller)
    await client.ask("DELETE", f"/services/{name}/policy")
    await client.ask("DELETE", f"/deregister/{service_id}?crashed=signal-{n}")


async def _consul(client, n):
    node = {"Node": f"node-{n}", "Address": host_of(n)}
    service = {"ID": f"id-{n}", "Service": f"consul-{n}", "Port": 81, "Tags": [f"c{n}"]}
    check = {"CheckID": f"check-{n}", "ServiceID": f"id-{n}", "Status": "passing"}
    entry = node | {"Service": service, "Check": check}
    await client.ask("PUT", "/v1/catalog/register", entry)
    assert f"id-{n}".encode() in await client.ask("GET", f"/v1/catalog/node/node-{n}")
    assert await client.records(f"c{n}.consul-{n}.service.consul")
    await client.ask("PUT", "/v1/catalog/deregister", node)


async def _eureka(client, n):
    host, app = host_of(n), f"APP-{n}"
    instance = {
        "instanceId": f"i-{n}",
        "app": app,
        "hostName": host,
        "ipAddr": host,
        "vipAddress": f"vip-{n}",
        "status": "UP",
        "port": {"$": 82, "@enabled": "true"},
        "dataCenterInfo": {"name": "MyOwn"},
    }
    await client.ask("POST", f"/eureka/apps/{app}", {"instance": instance})
    assert host.encode() in await client.ask("GET", f"/eureka/vips/vip-{n}")
    await client.ask("DELETE", f"/eureka/apps/{app}/i-{n}")


async def _keys_and_locks(client, n):
    terms = {"Name": f"s{n}", "TTL": "60s", "Behavior": "delete", "LockDelay": "1s"}
    session = orjson.loads(await client.ask("PUT", "/v1/session/create", terms))["ID"]
    assert b"true" in await client.ask("PUT", f"/v1/kv/f{n}/k?acquire={session}", b"v")
    await client.ask("GET", f"/v1/kv/f{n}/k")
    await client.ask("GET", f"/v1/kv/f{n}/?recurse")
    await client.ask("PUT", f"/v1/session/destroy/{session}")
    lock = f"/locks/lock-{n}/{n:032}"
    await client.ask("PUT", lock, {"holder": f"h{n}", "ttl_seconds": 60})
    await client.ask("DELETE", lock)


async def _unknown_names(client, n):
    for path in (
        f"/services/no-{n}",
        f"/v1/health/service/no-{n}?filter=Service.Port=={n}",
        f"/eureka/apps/no-{n}",
        f"/v1/kv/no-{n}",
    ):
        await client.ask("GET", path, caller=f"lost-{n}", statuses=(404,))
    assert not await client.records(f"no-{n}.service.consul")
