"""A small real service: HTTP at a free port, registered for as long as it runs.

It ends with its standard input, and so with the process that started it.
"""

import asyncio
import sys

from aiohttp import web

from registry.client import AsyncRegistry

LOOPBACK = "127.0.0.1"
TTL_S = 10.0


async def serve(name: str) -> None:
    """Serve; the replicas are those of ``SERVICE_REGISTRY_URL``."""

    async def answer(request: web.Request) -> web.Response:
        return web.json_response({"service": name, "path": request.path})

    app = web.Application()
    app.router.add_get("/{path:.*}", answer)
    runner = web.AppRunner(app, access_log=None)
    await runner.setup()
    site = web.TCPSite(runner, LOOPBACK, 0)
    await site.start()
    port = runner.addresses[0][1]
    async with (
        AsyncRegistry() as registry,
        registry.registered(
            name, host=LOOPBACK, port=port, ttl_s=TTL_S, health_endpoint="/health",
            drain_s=0,
        ),
    ):  # fmt: skip
        sys.stdout.write(f"{port}\n")
        sys.stdout.flush()
        await asyncio.to_thread(sys.stdin.read)
    await runner.cleanup()


if __name__ == "__main__":
    asyncio.run(serve(sys.argv[1]))
