"""Keeps request bodies open, so that a request can be retried at another instance.

If a request's body is a file, aiohttp closes that file when the request fails, even if
nothing was sent.
"""

from typing import Any, Self

import aiohttp
from aiohttp.abc import AbstractStreamWriter


class Body:
    """Keeps a request body open until no retry can need it any more."""

    def __init__(self, options: dict[str, Any]) -> None:
        data = options.get("data")
        self.is_kept = data is not None and not isinstance(data, str | bytes)
        if self.is_kept:
            options["data"] = self._payload = _KeptOpen(_payload_of(data))

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        if self.is_kept:
            await self._payload.end()


class _KeptOpen(aiohttp.Payload):
    """A payload that aiohttp cannot close. Only ``end`` closes it."""

    def __init__(self, payload: aiohttp.Payload) -> None:
        super().__init__(payload, headers=payload.headers)
        self._payload = payload

    @property
    def size(self) -> int | None:
        return self._payload.size

    @property
    def consumed(self) -> bool:
        return self._payload.consumed

    def decode(self, encoding: str = "utf-8", errors: str = "strict") -> str:
        return self._payload.decode(encoding, errors)

    async def write(self, writer: AbstractStreamWriter) -> None:
        await self._payload.write(writer)

    async def write_with_length(
        self, writer: AbstractStreamWriter, content_length: int | None
    ) -> None:
        await self._payload.write_with_length(writer, content_length)

    async def end(self) -> None:
        await self._payload.close()


def _payload_of(data: Any) -> aiohttp.Payload:
    """Return what aiohttp sends for the option ``data``."""
    if isinstance(data, aiohttp.FormData):
        return data()
    try:
        return aiohttp.get_payload(data, disposition=None)
    except aiohttp.payload.LookupError:
        return aiohttp.FormData(data)()
