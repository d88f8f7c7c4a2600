"""Response headers about other datacenters, and warnings about missing links."""

from collections.abc import Iterable

from registry.discovery.copies.linked import link_age_ms, source_of
from registry.http.request import Request
from registry.http.warnings import warn
from registry.protocols.frontend import Context
from registry.support.names.remote_names import ALL_DATACENTERS, datacenter_of
from registry.support.wording.enumerations import listed

DATACENTER_HEADER = "X-Registry-Datacenter"
# The age of the data copied from another datacenter. This header is separate from the
# one with the replica's age, because that header makes clients switch replicas.
# Switching would not help here, since all replicas have the same copies.
LINK_AGE_HEADER = "X-Registry-Link-Age-Ms"
LINK_HEADERS = (DATACENTER_HEADER, LINK_AGE_HEADER)
MAX_NAMED = 5


def link_headers(context: Context, name: str) -> dict[str, str]:
    """Return the headers that name the datacenter of a service's instances.

    Return {} unless the service is remote or has failed over.
    """
    there = source_of(context.catalog, name)
    if not there:
        return {}
    return {DATACENTER_HEADER: there, **oldest_link(context, (there,))}


def oldest_link(context: Context, datacenters: Iterable[str]) -> dict[str, str]:
    """Return a header that says how outdated these datacenters' copies may be.

    Each datacenter's copies are as old as its link is out of date. The header gives the
    highest of those ages, in milliseconds. If all the links are up to date, return no
    header.
    """
    catalog, now_ms = context.catalog, context.clock.wall_ms()
    ages = (link_age_ms(catalog, there, now_ms) for there in datacenters)
    age_ms = max(ages, default=0)
    return {LINK_AGE_HEADER: str(age_ms)} if age_ms else {}


def asked_for(
    context: Context,
    request: Request,
    names: Iterable[str] | None = None,
    datacenters: frozenset[str] = frozenset(),
) -> list[str]:
    """Return the linked datacenters that are named in a read request.

    Warn about each named datacenter that has no link.
    """
    catalog = context.catalog
    named = datacenters.union(filter(None, map(datacenter_of, names or ())))
    if not named:
        return []
    found = [there for there in sorted(named) if catalog.failovers.has_link(there)]
    for there in sorted(named.difference(found, (ALL_DATACENTERS,))):
        if there == context.config.consul.datacenter:
            rest = "it is our own, whose services need no datacenter"
        elif linked := catalog.failovers.datacenters():
            rest = f"there is one to {listed(linked, MAX_NAMED)}"
        else:
            rest = "`registry sync datacenter` makes one"
        warn(request, f"there is no link to the datacenter {there[:63]}; {rest}")
    return catalog.failovers.datacenters() if ALL_DATACENTERS in named else found


def headers_for(context: Context, request: Request, name: str) -> dict[str, str]:
    """Return ``link_headers``, and warn if the name's datacenter has no link."""
    headers = link_headers(context, name)
    if headers:
        asked_for(context, request, (name,))
    return headers
