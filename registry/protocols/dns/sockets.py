"""Opens the port of DNS, for UDP and for TCP."""

import socket
from contextlib import ExitStack

from registry.config.settings import Address
from registry.protocols import listening

_BACKLOG = 512


async def listen(where: Address) -> tuple[socket.socket, socket.socket]:
    """Return a socket for UDP and one for TCP. Raises CannotListen.

    ``[::]`` takes IPv4, too.
    """
    with listening.explained(where, "SERVICE_REGISTRY_DNS_BIND", usual_port=8600):
        family, address = await listening.look_up(where)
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
    return udp, tcp
