"""The event loop of our own processes."""

from typing import Any

import uvloop


class RepairedUvloop(uvloop.Loop):
    """uvloop, except that it never closes a descriptor twice.

    If the first write on a given socket fails, uvloop closes the descriptor, but the
    socket object keeps its number. The object later closes whatever has that number
    by then: another connection, or a file of the log. A peer causes this by a reset
    just before our Raft or TLS handshake. aiohttp gives its sockets in this way, too.
    """

    async def create_connection(self, *arguments: Any, **options: Any) -> Any:
        try:
            return await super().create_connection(*arguments, **options)
        finally:
            if (sock := options.get("sock")) is not None:
                sock.detach()  # uvloop owns the descriptor, also after a failure.
