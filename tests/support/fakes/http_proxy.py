"""A proxy before a replica, with the habits that streams of events suffer from."""

import asyncio
import gzip
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field

import aiohttp
from aiohttp import web

from bench.launchers.ports import LOOPBACK

_OWN_HEADERS = {"transfer-encoding", "content-length", "connection", "content-encoding"}
_HTML = "<html><head><title>504 Gateway Time-out</title></head></html>"


@dataclass
class HttpProxy:
    """Forwards requests to ``target``."""

    target: str
    # Forwards complete answers only.
    is_buffering: bool = False
    # Gives up on an answer when nothing came for so long: with a page in HTML, or by
    # cutting the connection if the answer has begun.
    patience_s: float = 60.0
    is_compressing: bool = False
    url: str = ""
    asked: list[str] = field(default_factory=list)

    async def handle(self, request: web.BaseRequest) -> web.StreamResponse:
        """Forward one request."""
        self.asked.append(f"{request.method} {request.path_qs}")
        headers = {k: v for k, v in request.headers.items() if k.lower() != "host"}
        timeout = aiohttp.ClientTimeout(total=None, sock_read=self.patience_s)
        async with (
            aiohttp.ClientSession(timeout=timeout, auto_decompress=False) as session,
            session.request(
                request.method,
                self.target + request.path_qs,
                headers=headers,
                data=await request.read(),
            ) as answer,
        ):
            kept = {
                k: v for k, v in answer.headers.items() if k.lower() not in _OWN_HEADERS
            }
            if self.is_buffering:
                return await self._whole(answer, kept)
            response = web.StreamResponse(status=answer.status, headers=kept)
            await response.prepare(request)
            try:
                async for data in answer.content.iter_any():
                    await response.write(data)
            except TimeoutError:
                assert request.transport is not None
                request.transport.abort()
            return response

    async def _whole(
        self, answer: aiohttp.ClientResponse, headers: dict[str, str]
    ) -> web.Response:
        try:
            body = await answer.read()
        except TimeoutError:
            return web.Response(status=504, text=_HTML, content_type="text/html")
        if self.is_compressing:
            body, headers["Content-Encoding"] = gzip.compress(body), "gzip"
        return web.Response(status=answer.status, body=body, headers=headers)


@asynccontextmanager
async def http_proxy(proxy: HttpProxy) -> AsyncIterator[HttpProxy]:
    """Serve on a free port while the ``with`` lasts."""
    runner = web.ServerRunner(
        web.Server(proxy.handle), shutdown_timeout=0.1, handler_cancellation=True
    )
    await runner.setup()
    site = web.TCPSite(runner, LOOPBACK, 0)
    await site.start()
    proxy.url = f"http://{LOOPBACK}:{runner.addresses[0][1]}"
    try:
        yield proxy
    finally:
        with suppress(asyncio.CancelledError):
            await runner.cleanup()
