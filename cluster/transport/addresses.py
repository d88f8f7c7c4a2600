"""Keeps the addresses of peers, and resolves their host names within a deadline."""

import asyncio
import socket
import threading
from collections.abc import Mapping
from concurrent.futures import Future
from dataclasses import dataclass
from typing import Any

from cluster.transport.settings import Address

# The most IP addresses to try for one host name.
MAX_ADDRESSES = 8
# Limits for the guessed addresses of a peer. A guess is either the host from which the
# peer connected to us, or an address at which another member reaches the peer. We keep
# at most MAX_GUESSES of them for each peer. A guess is dropped after MAX_TRIES failed
# attempts to connect, which take about a minute.
MAX_GUESSES = 4
MAX_TRIES = 60


@dataclass(frozen=True, slots=True)
class Resolved:
    """One IP address of a host name, in the form that socket calls take."""

    family: int
    sockaddr: tuple[Any, ...]

    @property
    def address(self) -> Address:
        """The IP address as a string, and the port."""
        return self.sockaddr[0], self.sockaddr[1]

    def __str__(self) -> str:
        return render(self.address)


def literal(host: str, port: int) -> Resolved | None:
    """Return the address if ``host`` is an IP address, which needs no lookup."""
    for family, rest in ((socket.AF_INET, ()), (socket.AF_INET6, (0, 0))):
        try:
            socket.inet_pton(family, host)
        except OSError, ValueError:
            continue
        return Resolved(family, (host, port, *rest))
    return None


def parse(text: str) -> Address | None:
    """Parse ``host:port`` (IPv6 in brackets); return None if it is invalid."""
    host, _, port = text.rpartition(":")
    host = host.removeprefix("[").removesuffix("]")
    if not host or not port.isascii() or not port.isdecimal() or len(port) > 5:
        return None
    return (host, int(port)) if 0 < int(port) < 2**16 else None


def render(address: Address) -> str:
    """Return ``host:port``, as `parse` takes it."""
    host, port = address
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


class AddressBook:
    """The addresses to dial for each peer, the likeliest first.

    1. The address that the peer announced in its handshake, then the one in our
       settings. The announced address may be newer, but it may also be valid only on
       the peer's host (``localhost``). For both addresses, a DNS cache may return an
       outdated IP address.
    2. The host from which the peer has connected to us. This finds a peer that has
       moved. Behind a NAT, however, that host is only a gateway.
    3. The IP addresses at which other members reach the peer.

    No address is trusted: the handshake proves which replica listens there. Addresses
    of kinds 2 and 3 are guesses. A guess is dropped after MAX_TRIES failures, since the
    address may belong to another machine by then.
    """

    def __init__(self, configured: Mapping[str, Address]) -> None:
        self._configured = configured
        self._learned: dict[str, Address] = {}
        # Maps each peer to its guessed addresses, the likeliest first. The inner dict
        # maps each address to its number of failed attempts.
        self._guesses: dict[str, dict[Address, int]] = {}

    def learn(self, peer: str, text: str) -> None:
        """Keep the address from a peer's hello, unless it is invalid."""
        address = parse(text)
        if address is not None:
            self._learned[peer] = address

    def at_host(self, peer: str, host: str) -> Address | None:
        """Combine ``host`` with the peer's known port; None if no port is known."""
        names = self._names(peer)
        return (host, names[0][1]) if names else None

    def meet(self, peer: str, host: str) -> None:
        """Note that ``peer`` has connected to us from ``host``.

        That host, with the peer's known port, replaces all guessed addresses of the
        peer.
        """
        address = self.at_host(peer, host)
        if address is not None:
            self._guesses[peer] = {address: 0}

    def hint(self, peer: str, text: str) -> bool:
        """Store an address at which another member reaches ``peer``.

        Returns True if the address is new and valid.

        A host name is not valid here, as each member may resolve it differently.
        """
        address = parse(text)
        if address is None or literal(*address) is None or address in self.of(peer):
            return False
        guesses = self._guesses.setdefault(peer, {})
        if len(guesses) >= MAX_GUESSES:
            guesses.popitem()
        guesses[address] = 0
        return True

    def failed(self, peer: str, address: Address, *, is_other: bool = False) -> None:
        """Count a failed connection attempt; drop a guessed address that fails often.

        ``is_other`` means that a different replica answered at the address. A guessed
        address is then dropped at once.
        """
        guesses = self._guesses.get(peer, {})
        if address in guesses:
            guesses[address] += 1
            if is_other or guesses[address] >= MAX_TRIES:
                del guesses[address]

    def of(self, peer: str) -> list[Address]:
        """Return the addresses of ``peer``, in the order in which to dial them."""
        return list(dict.fromkeys((*self._names(peer), *self._guesses.get(peer, ()))))

    def disputed(self, peer: str) -> Address | None:
        """Return the peer's configured address if that may be out of date.

        That is the case if the peer has announced a different address in its handshake.
        Otherwise the result is None.
        """
        configured = self._configured.get(peer)
        return None if self._learned.get(peer) in (None, configured) else configured

    def _names(self, peer: str) -> list[Address]:
        known = (self._learned.get(peer), self._configured.get(peer))
        return [address for address in known if address is not None]


class Resolver:
    """Resolves one peer's host names, without caching, for each attempt to connect.

    Invariant: at most one lookup per name is in progress. The system's resolver cannot
    be interrupted, and may take much longer than our deadline. So the next attempt
    waits for the pending lookup instead of using another thread.
    """

    def __init__(self, deadline_s: float) -> None:
        self._deadline_s = deadline_s
        self._pending: dict[Address, asyncio.Future[list[Any]]] = {}

    async def resolve(self, address: Address) -> list[Resolved]:
        """Return the addresses, best first. Raises OSError or TimeoutError."""
        host, port = address
        known = literal(host, port)
        if known is not None:
            return [known]
        if address not in self._pending:
            self._pending[address] = asyncio.wrap_future(_start_lookup(host, port))
        pending = self._pending[address]
        done, _ = await asyncio.wait((pending,), timeout=self._deadline_s)
        if not done:
            raise TimeoutError(f"{host} was not resolved in {self._deadline_s} s")
        self._pending.pop(address, None)
        found = [Resolved(family, addr) for family, *_, addr in pending.result()]
        if not found:
            raise OSError(f"{host} has no address")
        return list(dict.fromkeys(found))[:MAX_ADDRESSES]

    def close(self) -> None:
        """Cancel the pending lookups."""
        for pending in self._pending.values():
            pending.cancel()
        self._pending.clear()


def _start_lookup(host: str, port: int) -> Future[list[Any]]:
    """Ask the system's resolver in a new thread. Raises OSError.

    The event loop's own thread pool is too small. libuv runs only two lookups at a
    time, and uvloop makes even a connection to an IP address wait behind those lookups.
    """
    answer: Future[list[Any]] = Future()
    answer.set_running_or_notify_cancel()

    def look_up() -> None:
        try:
            answer.set_result(socket.getaddrinfo(host, port, type=socket.SOCK_STREAM))
        except (OSError, UnicodeError) as error:
            # Names under `localhost` mean this machine (RFC 6761), but many systems
            # resolve only the names that their hosts file lists.
            if f".{host.lower()}".endswith((".localhost", ".localhost.")):
                ipv4, ipv6 = ("127.0.0.1", port), ("::1", port, 0, 0)
                answer.set_result([(socket.AF_INET, ipv4), (socket.AF_INET6, ipv6)])
            else:
                answer.set_exception(error)

    try:
        threading.Thread(target=look_up, name="cluster-lookup", daemon=True).start()
    except RuntimeError as error:  # The process may start no more threads.
        raise OSError(str(error)) from None
    return answer
