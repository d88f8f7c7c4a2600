"""Reads and writes a policy's default route as a split between versions."""

from collections import defaultdict
from typing import NamedTuple

from msgspec.structs import replace

from registry.state.catalog.policies.policy import Policy, Route, Share, Subset
from registry.state.catalog.policies.policy_history import Release, default_route

# The version name of a share that names no version, and so matches every version.
ANY = ""


class VersionSplit(NamedTuple):
    """How the default route divides its calls among versions."""

    # The conditions that all shares have in common, besides their version.
    conditions: Subset
    # Maps each version to its percentage of the calls, in the order of the shares.
    pcts: dict[str, float]


def split_of(policy: Policy) -> VersionSplit | None:
    """Return the default route's split between versions.

    Returns None if the split's shares differ in more than their version.
    """
    if (route := default_route(policy)) is None:
        return VersionSplit(Subset(), {ANY: 100.0})
    shares = route.split or (Share(route.subset or Subset(), 100.0),)
    conditions = replace(shares[0].subset, version=ANY)
    pcts: dict[str, float] = defaultdict(float)
    for share in shares:
        if replace(share.subset, version=ANY) != conditions:
            return None
        pcts[share.subset.version] += share.pct
    return VersionSplit(conditions, dict(pcts))


def with_default_route(policy: Policy, route: Route | None) -> Policy:
    """Replace, add or remove the route that takes all remaining calls."""
    kept = policy.routes if default_route(policy) is None else policy.routes[:-1]
    return replace(policy, routes=kept if route is None else (*kept, route))


def without_split(policy: Policy) -> Policy:
    """Return a policy whose default route no longer splits calls by version.

    If all shares of the split had other conditions in common, such as a tag, the
    default route keeps those conditions.
    """
    if (split := split_of(policy)) is None:
        return policy
    route = None if split.conditions == Subset() else Route(subset=split.conditions)
    return with_default_route(policy, route)


def canary_of(policy: Policy, release: Release | None) -> str | None:
    """Return the canary: the version of the current or the last release, or None.

    In a split that was written by hand, the canary is the version with the smallest
    share.
    """
    if release is not None:
        return release.version
    split = split_of(policy)
    used = sorted((pct, v) for v, pct in split.pcts.items() if pct) if split else []
    if len(used) < 2 or used[0][0] == used[1][0]:
        return None
    return used[0][1] or None
