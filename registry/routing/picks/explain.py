"""Why each instance of a service could be picked, or not: the answer to `explain=1`.

It uses the pool that was picked from, so it agrees with the pick.
"""

from collections import Counter
from collections.abc import Callable, Collection, Sequence

from registry.catalog.commands import Key
from registry.catalog.policies.policy import Subset, ZoneUse
from registry.catalog.records import key_of
from registry.discovery.reads import EVERY
from registry.model import Instance, Status
from registry.routing.picks.request import Candidacy, PickRequest
from registry.selection.choosing import Choice
from registry.selection.pools import ServicePools, address_of
from registry.selection.routes import Parts, subset_of
from registry.selection.steps import (
    EXCLUDED,
    FILTER,
    SKIPPED,
    SUBSET,
    ZONE,
    is_in,
    reason_of,
)

MAX_EXPLAINED = 1_000
# For people, the reasons that do not explain themselves behind a number of instances.
IN_WORDS = {
    SUBSET: "outside the subset that a route of the policy asks for",
    FILTER: "without what the request asks for (tag, version, metadata)",
    ZONE: "in another zone",
    "open": "cut off by their breakers",
    "half_open": "on trial after failed calls",
    "forced_open": "cut off by an operator",
}


def candidacies(
    choice: Choice,
    wanted: PickRequest,
    excluded: Collection[str],
    is_skipped: Callable[[Key], bool],
) -> tuple[Candidacy, ...]:
    """Say why each instance is kept or skipped; at most for the first 1,000.

    The chosen instance is always among them.
    """
    service, side = choice.service, choice.side
    places = {} if side is None else {key: n for n, key in enumerate(side.keys)}
    weights = None if side is None else side.effective.candidates
    took_skipped = choice.is_panic and not (side and side.is_panic)
    chosen = key_of(choice.instance.registration)
    subset = subset_of(service.policy.routes, choice.part)
    found = []
    instances = service.instances_for(choice.part, wanted.filters, wanted.zone)
    for number, instance in enumerate(instances):
        key = key_of(instance.registration)
        if number >= MAX_EXPLAINED and key != chosen:
            continue
        place = places.get(key)
        if key == chosen:
            found.append(Candidacy(instance, "", choice.weight))
        elif instance.status is Status.HEALTHY and address_of(key) in excluded:
            found.append(Candidacy(instance, EXCLUDED))
        elif place is None or weights is None:
            reason = reason_in(service, (subset,), instance, wanted)
            found.append(Candidacy(instance, reason or ZONE))
        elif is_skipped(key) and not took_skipped:
            found.append(Candidacy(instance, SKIPPED))
        else:
            found.append(Candidacy(instance, "", weights[place].weight))
    return tuple(found)


def reasons(
    service: ServicePools, parts: Parts, wanted: PickRequest, excluded: Collection[str]
) -> dict[str, int]:
    """Return, for a service without a candidate, the number of instances by reason."""
    counts: Counter[str] = Counter()
    subsets = [subset_of(service.policy.routes, part) for part in parts]
    for instance in service.instances_for(parts[0], wanted.filters, wanted.zone):
        reason = reason_in(service, subsets, instance, wanted)
        is_healthy = instance.status is Status.HEALTHY
        if is_healthy and address_of(key_of(instance.registration)) in excluded:
            reason = EXCLUDED
        counts[reason or EXCLUDED] += 1
    return dict(counts)


def reason_in(
    service: ServicePools,
    subsets: Sequence[Subset | None],
    instance: Instance,
    wanted: PickRequest,
) -> str:
    """Return why an instance cannot be picked from any of the subsets; empty if it can.

    None is the subset of all instances.
    """
    filters = wanted.filters
    matches = None if filters == EVERY else filters.matches
    is_healthy, registration = instance.status is Status.HEALTHY, instance.registration
    if is_healthy and not any(s is None or is_in(registration, s) for s in subsets):
        return SUBSET
    reason = reason_of(instance, None, matches)
    if not reason and _is_elsewhere(service, instance, wanted.zone):
        return ZONE
    return reason


def _is_elsewhere(service: ServicePools, instance: Instance, zone: str) -> bool:
    is_required = service.policy.balancing.zone is ZoneUse.REQUIRE
    return bool(zone) and is_required and instance.registration.zone != zone
