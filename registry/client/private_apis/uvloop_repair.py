"""Stops aiohttp from closing a descriptor twice when the application uses uvloop.

aiohttp connects a socket, and gives it to the loop. If the peer has reset the
connection by then, the first write of the TLS handshake fails. uvloop then closes the
descriptor, but Python's socket object keeps the descriptor's number. When that object
is garbage collected, it closes whichever file has that number by then.

Our own processes use ``RepairedUvloop``. The library must not change the application's
loop, so the connector applies the same fix.
"""

import socket
import sys
from functools import lru_cache
from typing import Any

import aiohttp


def repair(connector: aiohttp.BaseConnector | None) -> None:
    """Stop a connector on uvloop from closing a socket's descriptor twice.

    This changes the connector's class. A subclass of TCPConnector keeps its overrides.
    """
    if not isinstance(connector, aiohttp.TCPConnector):
        return
    uvloop = getattr(sys.modules.get("uvloop"), "Loop", ())
    if isinstance(connector._loop, uvloop) and not isinstance(connector, _Repaired):
        kind: type = type(connector)
        connector.__class__ = _repaired(kind)


@lru_cache(32)
def _repaired(kind: type) -> type:
    bases = (_Repaired,) if kind is aiohttp.TCPConnector else (kind, _Repaired)
    return type(kind.__name__, bases, {})


class _Repaired(aiohttp.TCPConnector):
    async def _wrap_create_connection(self, *arguments: Any, **options: Any) -> Any:
        async def create(*given: Any, sock: socket.socket, **named: Any) -> Any:
            try:
                return await self._loop.create_connection(*given, sock=sock, **named)
            finally:
                sock.detach()  # uvloop owns the descriptor, also after a failure.

        # We want aiohttp to call ``create`` instead of the loop's
        # ``create_connection``. So we give it a stand-in for this connector, whose
        # ``_loop`` is a stand-in for the loop with that method replaced. The stand-ins
        # are used only for this call, because tasks and sessions must keep seeing the
        # real loop.
        seen: Any = _Overlay(self, _loop=_Overlay(self._loop, create_connection=create))
        connect = aiohttp.TCPConnector._wrap_create_connection
        return await connect(seen, *arguments, **options)


class _Overlay:
    """Wraps an object, and replaces some of its attributes."""

    def __init__(self, original: object, **replaced: object) -> None:
        self._original = original
        vars(self).update(replaced)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._original, name)
