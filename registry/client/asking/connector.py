"""A subclass of aiohttp's connector, for the client and the syncs.

This connector resolves names with the system's resolver. It can also close all its
sockets at shutdown, which aiohttp's own connector cannot do, for two reasons:

- After a TLS connection is closed, its socket stays open until the replica confirms the
  close, for up to 30 s.
- If the request on such a connection was cancelled or timed out, aiohttp no longer
  tracks the connection.
"""

import asyncio
from contextlib import suppress
from ssl import SSLContext
from typing import Any
from weakref import WeakKeyDictionary

import aiohttp
from aiohttp.connector import Connection

from registry.client.private_apis import uvloop_repair
from registry.client.private_apis.dead_hosts import DeadHostConnector
from registry.support.outbound.resolver import SystemResolver


class Connector(DeadHostConnector):
    """A connector that tracks its TLS connections, so ``abort_rest`` can close them."""

    def __init__(self, *, ssl: SSLContext | bool, **options: Any) -> None:
        super().__init__(ssl=ssl, resolver=SystemResolver(), **options)
        uvloop_repair.repair(self)
        self._with_tls = WeakKeyDictionary[asyncio.Protocol, asyncio.Transport]()

    async def connect(
        self, req: aiohttp.ClientRequest, *others: Any, **options: Any
    ) -> Connection:
        """Return a new connection, or an idle one."""
        connection = await super().connect(req, *others, **options)
        protocol, transport = connection.protocol, connection.transport
        if protocol is not None and transport is not None and req.is_ssl():
            self._with_tls[protocol] = transport
        return connection

    async def abort_rest(self) -> None:
        """Close the sockets that ``close`` left open. Call this on their event loop."""
        if not self._with_tls:
            return
        for transport in list(self._with_tls.values()):
            # Some versions of asyncio raise AttributeError if the connection has ended
            # already.
            with suppress(AttributeError):
                transport.abort()
        self._with_tls.clear()
        await asyncio.sleep(0)  # The loop closes the sockets in its next iteration.
