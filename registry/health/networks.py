"""Which addresses health checks may connect to.

Without these rules, anyone who may register could make the registry send requests to
any address that it can reach (SSRF). For example, the metadata service of a cloud
machine answers a plain GET with credentials. A literal address is examined when it is
registered. A host name is examined at each connection, after it was resolved, and the
check connects to exactly the address that was examined.
"""

import ipaddress
import socket
from collections.abc import Iterable
from functools import lru_cache

Address = ipaddress.IPv4Address | ipaddress.IPv6Address
Network = ipaddress.IPv4Network | ipaddress.IPv6Network

# How many hosts the cache of ``literal_refusal`` holds.
MAX_REMEMBERED = 4_096

_NAT64 = ipaddress.IPv6Network("64:ff9b::/96")
_MAPPED = ipaddress.IPv6Network("::ffff:0:0/96")
# An address that begins with these bytes may be another way to write a different
# address. For example, IPv4-mapped and 6to4 addresses are IPv6 addresses that contain
# an IPv4 address. See ``_reachable_addresses``.
_AMBIGUOUS = (b"\x00", b"\x20\x02")
_LOOPBACK: dict[Address, Address] = {
    # A connection to the unspecified address reaches this machine.
    ipaddress.IPv4Address("0.0.0.0"): ipaddress.IPv4Address("127.0.0.1"),
    ipaddress.IPv6Address("::"): ipaddress.IPv6Address("::1"),
}


class NetworkRules:
    """Lists of allowed and denied networks. Instances of this class are immutable.

    An empty ``allow`` allows all addresses, and ``deny`` takes precedence. An IPv6
    address that leads to an IPv4 address (mapped, or through a translator) is denied if
    either of the two addresses is denied.
    """

    __slots__ = ("_allow", "_allowed", "_denied", "_deny", "literal_refusal")

    def __init__(self, *, allow: Iterable[str], deny: Iterable[str]) -> None:
        self._allow = tuple(map(parse_network, allow))
        self._deny = tuple(map(parse_network, deny))
        self._allowed, self._denied = _ranges(self._allow), _ranges(self._deny)
        # Cached, because the same hosts recur with every check and registration.
        self.literal_refusal = lru_cache(MAX_REMEMBERED)(self._literal_refusal)

    def refusal(self, address: str) -> str:
        """Return why the address may not be checked, or ''."""
        raw = packed(address)
        return self._refusal_of(raw) if raw else f"{address[:64]!r} is no address"

    def _refusal_of(self, raw: bytes) -> str:
        # Fast path: most addresses are accepted here, without the slow `ipaddress`
        # objects.
        is_allowed = not self._allow or _is_within(raw, self._allowed)
        if is_allowed and not (
            raw.startswith(_AMBIGUOUS) or _is_within(raw, self._denied)
        ):
            return ""
        meant = _reachable_addresses(ipaddress.ip_address(raw))
        for network in self._deny:
            if any(each in network for each in meant):
                return str(network)
        if self._allow and not any(meant[0] in network for network in self._allow):
            return f"{meant[0]} is in no allowed network"
        return ""

    def _literal_refusal(self, host: str) -> str:
        """Return why the rules refuse ``host``, if it is an IP address.

        Return '' if the address is allowed, or if ``host`` is a host name.
        """
        bare = host[1:-1] if host.startswith("[") and host.endswith("]") else host
        return self._refusal_of(raw) if (raw := packed(bare)) else ""


@lru_cache(256)  # One probe parses the same address several times.
def packed(text: str) -> bytes:
    """Return the 4 or 16 bytes of an address; b'' for anything else."""
    bare = text.partition("%")[0]
    try:
        if ":" in bare:
            return socket.inet_pton(socket.AF_INET6, bare)
        raw = socket.inet_pton(socket.AF_INET, bare)
    except OSError, ValueError:
        return b""
    # Reject addresses with leading zeros, which some systems read as decimal and others
    # as octal.
    return raw if socket.inet_ntoa(raw) == bare else b""


def reaches_loopback(address: str) -> bool:
    """True if a connection to an address may arrive at this machine's loopback."""
    parsed = _parse_address(address)
    return parsed is None or any(
        each.is_loopback for each in _reachable_addresses(parsed)
    )


def is_in(address: str, networks: Iterable[Network]) -> bool:
    """True if an address is in one of these networks."""
    parsed = _parse_address(address)
    return parsed is not None and any(
        _reachable_addresses(parsed)[0] in one for one in networks
    )


def parse_network(text: str) -> Network:
    """Parse a network. A single address counts as a network of one address.

    It raises ValueError with a message that quotes the text.
    """
    try:
        network = ipaddress.ip_network(text, strict=False)
        exact = "%" not in text and int(network.network_address) == int(
            ipaddress.ip_address(text.partition("/")[0])
        )
    except ValueError:
        raise ValueError(f"{text!r} is not a network such as 10.0.0.0/8") from None
    if not exact:
        raise ValueError(f"{text!r} is not a network: did you mean {network}?")
    if isinstance(network, ipaddress.IPv6Network) and network.subnet_of(_MAPPED):
        low_bits = int(network.network_address) & 0xFFFFFFFF
        return ipaddress.IPv4Network((low_bits, network.prefixlen - 96))
    return network


def _parse_address(text: str) -> Address | None:
    return ipaddress.ip_address(raw) if (raw := packed(text)) else None


def _ranges(networks: Iterable[Network]) -> list[tuple[bytes, bytes]]:
    return [(network[0].packed, network[-1].packed) for network in networks]


def _is_within(raw: bytes, ranges: list[tuple[bytes, bytes]]) -> bool:
    for first, last in ranges:
        if first <= raw <= last and len(first) == len(raw):
            return True
    return False


def _reachable_addresses(address: Address) -> list[Address]:
    """Return the addresses that a connection to ``address`` may reach.

    The likeliest address comes first.
    """
    found: list[Address] = [address]
    if isinstance(address, ipaddress.IPv6Address):
        if address.ipv4_mapped is not None:
            found.insert(0, address.ipv4_mapped)
        if address.sixtofour is not None:
            found.append(address.sixtofour)
        if address in _NAT64:
            found.append(ipaddress.IPv4Address(int(address) & 0xFFFFFFFF))
    found += [_LOOPBACK[each] for each in found if each in _LOOPBACK]
    return found
