"""Finds the address at which other machines can reach this machine.

The replicas are the only other machines that the client knows, so the client uses the
source address of its packets to the replicas. If there are several source addresses,
``best_host`` chooses among them. The chosen address is kept for as long as this machine
has it, whichever replica the client uses.
"""

import asyncio
import logging
import socket
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from errno import EADDRNOTAVAIL, EAFNOSUPPORT
from urllib.parse import urlsplit

import msgspec

from registry.client.asking.asker import Asker, now_s
from registry.client.decoding import UNREADABLE, decode
from registry.client.errors import Refused, Unavailable
from registry.support.names.addresses import canonical_host, is_loopback, is_wildcard
from registry.support.outbound.resolver import Remote, SystemResolver

LOOKUP_S = 2.0
# If a replica's host name has failed to resolve, the client tries again at this
# interval. It does so only while the address that it chose for this machine is a
# loopback or link-local one.
LOOK_AGAIN_S = 60.0
# After this many unanswered requests for the member list (``GET /cluster``), the client
# chooses this machine's address without the list. A proxy may be blocking ``/cluster``
# while other requests work.
MAX_UNANSWERED = 3
_SCHEME_PORTS = {"http": 80, "https": 443}
_LINK_LOCAL = ("169.254.", "fe80:")
# The scope of an address: it is reachable from anywhere, only from its network segment,
# or only from this machine.
_ORDINARY, _SEGMENT, _MACHINE = range(3)
_HINT = "set its host (host=, or --host of `registry run`)"

_log = logging.getLogger("registry.client")


class Network:
    """Asks the system about this machine's addresses, without sending anything."""

    def __init__(self) -> None:
        self._resolver = SystemResolver()

    async def resolve(self, host: str, port: int) -> list[Remote]:
        """Return all addresses of a host. Raises OSError."""
        return await self._resolver.find(host, port)

    def address_towards(self, remote: Remote) -> str:
        """Return the local address from which this machine sends to ``remote``.

        Return "" if there is no network route to ``remote``. We find the address by
        connecting a UDP socket. That sends nothing: the system only looks up the route.
        """
        try:
            with socket.socket(_family(remote[0]), socket.SOCK_DGRAM) as probe:
                probe.connect(remote)
                own: str = probe.getsockname()[0]
        except OSError:
            return ""
        return canonical_host(own.partition("%")[0])

    def has(self, host: str) -> bool:
        """True if an IP address belongs to this machine now, or if that is unknown."""
        try:
            with socket.socket(_family(host), socket.SOCK_DGRAM) as probe:
                probe.bind((host, 0))
        except OSError as error:
            # Only these two errors prove that this machine does not have the address.
            # Any other error, such as too many open files, leaves the question open.
            return error.errno not in (EADDRNOTAVAIL, EAFNOSUPPORT)
        return True


def _family(host: str) -> socket.AddressFamily:
    return socket.AF_INET6 if ":" in host else socket.AF_INET


@dataclass(frozen=True, slots=True)
class NetworkRoute:
    """The network route to one address of a replica."""

    # The source address on this machine.
    own: str
    # True if the replica's address comes from the cluster's member list; False if it is
    # one of the client's configured URLs.
    is_advertised: bool = False


def best_host(routes: Iterable[NetworkRoute]) -> str:
    """Return this machine's most widely reachable address; "" if there is none.

    The first of these rules that distinguishes two addresses decides:

    1. Prefer routable addresses, then link-local addresses, then loopback addresses.
    2. Prefer the IP version (4 or 6) that more replicas advertise.
    3. Prefer the address that is the source of more routes to the configured URLs. On a
       tie, count the routes to all replica addresses.
    4. Prefer IPv4.

    >>> best_host([*map(NetworkRoute, ("::1", "10.0.0.7", "10.0.0.7"))])
    '10.0.0.7'
    """
    known = list(routes)

    def rank(own: str) -> tuple[object, ...]:
        same_kind = [r for r in known if _kind(r.own) == _kind(own)]
        ways = [r for r in known if r.own == own]
        return (
            _distance(own),
            -sum(r.is_advertised for r in same_kind),
            -sum(not r.is_advertised for r in ways),
            -len(ways),
            ":" in own,
            own,
        )

    return min({route.own for route in known}, key=rank, default="")


def _kind(own: str) -> tuple[int, bool]:
    return _distance(own), ":" in own


def _distance(own: str) -> int:
    if not own or is_loopback(own):
        return _MACHINE
    return _SEGMENT if own.startswith(_LINK_LOCAL) else _ORDINARY


async def is_here(host: str) -> bool:
    """True if a host name or address belongs, or might belong, to this machine."""
    network = Network()
    found = await _resolved(network, host, 0, within_s=LOOKUP_S)
    return any(network.has(remote[0]) for remote in found)


async def own_addresses(urls: Sequence[str]) -> list[str]:
    """Return this machine's source addresses on all routes to these replicas."""
    network = Network()
    places = filter(None, [_place(url, is_advertised=False) for url in urls])
    lookups = [_resolved(network, p.host, p.port, within_s=LOOKUP_S) for p in places]
    remotes = [remote for found in await asyncio.gather(*lookups) for remote in found]
    return list(dict.fromkeys(filter(None, map(network.address_towards, remotes))))


async def _resolved(
    network: Network, host: str, port: int, *, within_s: float | None = None
) -> list[Remote]:
    """Return the addresses of a host, or an empty list if the lookup fails."""
    try:
        async with asyncio.timeout(within_s):
            return await network.resolve(host, port)
    except OSError:
        return []


class _MemberAddress(msgspec.Struct):
    http: str = ""


class _Cluster(msgspec.Struct):
    """The fields of ``GET /cluster`` that are needed here."""

    members: list[_MemberAddress] = []
    # The source address of the request, as the replica sees it.
    client_address: str = ""


@dataclass(frozen=True, slots=True)
class _Place:
    """A replica's address, from the client's settings or from the member list."""

    host: str
    port: int
    is_advertised: bool


class OwnHost:
    """Chooses the address under which the services of one client are registered.

    A routable address is never replaced by a loopback address, because the network may
    be down only briefly.
    """

    def __init__(self, asker: Asker, network: Network | None = None) -> None:
        self._asker = asker
        self._network = network or Network()
        self._host = ""
        # This lock makes all registrations of a client share one choice of address.
        self._choosing = asyncio.Lock()
        # The resolved addresses of each replica. The list is empty if the name cannot
        # be resolved here.
        self._places: dict[_Place, list[Remote]] = {}
        self._looked_up_s = 0.0
        self._lookups: dict[_Place, asyncio.Task[list[Remote]]] = {}
        # This client's address, as a replica sees it.
        self._seen_as = ""
        self._unanswered = 0
        self._warned: set[str] = set()

    async def find(self, *, timeout_s: float) -> str:
        """Return this machine's address. It stays the same while it is valid.

        Raises Unavailable if no replica can be reached and no address was chosen yet.
        Once an address has been chosen, it is returned even during an outage, so that
        heartbeats can go on.
        """
        async with self._choosing:
            if not self._is_valid():
                try:
                    await self._choose(timeout_s)
                except Unavailable:
                    if not self._host:
                        raise
            return self._host

    async def _choose(self, timeout_s: float) -> None:
        until_s = now_s() + timeout_s
        places = await self._ask_for_places(timeout_s)
        await self._look_up(places, until_s)
        found = best_host(self._routes())
        if not found:
            names = ", ".join(self._asker.replicas.given)
            raise Unavailable(
                f"cannot find this machine's address: no route to {names}"
            )
        if not self._host or _distance(found) <= _distance(self._host):
            self._host = found

    def towards_given(self) -> list[str]:
        """Return this machine's source addresses for the configured replica URLs."""
        return [route.own for route in self._routes() if not route.is_advertised]

    def warn_if_doubtful(self, service: str) -> None:
        """Warn once if other machines probably cannot reach the chosen address."""
        doubt = self._doubt()
        if doubt and doubt not in self._warned:
            self._warned.add(doubt)
            _log.warning("%s is registered at %s, %s", service, self._host, doubt)

    def close(self) -> None:
        """Cancel the DNS lookups that are in progress."""
        for lookup in self._lookups.values():
            lookup.cancel()

    def _is_valid(self) -> bool:
        """True if the chosen address is still good. This sends no request."""
        if not self._host or _distance(self._host) == _ORDINARY:
            return bool(self._host) and self._network.has(self._host)
        # The chosen address is a loopback or link-local one, so check whether this
        # machine now has a better address.
        is_recent = now_s() - self._looked_up_s < LOOK_AGAIN_S
        is_best = best_host(self._routes()) in (self._host, "")
        return is_best and (is_recent or all(self._places.values()))

    def _routes(self) -> list[NetworkRoute]:
        return [
            NetworkRoute(own, place.is_advertised)
            for place, remotes in self._places.items()
            for remote in remotes
            if (own := self._network.address_towards(remote))
        ]

    async def _ask_for_places(self, timeout_s: float) -> list[_Place]:
        """Return the configured replica addresses, and those that members advertise."""
        urls, members = self._asker.replicas.given, list[_MemberAddress]()
        try:
            answer = await self._asker.look("/cluster", timeout_s=timeout_s)
            cluster = decode(answer.body, _Cluster)
            members, self._seen_as = cluster.members, cluster.client_address
            self._unanswered = 0
        except Unavailable:
            self._unanswered += 1
            if self._unanswered < MAX_UNANSWERED:
                raise
        except (Refused, *UNREADABLE):
            pass  # For example, the token has no permission for this request.
        places = [_place(url, is_advertised=False) for url in urls]
        places += [_place(member.http, is_advertised=True) for member in members]
        return [place for place in places if place is not None]

    async def _look_up(self, places: list[_Place], until_s: float) -> None:
        """Resolve the host names of all replicas concurrently.

        DNS can be slow, so stop waiting after LOOKUP_S if the results so far let us
        choose a routable address for this machine. Unfinished lookups keep running, and
        the next call of this method uses their results.
        """
        lookups = {
            place: self._lookups.get(place)
            or asyncio.create_task(_resolved(self._network, place.host, place.port))
            for place in places
        }
        self._lookups |= lookups
        for within_s in (LOOKUP_S, until_s - now_s()):
            left_s = max(0.0, min(within_s, until_s - now_s()))
            await asyncio.wait(lookups.values(), timeout=left_s)
            self._places = {
                place: lookup.result() if lookup.done() else []
                for place, lookup in lookups.items()
            }
            if _distance(best_host(self._routes())) == _ORDINARY:
                break
        self._looked_up_s = now_s()
        self._lookups = {p: one for p, one in self._lookups.items() if not one.done()}

    def _doubt(self) -> str:
        """Return why other machines might not reach our host; "" if all is well."""
        remotes = {r[0] for found in self._places.values() for r in found}
        if is_loopback(self._host):
            away = [p.host for p, found in self._places.items() if self._is_away(found)]
            if not away:
                return ""
            return (
                f"which only this machine can reach, but the replica {away[0]} is on"
                f" another machine: {_HINT}"
            )
        # ``seen_as`` is the address from which the replica saw our ``GET /cluster``
        # arrive. If that is a replica's own address, a proxy on the replica's machine
        # has forwarded the request. We then learn nothing about our own address, so do
        # not warn.
        seen_as = canonical_host(self._seen_as)
        if not seen_as or seen_as in remotes or self._network.has(seen_as):
            return ""
        return (
            f"but the registry sees this machine as {seen_as}: a container's network, a"
            f" NAT or a proxy is in between. If others cannot reach it there, {_HINT}"
        )

    def _is_away(self, remotes: list[Remote]) -> bool:
        return not any(self._network.has(remote[0]) for remote in remotes)


def _place(url: str, *, is_advertised: bool) -> _Place | None:
    """Parse a replica's URL; return None if it has no usable host."""
    try:
        parts = urlsplit(url)
        host, port = parts.hostname or "", parts.port
    except ValueError:
        return None
    if is_wildcard(host):
        # A wildcard such as 0.0.0.0 is useless if a member advertises it. In a
        # configured URL it works, and connects to this machine.
        host = "" if is_advertised else "localhost"
    if not host:
        return None
    return _Place(host, port or _SCHEME_PORTS.get(parts.scheme, 80), is_advertised)
