"""Opens the port of DNS, for UDP and for TCP."""

import asyncio
import errno
import socket
from contextlib import ExitStack

from registry.config.settings import Address
from registry.protocols.frontend import CannotListen

LOOK_UP_S = 10.0
_BACKLOG = 512
_HINTS = {
    errno.EACCES: "; ports below 1024 need root or CAP_NET_BIND_SERVICE: take 8600",
    errno.EADDRINUSE: "; another program has this port",
    errno.EADDRNOTAVAIL: "; this is no address of this machine",
}


async def listen(where: Address) -> tuple[socket.socket, socket.socket]:
    """Return a socket for UDP and one for TCP. Raises CannotListen.

    A name stands for its first IPv4 address, if it has one. ``[::]`` takes IPv4, too.
    """
    try:
        async with asyncio.timeout(LOOK_UP_S):
            found = await asyncio.get_running_loop().getaddrinfo(
                where.host, where.port, type=socket.SOCK_STREAM
            )
        family, *_, address = min(found, key=lambda each: each[0] != socket.AF_INET)
        with ExitStack() as opened:
            udp = opened.enter_context(socket.socket(family, socket.SOCK_DGRAM))
            tcp = opened.enter_context(socket.socket(family, socket.SOCK_STREAM))
            # Not for UDP, where it would let two replicas share the port.
            tcp.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            for sock in (udp, tcp):
                if family == socket.AF_INET6:
                    sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
                sock.setblocking(False)
                sock.bind(address)
            tcp.listen(_BACKLOG)
            opened.pop_all()
    except (OSError, UnicodeError) as error:
        hint = _HINTS.get(getattr(error, "errno", 0), "")
        reason = str(error) or "its name was not resolved in time"
        raise CannotListen(
            f"cannot listen on {where} (SERVICE_REGISTRY_DNS_BIND): {reason}{hint}"
        ) from error
    return udp, tcp
