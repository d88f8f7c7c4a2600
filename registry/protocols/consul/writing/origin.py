"""Finds a client's address, even if a proxy forwards that address in a header.

The address distinguishes clients, and is the default host of their services. A client
can forge the forwarding headers, but gains nothing from that. A forged address only
selects among registrations that the client may change anyway, or sets a host that the
client could also send as ``Address``.
"""

from functools import lru_cache
from urllib.parse import urlsplit

from registry.config.settings import Address, Config
from registry.http.access.forwarded import named_address
from registry.http.guard import is_forwarded
from registry.http.reading.hosts import is_host
from registry.http.request import Request
from registry.protocols.consul.annotations import SOCKET, machine_at
from registry.protocols.consul.writing.ids import Client
from registry.support.names.addresses import canonical_host, is_loopback, is_wildcard


def client_of(request: Request, config: Config) -> Client:
    """Return the client of a request to the agent's paths."""
    origin = origin_of(request, config)
    if config.consul.agent_per_machine:
        return Client(machine_at(origin), has_own_agent=True)
    return Client(origin)


def origin_of(request: Request, config: Config) -> str:
    """Return the address that distinguishes a client from other clients.

    Each machine may call its own local replica, so a loopback address is replaced by
    the address of this replica's machine. If the replica has only loopback or wildcard
    addresses, each loopback address, such as 127.0.0.2, counts as a separate machine.
    """
    address = _address_of(request)
    if address != SOCKET and not is_loopback(address):
        return address
    own = _own_host(config)
    return canonical_host(own) if own else address


def own_machine(config: Config) -> str:
    """Return the machine name for clients that reach this replica via localhost."""
    return canonical_host(_own_host(config) or machine_at(SOCKET))


def _address_of(request: Request) -> str:
    """Return the client's address: the first forwarded one, or else the peer's."""
    named = named_address(request.headers) if is_forwarded(request) else ""
    return named or _peer_of(request) or SOCKET


def default_host(request: Request, config: Config) -> str:
    """Return the host of a service without ``Address``: the machine of the client."""
    origin, peer = _address_of(request), _peer_of(request)
    # Prefer the client's address, which a proxy may have forwarded. If that is a
    # loopback address, the client runs on the proxy's machine, so try the proxy's
    # address (`peer`) next.
    for host in ("" if origin == SOCKET else origin, peer):
        if _is_reachable_host(host):
            return host
    if own := _own_host(config):
        return own
    # Prefer IPv4: few services listen on ::1, even if their client connected from it.
    return peer if peer.startswith("127.") else "127.0.0.1"


def _own_host(config: Config) -> str:
    """Return the host at which other machines reach this replica; empty if unknown."""
    cluster = config.cluster
    peer = cluster.peers.get(cluster.node_id)
    return _first_reachable_host(
        cluster.advertise, peer, cluster.raft_bind, config.bind_address
    )


@lru_cache(8)
def _first_reachable_host(url: str, *addresses: Address | None) -> str:
    hosts = (urlsplit(url).hostname or "", *(at.host for at in addresses if at))
    return next(filter(_is_reachable_host, hosts), "")


def _is_reachable_host(host: str) -> bool:
    return is_host(host) and not is_loopback(host) and not is_wildcard(host)


def _peer_of(request: Request) -> str:
    """Return the address of the connection; empty for a Unix socket."""
    return canonical_host(request.remote or "")
