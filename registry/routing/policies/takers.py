"""Finds the service that actually receives the calls that match a route.

The registry must know this service in order to show each version's share of the calls.
"""

from registry.limits.budgets.pacer import Lane
from registry.selection.destinations import Callee, CallKind, Destination
from registry.selection.lookups import destinations_in
from registry.state.catalog.policies.policy_texts import Conditions
from registry.state.catalog.views import Catalog
from registry.support.names.remote_names import plain_name


async def paced_taker(
    catalog: Catalog, service: Callee, conditions: Conditions, lane: Lane
) -> Destination | None:
    """Return the first destination that has instances for a route's calls, or None.

    Unlike ``destinations.taker``, this yields to the event loop between subsets, as a
    policy may have hundreds of them.
    """
    call = CallKind(attributes=dict(conditions))
    for found in destinations_in(catalog, service, call):
        for share in found.split.substitutes:
            found.group(share)  # Scans all instances, and caches the share's group.
            await lane.pause()
        if not found.is_empty:
            return found
    return None


def within(name: str, found: Destination | None) -> Destination | None:
    """Return ``found`` if it is the service ``name`` in any datacenter, else None.

    If the calls fail over to a service with another name, that other service's versions
    must not be shown. Its `v2` has nothing to do with this service's `v2`, and the
    token may lack the permission to discover the other service.
    """
    return found if found and plain_name(found.name) == plain_name(name) else None
