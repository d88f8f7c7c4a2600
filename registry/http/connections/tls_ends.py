"""TLS connections that end without ``close_notify`` wait for a turn to be closed.

All connections of a killed process end so. The loop's own TLS would close them in one
turn, which can take long enough for followers to miss their leader.
"""

import asyncio
from collections.abc import Callable
from functools import cache
from typing import Any

# Calls its argument at once, or in a later turn of the loop.
InTurn = Callable[[Callable[[], None]], None]


@cache
def ending_in_turn(tls_class: Any) -> Callable[..., Any]:
    """Extend a loop's class for TLS. Each object needs its ``in_turn`` to be set."""

    class Tls(tls_class):  # type: ignore[misc]
        __slots__ = ("_tcp", "in_turn")
        in_turn: InTurn

        def connection_made(self, transport: asyncio.Transport) -> None:
            self._tcp = transport
            super().connection_made(transport)

        def eof_received(self) -> bool:
            self.in_turn(self._end)
            return True

        def _end(self) -> None:
            if not self._tcp.is_closing() and not super().eof_received():
                self._tcp.close()

    return Tls
