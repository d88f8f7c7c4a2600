"""Finds the destination that takes the calls of a route, for answers about versions."""

from registry.budgets.pacer import Lane
from registry.catalog.policies.policy_texts import Conditions
from registry.catalog.views import Catalog
from registry.names.remote_names import plain_name
from registry.selection.destinations import Callee, CallKind, Destination
from registry.selection.lookups import destinations_in


async def paced_taker(
    catalog: Catalog, service: Callee, conditions: Conditions, lane: Lane
) -> Destination | None:
    """Like ``taker``, but it pauses, as a policy may have hundreds of subsets."""
    call = CallKind(attributes=dict(conditions))
    for found in destinations_in(catalog, service, call):
        for share in found.split.substitutes:
            found.group(share)  # Looks at every instance, and keeps the result.
            await lane.pause()
        if not found.is_empty:
            return found
    return None


def within(name: str, found: Destination | None) -> Destination | None:
    """Return a destination only if it is this service, in any datacenter.

    Another service's `v2` is not our `v2`, and the token may lack the permission to
    discover that service.
    """
    return found if found and plain_name(found.name) == plain_name(name) else None
