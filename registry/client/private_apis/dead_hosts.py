"""Keeps a client from waiting for a host that has died, and so resets no connection.

Both rules rely on the peer's kernel, which answers even while its replica is overloaded
or frozen. So they cost a living replica no work, and make no client leave it.

1. A connect that gets no answer is repeated on further sockets, and the first to
   connect wins. A load balancer chooses the host once for each socket, so the kernel's
   own retransmissions would all go to the dead host. Only the winner begins TLS.
2. TCP keepalive ends a connection whose peer has fallen silent.
"""

from typing import Any

import aiohttp

from registry.support.outbound.keepalive import keep_alive

# Sockets per address. aiohttp starts one every 0.25 s (Happy Eyeballs, RFC 8305).
SOCKETS = 4


class DeadHostConnector(aiohttp.TCPConnector):
    """With ``dead_after_s``, it follows the rules above."""

    def __init__(self, *, dead_after_s: int = 0, **options: Any) -> None:
        super().__init__(**options)
        self._dead_after_s = dead_after_s

    async def _wrap_create_connection(self, *arguments: Any, **options: Any) -> Any:
        if not self._dead_after_s:
            return await super()._wrap_create_connection(*arguments, **options)
        options["addr_infos"] = options["addr_infos"] * SOCKETS
        made = await super()._wrap_create_connection(*arguments, **options)
        keep_alive(made[0].get_extra_info("socket"), self._dead_after_s)
        return made
