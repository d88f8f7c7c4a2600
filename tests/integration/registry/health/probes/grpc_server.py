"""A server of grpc.health.v1 on loopback."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import grpc
from grpc_health.v1 import health, health_pb2_grpc


@asynccontextmanager
async def grpc_serving(
    credentials: object = None, **statuses: int
) -> AsyncIterator[int]:
    """Serve these statuses. The server as a whole is healthy."""
    server = grpc.aio.server()
    servicer = health.aio.HealthServicer()
    for service, status in statuses.items():
        await servicer.set(service, status)
    health_pb2_grpc.add_HealthServicer_to_server(servicer, server)
    if credentials is None:
        port = server.add_insecure_port("127.0.0.1:0")
    else:
        port = server.add_secure_port("127.0.0.1:0", credentials)
    await server.start()
    try:
        yield port
    finally:
        await server.stop(None)
