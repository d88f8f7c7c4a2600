"""Checks by grpc.health.v1, and servers that do not speak it."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import grpc
from grpc_health.v1 import health_pb2

from bench.launchers.ports import refusing_port
from tests.integration.registry.health.probes import servers
from tests.integration.registry.health.probes.contract import ProbeContract
from tests.integration.registry.health.probes.grpc_server import grpc_serving
from tests.support.until import STEP_DEADLINE_S

STATUS = health_pb2.HealthCheckResponse


class TestGrpc(ProbeContract):
    kind = "grpc"

    @asynccontextmanager
    async def healthy(self) -> AsyncIterator[int]:
        async with grpc_serving() as port:
            yield port


async def test_only_serving_passes() -> None:
    statuses = {"pay": STATUS.SERVING, "mail": STATUS.NOT_SERVING}
    async with grpc_serving(**statuses) as port, servers.prober() as prober:
        results = [
            await prober.probe(servers.target(port, "grpc", path=service))
            for service in ("pay", "mail", "none")
        ]

    assert [r.passed for r in results] == [True, False, False]
    assert [r.cause for r in results] == [
        "SERVING",
        "NOT_SERVING",
        "unknown to grpc.health.v1",
    ]


async def test_server_without_the_health_service_fails_with_a_cause() -> None:
    server = grpc.aio.server()
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    async with servers.prober() as prober:
        result = await prober.probe(servers.target(port, "grpc"))
    await server.stop(None)

    assert result.cause == "no grpc.health.v1 service"


async def test_server_that_is_not_grpc_fails_in_time() -> None:
    async def silent(reader: servers.Reader, writer: servers.Writer) -> None:
        await reader.read()

    async with (
        servers.answering(b"nonsense\r\n\r\n") as garbage,
        servers.serving(silent) as hanging,
        servers.prober() as prober,
    ):
        results = [
            await prober.probe(servers.target(s.port, "grpc", timeout_s=0.5))
            for s in (garbage, hanging)
        ]

    assert results[0].cause in ("not gRPC, or closed", "timed out after 0.5 s")
    assert results[1].cause == "timed out after 0.5 s"


async def test_hanging_connection_ends_with_its_probe() -> None:
    is_over = asyncio.Event()

    async def hang(reader: servers.Reader, writer: servers.Writer) -> None:
        if await reader.read():
            is_over.set()

    async with servers.serving(hang) as running, servers.prober() as prober:
        await prober.probe(servers.target(running.port, "grpc", timeout_s=0.3))

        async with asyncio.timeout(STEP_DEADLINE_S):
            await is_over.wait()


async def test_unknown_kind_does_not_count_against_the_target() -> None:
    async with servers.prober() as prober:
        result = await prober.probe(servers.target(refusing_port(), "smtp"))

    assert "install the extra [grpc]" in result.cause
    assert result.is_inconclusive
