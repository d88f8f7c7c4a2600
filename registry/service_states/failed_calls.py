"""Whether a service is down by its calls; ``traffic.failing_calls`` has the rule."""

from registry.catalog.views import Catalog
from registry.selection.destinations import taker
from registry.selection.lookups import callee_in, destinations_in
from registry.service_states.standby import is_called
from registry.traffic.failing_calls import FailingCalls


def failing_since_ms(
    catalog: Catalog, failing: FailingCalls, name: str, now_ms: int
) -> int:
    """Return since when nearly all calls of a service fail; 0 if they do not.

    Calls are reported under the service that took them. So while a policy fails over,
    that service decides, and the trial calls to this one do not.
    """
    others = catalog.policies.in_force(name).failover
    if not any(failing.since_ms(one, now_ms) for one in (name, *others)):
        return 0
    if not others:
        return failing.since_ms(name, now_ms) if catalog.counts(name)[1] else 0
    found = taker(destinations_in(catalog, callee_in(catalog, name)))
    is_used = found and (found.name == name or is_called(catalog, name, now_ms))
    return failing.since_ms(found.name, now_ms) if found and is_used else 0
