"""The event loop of the registry's own processes: uvloop, with two bugs fixed."""

from typing import Any

import uvloop


class RepairedUvloop(uvloop.Loop):
    """uvloop, except that it never closes a descriptor twice.

    If the first write on a socket that was passed as ``sock`` fails, uvloop closes the
    descriptor, but the socket object keeps the descriptor's number. The object later
    closes whatever has that number by then: another connection, or a file of the Raft
    log. A peer can trigger this by resetting the connection just before our Raft or TLS
    handshake. aiohttp also passes its sockets as ``sock``.
    """

    async def create_connection(self, *arguments: Any, **options: Any) -> Any:
        try:
            return await super().create_connection(*arguments, **options)
        finally:
            if (sock := options.get("sock")) is not None:
                sock.detach()  # uvloop owns the descriptor, also after a failure.

    def default_exception_handler(self, context: dict[str, Any]) -> None:
        """Log an error, unless it is a harmless TLS write to a closed connection.

        uvloop makes such a write if a connection attempt is cancelled just as its
        handshake ends.
        """
        is_tls = context.get("message") == "Fatal error on SSL protocol"
        closed = f"{context.get('transport')!r}; the handler is closed"
        if not (is_tls and str(context.get("exception")).endswith(closed)):
            super().default_exception_handler(context)
