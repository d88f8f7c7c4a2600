"""What each name of the zone means.

    ZONE                                SOA, NS
    ns.ZONE                             the address at which this replica was asked
    HEX.addr[.DC].ZONE                  that address: the target of an SRV record
    [TAG.]NAME.service[.DC].ZONE        listed instances
    _NAME._TAG[.service][.DC].ZONE      the same by RFC 2782; the tag ``tcp`` means all

A name that only has names below it exists, too (RFC 8020): resolvers ask for
``service.consul`` first, and would take NXDOMAIN there for all services.
"""

import re
from enum import Enum

from registry.protocols.dns import listings
from registry.protocols.dns.listings import Listings
from registry.protocols.dns.records import (
    AAAA,
    ADDRESSES_LABEL,
    ANY,
    NS,
    SERVER_LABEL,
    SOA,
    A,
    RecordSet,
    Renderer,
)
from registry.protocols.dns.service_names import ServiceNames

SERVICES_LABEL = "service"

_ANY_TAG = ("_tcp", "_udp")
_HEX_ADDRESS = re.compile(r"[0-9a-f]{8}|[0-9a-f]{32}")


class Lack(Enum):
    """Why there are no records."""

    # The name exists.
    NO_DATA = "no data"
    NO_NAME = "no name"
    # This replica cannot tell yet.
    UNKNOWN = "unknown"


Found = RecordSet | Lack


class Zone:
    """All names are in lower case."""

    def __init__(
        self,
        *,
        name: str,
        datacenter: str,
        services: ServiceNames,
        listings: Listings,
        renderer: Renderer,
    ) -> None:
        self._labels = tuple(name.split("."))
        self._datacenter = datacenter
        self._services = services
        self._listings = listings
        self._renderer = renderer
        soa = RecordSet([renderer.soa])
        self._apex = {SOA: soa, ANY: soa, NS: RecordSet([renderer.ns])}

    def relative(self, labels: tuple[str, ...]) -> tuple[str, ...] | None:
        """Return the labels in front of the zone's; None for a name outside of it."""
        own = self._labels
        return labels[: -len(own)] if labels[-len(own) :] == own else None

    def find(self, labels: tuple[str, ...], kind: int, own_address: bytes) -> Found:
        """Return the records of a relative name."""
        if not labels:
            return self._apex.get(kind, Lack.NO_DATA)
        if labels == (SERVER_LABEL,):
            return self._address(own_address, kind)
        found = self._in_datacenter(labels, kind)
        if found is Lack.NO_NAME and labels[-1] == self._datacenter:
            return self._in_datacenter(labels[:-1], kind)
        return found

    def _in_datacenter(self, labels: tuple[str, ...], kind: int) -> Found:
        if not labels or labels in ((SERVICES_LABEL,), (ADDRESSES_LABEL,)):
            return Lack.NO_DATA
        last = labels[-1]
        if last == SERVICES_LABEL:
            return self._service(labels[:-1], kind)
        if last == ADDRESSES_LABEL:
            if len(labels) == 2 and _HEX_ADDRESS.fullmatch(labels[0]):
                return self._address(bytes.fromhex(labels[0]), kind)
        elif last.startswith("_"):
            return self._by_rfc_2782(labels, kind)
        return Lack.NO_NAME

    def _service(self, labels: tuple[str, ...], kind: int) -> Found:
        """Names and tags may have dots: the longest name of a service wins."""
        whole = ".".join(labels)
        if names := self._services.spellings(whole):
            return self._instances(names, "", kind)
        is_parent = self._services.is_parent(whole)
        for cut in range(1, len(labels)):
            if names := self._services.spellings(".".join(labels[cut:])):
                tag, tags = ".".join(labels[:cut]), self._listings.tags(names)
                if tag in tags:
                    return self._instances(names, tag, kind)
                ending = f".{tag}"
                is_parent = is_parent or any(each.endswith(ending) for each in tags)
        found = self._by_rfc_2782(labels, kind)
        return Lack.NO_DATA if found is Lack.NO_NAME and is_parent else found

    def _by_rfc_2782(self, labels: tuple[str, ...], kind: int) -> Found:
        name, protocol = ".".join(labels[:-1]), labels[-1]
        if not protocol.startswith("_") or protocol == "_":
            return Lack.NO_NAME
        if name.startswith("_") and (names := self._services.spellings(name[1:])):
            if protocol in _ANY_TAG:
                return self._instances(names, "", kind)
            if protocol[1:] in self._listings.tags(names):
                return self._instances(names, protocol[1:], kind)
        is_parent = not name or self._services.is_parent(name)
        return Lack.NO_DATA if is_parent else Lack.NO_NAME

    def _instances(self, names: tuple[str, ...], tag: str, kind: int) -> Found:
        if kind not in listings.TYPES:
            return Lack.NO_DATA
        listing = self._listings.of(names, tag, kind)
        if listing.records is not None:
            return listing.records
        return Lack.UNKNOWN if listing.is_unknown else Lack.NO_DATA

    def _address(self, address: bytes, kind: int) -> Found:
        if address and kind in (ANY, A if len(address) == 4 else AAAA):
            return self._renderer.addresses([address])
        return Lack.NO_DATA
