"""`GET /openapi.json` and `GET /docs`: built at the first request, then cached."""

import asyncio
from functools import cache

from aiohttp import web

from registry.console.files import file_response
from registry.protocols.native.endpoints import Endpoints, handles
from registry.protocols.native.openapi import document, page


class DocsApi(Endpoints):
    """Handlers of the API's description."""

    @handles("GET /openapi.json")
    async def document(self, request: web.Request) -> web.Response:
        # In a thread, as it takes some 50 ms of processor time.
        body = await asyncio.to_thread(document.text)
        return file_response(request, body, "application/json")

    @handles("GET /docs")
    async def page(self, request: web.Request) -> web.Response:
        return file_response(request, await asyncio.to_thread(_page), "text/html")


@cache
def _page() -> bytes:
    return page.page(document.document()).encode()
