"""Bounds the memory of large bodies, however many clients send them at once.

Memory for the Content-Length is reserved before a body is read, and stays reserved
until the request ends. So a body that was admitted is never refused halfway. aiohttp
reads and discards a refused body, so that its client can read the response.
"""

import asyncio
from collections.abc import Callable

from aiohttp import web

from registry.errors import BodyTooLarge, Overloaded
from registry.http.problems import MAX_BODY_BYTES
from registry.limits.budgets.holdings import Holdings

MAX_HELD_BYTES = 32 * 1024 * 1024


class LargeBodies:
    """Limits the total size of the large request bodies that are in memory.

    A body is large if it exceeds MAX_BODY_BYTES. Smaller bodies are neither counted nor
    refused.
    """

    def __init__(self) -> None:
        # The sizes of the bodies, by the task of their request.
        self._held: Holdings[object] = Holdings()
        # Set by ``create_app``.
        self.user_of: Callable[[web.Request], str] = lambda _: ""

    @property
    def held_bytes(self) -> int:
        """The total size of the large bodies that are currently admitted."""
        return self._held.used

    async def read(self, request: web.Request, max_bytes: int, too_large: str) -> bytes:
        """Read a body. Raises BodyTooLarge with the text ``too_large``, or Overloaded.

        Unlike aiohttp's ``read``, this does not keep the body in memory while the
        connection is idle.
        """
        announced_bytes = request.content_length or 0
        if announced_bytes > max_bytes:
            raise BodyTooLarge(too_large)
        if announced_bytes > MAX_BODY_BYTES:
            self._admit(request, announced_bytes)
        body = bytearray()
        while chunk := await request.content.readany():
            size_bytes = len(body) + len(chunk)
            if size_bytes > max_bytes:
                raise BodyTooLarge(too_large)
            if not announced_bytes and len(body) <= MAX_BODY_BYTES < size_bytes:
                self._admit(request, max_bytes)
            body += chunk
        return bytes(body)

    def _admit(self, request: web.Request, size_bytes: int) -> None:
        user = self.user_of(request)
        if why := self._held.refusal(user, MAX_HELD_BYTES - size_bytes + 1):
            raise Overloaded(f"too many large values are on their way already; {why}")
        task = asyncio.current_task()  # aiohttp starts one for each request.
        assert task is not None
        task.add_done_callback(self._held.remove)
        self._held.put(user, task, size_bytes)
