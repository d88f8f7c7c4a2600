"""`GET /openapi.json` and `GET /docs`: built at the first request, then cached."""

import asyncio
from functools import cache

from aiohttp import web

from registry.console.files import file_response
from registry.protocols.native.endpoints import Endpoints
from registry.protocols.native.openapi import document, page


class DocsApi(Endpoints):
    """Handlers of the API's description."""

    def routes(self) -> list[web.RouteDef]:
        return [web.get("/openapi.json", self.document), web.get("/docs", self.page)]

    async def document(self, request: web.Request) -> web.Response:
        """``GET /openapi.json``."""
        # In a thread, as it takes some 50 ms of processor time.
        body = await asyncio.to_thread(document.text)
        return file_response(request, body, "application/json")

    async def page(self, request: web.Request) -> web.Response:
        """``GET /docs``."""
        return file_response(request, await asyncio.to_thread(_page), "text/html")


@cache
def _page() -> bytes:
    return page.page(document.document()).encode()
