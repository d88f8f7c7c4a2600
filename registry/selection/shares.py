"""The share of a destination's calls that each version really gets.

The calculation ignores slow start, and the preference for the caller's zone.
"""

from collections import defaultdict

from registry.model import Registration
from registry.selection.destinations import Destination

# The strategies that are treated as ignoring weights. Least connections is among them
# because it uses weights only while every instance has a call in flight.
_IN_TURN = ("round_robin", "least_connections")


def shares_of(destination: Destination | None, strategy: str) -> dict[str, float]:
    """Return each version's percentage of the calls.

    The percentages sum to 100. The result is empty if there are no instances.
    ``strategy`` is the load balancing strategy to use if the policy has none.
    """
    if destination is None:
        return {}
    shares: dict[str, float] = defaultdict(float)
    for share in destination.split.in_use:
        for version, fraction in fractions_of(destination, share, strategy).items():
            shares[version] += destination.split.pcts[share] * fraction
    return {version: round(pct, 3) for version, pct in shares.items()}


def fractions_of(
    destination: Destination, share: int, strategy: str
) -> dict[str, float]:
    """Return the fraction of one share's calls that each version gets."""
    strategy = destination.policy.balancing.policy or strategy
    group = destination.first_group(share)
    weights: dict[str, float] = defaultdict(float)
    for instance in group.instances if group else ():
        one = instance.registration
        weights[one.version] += weight_of(one, strategy) or 1
    total = sum(weights.values())
    return {version: weight / total for version, weight in weights.items()}


def weight_of(registration: Registration, strategy: str) -> float:
    """Return an instance's weight, as this load balancing strategy treats it.

    A weight of 0 means that the instance is a reserve, which is used only if the others
    cannot be.
    """
    weight = registration.weight
    if strategy in _IN_TURN:
        return 1 if weight else 0
    return weight
