"""Ports of loopback that no other process gets while they are reserved."""

import socket
import sys
import weakref
from contextlib import suppress
from functools import cache
from random import Random

LOOPBACK = "127.0.0.1"
# Below the ports that the system hands out, and above those of dev_ports.py.
PORTS_WITH_UDP = range(30_000, 32_000)


class ReservedSocket(socket.socket):
    """Holds a port, perhaps for longer than one test. That is no leak."""


class ReservedPorts:
    """Hands out free ports, distinct ones, and holds them.

    Each is held by a socket that is bound and never listens: a replica may listen there
    (both set SO_REUSEADDR), but the system gives the number to no other process, not
    even as the near end of a connection. So a replica finds its port again after it was
    killed.
    """

    def __init__(self) -> None:
        self._held: list[socket.socket] = []
        # Otherwise a forgotten port fails whichever test runs when it is collected.
        weakref.finalize(self, _close_all, self._held)

    def take(self, host: str = LOOPBACK) -> int:
        """Reserve one more port."""
        sock = ReservedSocket(socket.AF_INET6 if ":" in host else socket.AF_INET)
        self._held.append(sock)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        sock.bind((host, 0))
        self._let_servers_in(sock)
        port: int = sock.getsockname()[1]
        return port

    def take_with_udp(self) -> int:
        """Reserve a port for a server that uses both TCP and UDP.

        Holding the UDP port would lock the server out. So this is a number that the
        system never hands out, and holding it for TCP keeps other processes away.
        """
        for port in Random().sample(PORTS_WITH_UDP, len(PORTS_WITH_UDP)):
            if self.claim(port) and _is_free_for_udp(port):
                return port
        raise AssertionError("no free port")

    def claim(self, port: int) -> bool:
        """Reserve this port. False if it is in use, or reserved by any process."""
        sock = ReservedSocket()
        try:
            sock.bind((LOOPBACK, port))
        except OSError:
            sock.close()
            return False
        # Set after binding, so that a server may share the port but no second claim.
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        self._held.append(sock)
        self._let_servers_in(sock)
        return True

    def _let_servers_in(self, holder: socket.socket) -> None:
        """Connect the socket that holds a port, except on Linux.

        On macOS a socket that is only bound locks servers out, and clients wait instead
        of being refused. A connected one does neither, and still keeps the number. But
        it costs a second descriptor, and holds the port at only one address.
        """
        if sys.platform == "linux":
            return
        host = "::1" if holder.family == socket.AF_INET6 else LOOPBACK
        with socket.create_server((host, 0), family=holder.family) as listener:
            holder.connect(listener.getsockname())
            peer, address = listener.accept()
            while address != holder.getsockname():  # A client of an earlier server.
                peer.close()
                peer, address = listener.accept()
        # The peer is closed first, so TIME_WAIT does not block the reserved port.
        self._held.append(ReservedSocket(fileno=peer.detach()))

    def close(self) -> None:
        """Give all ports free."""
        _close_all(self._held)


def _close_all(held: list[socket.socket]) -> None:
    while held:
        held.pop().close()


def _is_free_for_udp(port: int) -> bool:
    with socket.socket(type=socket.SOCK_DGRAM) as sock, suppress(OSError):
        sock.bind((LOOPBACK, port))
        return True
    return False


until_exit = ReservedPorts()


def reserved_port() -> int:
    """Return a port that no other caller gets as long as this process runs."""
    return until_exit.take()


@cache
def refusing_port() -> int:
    """Return a port that refuses connections. It is shared, so never listen on it."""
    return reserved_port()
