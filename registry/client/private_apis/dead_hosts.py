"""Keeps a client from waiting for a dead host, which sends no TCP resets.

1. If a connect gets no response, it is repeated on further sockets, and the first
   socket to connect is used. A load balancer chooses the host once for each socket, so
   the kernel's own retransmissions would all go to the dead host. Only the socket that
   is used begins a TLS handshake.
2. TCP keepalive closes a connection whose peer has stopped responding.

Both measures need only the peer's kernel, which responds even while the replica process
is overloaded or frozen. So as long as a replica's host is up, they cause no work for
the replica, and never make a client leave it.
"""

from typing import Any

import aiohttp

from registry.support.outbound.keepalive import keep_alive

# How many sockets try to connect to each address. aiohttp starts another socket every
# 0.25 s (Happy Eyeballs, RFC 8305).
SOCKETS = 4


class DeadHostConnector(aiohttp.TCPConnector):
    """A connector that detects dead hosts, if ``dead_after_s`` is set.

    It turns on TCP keepalive for every connection. If connecting is slow, it also tries
    on more sockets.
    """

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
