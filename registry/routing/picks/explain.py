"""Explains for each instance why it could or could not be picked (`explain=1`).

The explanation uses the same pool as the pick, so the two agree.
"""

from collections import Counter
from collections.abc import Callable, Collection

from registry.model import Status
from registry.routing.picks.request import Candidacy
from registry.selection.choosing import Choice
from registry.selection.destinations import (
    FILTER,
    REMOTE,
    SHARED_ADDRESS,
    SUBSET,
    ZONE,
    Destination,
)
from registry.selection.pools import address_of
from registry.state.catalog.commands import Key
from registry.state.catalog.records import key_of

MAX_EXPLAINED = 1_000
# When a pick finds no instance, its error says why each failover service could not take
# the call either. To find the reasons, it examines at most this many instances of each
# failover service.
MAX_SAMPLED = 50
LEADER_STAYS = "calls for the leader stay in this datacenter"
# Reasons that apply only to picks: the caller has excluded the instance, or this
# replica skips the instance after connect errors.
EXCLUDED, SKIPPED = "excluded", "skipped"
# The texts that replace unclear reason codes in error messages, as in "3 in another
# zone".
IN_WORDS = {
    SUBSET: "outside the subset that a route of the policy asks for",
    FILTER: "without what the request asks for (tag, version, metadata)",
    ZONE: "in another zone",
    REMOTE: "in another datacenter, which has a leader of its own",
    SHARED_ADDRESS: "at an address that was in use in this datacenter",
    "open": "cut off by their breakers",
    "half_open": "on trial after failed calls",
    "forced_open": "cut off by an operator",
}


def candidacies(
    choice: Choice, excluded: Collection[str], is_skipped: Callable[[Key], bool]
) -> tuple[Candidacy, ...]:
    """Say for each instance whether it could have been picked, and if not, why.

    The result covers the first 1,000 instances, and always the chosen instance.
    """
    destination, side = choice.destination, choice.side
    places = {} if side is None else {key: n for n, key in enumerate(side.keys)}
    weights = None if side is None else side.effective.candidates
    took_skipped = choice.is_panic and not (side and side.group.is_panic)
    chosen = key_of(choice.instance.registration)
    found = []
    for number, instance in enumerate(destination.instances_for(choice.share)):
        key = key_of(instance.registration)
        if number >= MAX_EXPLAINED and key != chosen:
            continue
        place = places.get(key)
        if key == chosen:
            found.append(Candidacy(instance, "", choice.weight))
        elif instance.status is Status.HEALTHY and address_of(key) in excluded:
            found.append(Candidacy(instance, EXCLUDED))
        elif place is None or weights is None:
            reason = destination.reason(instance, [choice.share])
            found.append(Candidacy(instance, reason or ZONE))
        elif is_skipped(key) and not took_skipped:
            found.append(Candidacy(instance, SKIPPED))
        else:
            found.append(Candidacy(instance, "", weights[place].weight))
    return tuple(found)


def reasons(first: Destination, excluded: Collection[str]) -> dict[str, int]:
    """Count a service's instances by the reason why they could not be picked."""
    counts: Counter[str] = Counter()
    for instance in first.instances_for(0):
        reason = first.reason(instance, first.split.substitutes)
        is_healthy = instance.status is Status.HEALTHY
        if is_healthy and address_of(key_of(instance.registration)) in excluded:
            reason = EXCLUDED
        counts[reason or EXCLUDED] += 1
    return dict(counts)


def why_unused(failover: Destination | None) -> str:
    """Say why one of the policy's failover services has not taken a call."""
    if failover is None or not (some := failover.instances_for(0)[:MAX_SAMPLED]):
        return "it has no instance"
    found = {failover.reason(i, failover.split.substitutes) or EXCLUDED for i in some}
    if REMOTE in found:
        return LEADER_STAYS
    return "its instances are " + ", or ".join(
        IN_WORDS.get(r, r) for r in sorted(found)
    )
