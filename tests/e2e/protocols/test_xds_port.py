"""gRPC's server inside a whole replica: its log, its checks, its stop."""

import asyncio
import json
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import grpc
import pytest
from grpc_health.v1 import health, health_pb2_grpc

from bench.launchers.cluster import ALONE, process_cluster
from bench.launchers.http import ask
from bench.launchers.ports import LOOPBACK, ReservedPorts
from bench.launchers.replica import environment
from bench.launchers.waiting import wait_until
from registry.protocols.xds.resources import ResourceType
from tests.support.processes.duties import register
from tests.support.xds_client import OPTIONS, XdsStream, ports_of

pytestmark = pytest.mark.e2e

BIND = "SERVICE_REGISTRY_XDS_BIND"
WITHOUT_EXTRA = (
    sys.executable,
    "-c",
    "import sys; sys.modules.update(grpc=None, envoy=None, google=None);"
    " from registry.cli import main; main()",
)


@pytest.fixture
def port() -> Iterator[int]:
    ports = ReservedPorts()
    yield ports.take()
    ports.close()


async def test_stream_follows_a_check_by_grpc_and_ends_with_the_replica(
    tmp_path: Path, port: int
) -> None:
    shop, states = grpc.aio.server(), health.aio.HealthServicer()
    health_pb2_grpc.add_HealthServicer_to_server(states, shop)
    shop_port = shop.add_insecure_port(f"{LOOPBACK}:0")
    await shop.start()
    check = {"kind": "grpc", "interval_seconds": 1, "timeout_seconds": 1, "failures": 1}
    settings = {BIND: f"{LOOPBACK}:{port}"}
    try:
        with process_cluster(tmp_path, size=1, settings=lambda _: settings) as cluster:
            replica = cluster[ALONE]
            _, browser = await asyncio.open_connection(LOOPBACK, port)
            browser.write(b"GET / HTTP/1.1\r\nHost: wrong-port\r\n\r\n")
            browser.close()
            async with grpc.aio.insecure_channel(settings[BIND], OPTIONS) as channel:
                stream = XdsStream(channel)
                await stream.ask(ResourceType.ENDPOINTS, "shop")
                assert ports_of(await stream.take()) == {"shop": []}
                register(replica.url, "shop", LOOPBACK, shop_port, check=check)
                assert ports_of(await stream.take()) == {"shop": [shop_port]}
                await states.enter_graceful_shutdown()
                assert ports_of(await stream.take()) == {"shop": []}
                assert b"Not described" not in ask(replica.url, "/metrics").body

                replica.send(signal.SIGTERM)
                code, reason = await stream.end()
                assert await asyncio.to_thread(replica.wait) == 0
    finally:
        await shop.stop(None)

    assert (code, "shutting down" in reason) == ("UNAVAILABLE", True)
    lines = [json.loads(line) for line in replica.log.read_text().splitlines()]
    assert lines[-1]["message"] == "Stopped"


def test_why_names_a_host_that_xds_leaves_out(tmp_path: Path) -> None:
    # c-ares asks no name server for this domain (RFC 7686).
    host = "shop-7d9f.onion"
    with process_cluster(tmp_path, size=1) as cluster:
        url = cluster[ALONE].url
        register(url, "shop", host, 80)
        asked = {"resource_names": ["shop"]}
        ask(url, "/v3/discovery:endpoints", method="POST", body=asked)

        def findings() -> list[dict[str, str]]:
            return json.loads(ask(url, "/why?q=shop").body)["findings"]

        wait_until(findings, "a finding")
        (finding,) = findings()

    assert (finding["code"], host in finding["text"]) == ("unresolved", True)


def test_without_the_extra_only_rest_is_served(tmp_path: Path, port: int) -> None:
    with process_cluster(tmp_path, size=1, start=False) as cluster:
        replica = cluster[ALONE]
        replica.command = (*WITHOUT_EXTRA, "serve")
        replica.start()
        wait_until(lambda: replica.is_ready, "the start")
        reply = ask(replica.url, "/v3/discovery:clusters", method="POST", body={})
        assert reply.status == 200
        replica.end()

        replica.settings[BIND] = f"{LOOPBACK}:{port}"
        replica.start()
        assert replica.wait() == 1
        (refusal,) = replica.logged("Cannot start")
        checked = subprocess.run(
            (*WITHOUT_EXTRA, "config", "check"),
            env=environment(replica.settings),
            capture_output=True,
            text=True,
            check=False,
        )

    assert "[server,grpc]" in str(refusal["reason"])
    assert checked.returncode != 0
    assert "[server,grpc]" in checked.stderr
