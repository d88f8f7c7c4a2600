"""Finds the destinations of calls, using the data in a replica's catalog."""

from collections.abc import Iterator
from functools import partial

from registry.selection.destinations import (
    ORDINARY,
    Callee,
    CallKind,
    Destination,
    destinations,
)
from registry.state.catalog.views import Catalog


def callee_in(catalog: Catalog, name: str) -> Callee:
    """Return a service as it is now, even if it has no instance."""
    return Callee(name, catalog.service(name), catalog.policies.in_force(name))


def destinations_in(
    catalog: Catalog, service: Callee, call: CallKind = ORDINARY
) -> Iterator[Destination]:
    """Yield the places to which a kind of call can go, in order of preference.

    This is ``destinations``, with the failover services read from ``catalog``.
    """
    find = partial(callee_in, catalog)
    return destinations(service, call, find, catalog.vacated(service.name))
