"""aiohttp's client-side protocol and connector, adapted for the proxy.

aiohttp and uvloop can lose the last bytes that arrive before a connection closes, such
as an error response to an upload. The classes here keep those bytes.
"""

import asyncio
import ssl
from collections.abc import Callable
from typing import Any

import aiohttp
from aiohttp.abc import AbstractResolver
from aiohttp.client_proto import ResponseHandler

from registry.support.private_apis.tls import tls_protocol


class RepairedResponseHandler(ResponseHandler):
    """aiohttp's client protocol, fixed to tell complete bodies from broken ones."""

    below_tls: asyncio.Transport | None = None

    def pause_reading(self) -> None:
        # Pause only the transport. aiohttp would also pause the parser, and a paused
        # parser loses its unparsed bytes when TLS closes.
        self._reading_paused = True
        if self.below_tls is None:
            self._pause_transport_reading()
        elif not self.below_tls.is_closing():
            # Pause the TCP transport, not the TLS layer. If the socket closed, a paused
            # TLS layer would drop the data that it has not decrypted yet.
            self.below_tls.pause_reading()

    def resume_reading(self, resume_parser: bool = True) -> None:
        if self._reading_paused:
            if self.below_tls is not None and not self.below_tls.is_closing():
                self.below_tls.resume_reading()
            super().resume_reading(resume_parser=False)

    def close(self) -> None:
        self.resume_reading()  # A TLS shutdown has to read the peer's close_notify.
        super().close()

    def connection_lost(self, exc: BaseException | None) -> None:
        if exc is not None and not isinstance(exc, BrokenPipeError):
            # The connection has broken, for example by a TCP reset. If a response does
            # not state its length, the parser would take that for the normal end of the
            # body. Remove the parser to prevent this.
            self._parser = None
        body = self._payload
        super().connection_lost(exc)
        # After an invalid chunk, aiohttp would leave the body's reader waiting forever.
        if body is not None and not body.is_eof():
            body.set_exception(aiohttp.ClientPayloadError())


class Connector(aiohttp.TCPConnector):
    """A connector that only opens connections. The proxy has its own pool.

    aiohttp's pool costs too much CPU time per call.
    """

    def __init__(
        self,
        resolver: AbstractResolver,
        new_protocol: Callable[[], RepairedResponseHandler],
        context: Callable[[], ssl.SSLContext],
        on_open: Callable[[asyncio.Transport], None],
    ) -> None:
        """``on_open`` is called with each TCP transport, after its protocol is set."""
        super().__init__(limit=0, resolver=resolver)
        self._parts = new_protocol, context, on_open

    async def _wrap_create_connection(self, *_: Any, **options: Any) -> Any:
        loop, connect = asyncio.get_running_loop(), super()._wrap_create_connection
        new_protocol, new_context, on_open = self._parts
        protocol, name = new_protocol(), options.pop("server_hostname")
        if options.pop("ssl") is None:
            plain = (await connect(lambda: protocol, **options))[0]
            on_open(plain)
            return plain, protocol
        context = new_context()
        # Connect first and add TLS afterwards, as `start_tls` does. If `connect` made
        # the TLS handshake and were cancelled, it would not notify the protocol.
        protocol.below_tls = plain = (await connect(asyncio.Protocol, **options))[0]
        handshake = loop.create_future()
        try:
            if plain.is_closing():
                raise ConnectionResetError
            tls_class = tls_protocol(loop)
            tls = tls_class(loop, protocol, context, handshake, server_hostname=name)
            plain.pause_reading()
            plain.set_protocol(tls)
            on_open(plain)
            plain.resume_reading()
            tls.connection_made(plain)
            await handshake
        except BaseException:
            plain.abort()
            raise
        return protocol.transport, protocol
