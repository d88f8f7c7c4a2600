"""Relays the bytes of a WebSocket after its handshake, without reading its frames."""

import asyncio
from contextlib import suppress
from typing import Any

from aiohttp import StreamReader, web
from aiohttp.abc import AbstractStreamWriter

from registry.proxy.buffers import BUFFER_BYTES
from registry.proxy.exchange import Exchange


class _Unparsed:
    """Replaces aiohttp's frame parser, and passes the bytes on unparsed."""

    def __init__(self, protocol: Any) -> None:
        loop = asyncio.get_running_loop()
        self.reader = StreamReader(protocol, BUFFER_BYTES, loop=loop)
        self.feed_eof = self.reader.feed_eof
        protocol.set_parser(self, None)
        if not protocol.connected:
            self.feed_eof()

    def feed_data(self, data: bytes) -> tuple[bool, bytes]:
        self.reader.feed_data(data)
        return False, b""


async def relay_websocket(request: web.BaseRequest, exchange: Exchange) -> None:
    """Relay bytes in both directions until the instance closes its connection.

    If the caller closes first, aiohttp cancels this coroutine.
    """
    from_caller = _Unparsed(request.protocol).reader
    sending = asyncio.create_task(_copy(from_caller, exchange.writer))
    try:
        await _copy(_Unparsed(exchange.protocol).reader, request.writer)
    finally:
        sending.cancel()
        await asyncio.wait([sending])
        with suppress(OSError):  # Flush the caller's last frames.
            await exchange.writer.write(from_caller.read_nowait(), drain=False)


async def _copy(reader: StreamReader, writer: AbstractStreamWriter) -> None:
    with suppress(OSError):
        async for piece in reader.iter_any():
            await writer.write(piece)
            await writer.drain()
