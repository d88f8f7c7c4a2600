"""One token leaks xDS clients at a replica with little memory, and another goes on."""

import asyncio
import sys
from contextlib import AsyncExitStack, suppress

import grpc
import pytest

from bench.launchers.cluster import process_cluster
from bench.launchers.http import ask
from bench.launchers.ports import LOOPBACK, reserved_port
from registry.protocols.xds.resources import ResourceType
from registry.support.certificates import authority
from tests.programs import churn
from tests.support.api.key_tokens import entry
from tests.support.api.tokens import bearer
from tests.support.machine.memory_limit import memory_limit, memory_mib
from tests.support.processes.duties import register
from tests.support.xds_client import OPTIONS, XdsStream, ports_of

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.soak,
    pytest.mark.skipif(sys.platform != "linux", reason="needs control groups"),
]

LIMIT_MIB = 200
TOKENS = entry("buggy", discover=["*"]) + entry("shop", register=["*"], discover=["*"])
NAMES = [f"service-{n}" for n in range(200)]
BACKOFF_S = 0.5


@pytest.fixture
def replica(tmp_path, monkeypatch):
    """Yield it, and a function that makes a channel to its xDS port."""
    (tmp_path / "tokens.toml").write_text(TOKENS)
    tls = authority.issue(authority.new_authority("test"), "replica", ["localhost"])
    for file, content in tls.items():
        (tmp_path / file).write_bytes(content)
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / authority.AUTHORITY))
    target = f"{LOOPBACK}:{reserved_port()}"
    settings = {
        "SERVICE_REGISTRY_TOKENS_FILE": str(tmp_path / "tokens.toml"),
        "SERVICE_REGISTRY_TLS_CERT_FILE": str(tmp_path / authority.CERTIFICATE),
        "SERVICE_REGISTRY_TLS_KEY_FILE": str(tmp_path / authority.KEY),
        "SERVICE_REGISTRY_XDS_BIND": target,
    }
    trust = grpc.ssl_channel_credentials(tls[authority.AUTHORITY])
    options = *OPTIONS, ("grpc.ssl_target_name_override", "localhost")
    with (
        memory_limit(LIMIT_MIB) as limited,
        process_cluster(
            tmp_path, size=1, settings=lambda _: settings, start=False
        ) as cluster,
    ):
        (one,) = cluster
        one.url = f"https://shop@localhost:{one.url.rpartition(':')[2]}"
        one.command = (*limited, *one.command)
        cluster.start()
        yield one, lambda: grpc.aio.secure_channel(target, trust, options)


async def add_large(client, n):
    metadata = {f"{k}": f"{n}-{k}".ljust(900, "x") for k in range(8)}
    body = {"name": "big", "host": "10.0.0.1", "port": n, "metadata": metadata}
    await client.ask("POST", "/register", body)


async def test_leaked_streams_and_a_growing_state_stay_within_the_memory(replica):
    one, new_channel = replica
    async with AsyncExitStack() as channels:

        async def watch(token, *names):
            channel = await channels.enter_async_context(new_channel())
            stream = XdsStream(channel, headers=bearer(token))
            await stream.ask(ResourceType.ENDPOINTS, *names)
            with suppress(grpc.aio.AioRpcError):  # ``end`` tells why.
                await stream.take()
            return stream

        kept, leaked = [await watch("shop", "shop") for _ in range(12)], []
        refused = []
        # The leaker gets what fits, although it is refused earlier while it is fast.
        while not refused or memory_mib(one.pid) < 0.85 * LIMIT_MIB:
            assert len(leaked) < 2_000
            more = await asyncio.gather(*(watch("buggy", *NAMES) for _ in range(10)))
            leaked += more
            if refused := [stream for stream in more if stream.call.done()]:
                await asyncio.sleep(BACKOFF_S)
        assert "this client holds the most" in (await refused[0].end())[1]
        kept.append(await watch("shop", "shop"))

        served = [stream for stream in leaked if not stream.call.done()]
        for n in range(1, 3_500, 50):
            if ended := [stream for stream in served if stream.call.done()]:
                break
            await asyncio.to_thread(churn.play, add_large, range(n, n + 50), one.url)
        assert "fill the memory" in (await ended[0].end())[1]

        kept.append(await watch("shop", "shop"))
        register(one.url, "shop", "10.0.0.1", 80)
        for stream in kept:
            assert ports_of(await stream.take()) == {"shop": [80]}
        assert b"memory_short" not in ask(one.url, "/health").body
        assert memory_mib(one.pid, "VmHWM") < LIMIT_MIB
