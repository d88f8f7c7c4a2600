"""Describes policies, and the differences between two policies, in short texts.

The history stores these texts as the causes of its entries, so the texts must never
change (invariant I1). ``routing/policies/wording`` turns them into sentences for
display.
"""

from collections.abc import Iterator
from typing import NamedTuple

import msgspec

from registry.state.catalog.policies.policy import (
    DEFAULT,
    Policy,
    Route,
    Subset,
    attribute_name,
)
from registry.state.catalog.policies.policy_history import PolicyChange, ReleasePhase

ALL_INSTANCES = "all instances"
# The text for a field that the policy leaves unset, so the registry's setting applies.
SETTING = "the registry's setting"
# The implicit last route, which sends all unmatched calls to all instances.
TO_ALL = Route(subset=Subset())
_ENDS = {ReleasePhase.PROMOTED: "promoted", ReleasePhase.ROLLED_BACK: "rolled back"}

Conditions = frozenset[tuple[str, str]]


class ChangedField(NamedTuple):
    """A changed field of a policy, other than ``routes`` and ``failover``."""

    path: str
    before: str
    after: str


def summary(before: Policy | None, change: PolicyChange) -> str:
    """Summarize a change in a few words, without naming any other service."""
    before, after, release = before or DEFAULT, change.policy or DEFAULT, change.release
    parts = []
    if change.restores is not None:
        parts.append("undo")
    elif release and release.phase in _ENDS and not change.is_automatic:
        parts.append(f"{release.version} {_ENDS[release.phase]}")
    for was, now in changed_routes(before, after):
        if now is not None:
            parts.append(f"{calls_text(now)} go {target_text(now)}")
        elif was is not None:
            parts.append(f"no route for {calls_text(was)}")
    if is_reordered(before, after):
        parts.append("routes reordered")
    if before.failover != after.failover:
        parts.append("failover changed" if after.failover else "no failover")
    fields = changed_fields(before, after)
    parts += (f"{one.path} from {one.before} to {one.after}" for one in fields)
    return "; ".join(parts) or "no difference"


def conditions_of(route: Route) -> Conditions:
    """Return a route's match conditions, which are unique within its policy."""
    return frozenset((attribute_name(name), v) for name, v in route.match.items())


def routes_of(policy: Policy) -> dict[Conditions, Route]:
    """Return the routes in their order. The last one takes all remaining calls."""
    routes = {conditions_of(route): route for route in policy.routes}
    routes.setdefault(frozenset(), TO_ALL)
    return routes


def changed_routes(
    before: Policy, after: Policy
) -> Iterator[tuple[Route | None, Route | None]]:
    """Yield (old, new) for each route that differs. A missing route is None."""
    old, new = routes_of(before), routes_of(after)
    for conditions in new | old:
        was, now = old.get(conditions), new.get(conditions)
        if not (was and now) or (was.subset, was.split) != (now.subset, now.split):
            yield was, now


def is_reordered(before: Policy, after: Policy) -> bool:
    """True if the two policies have their common routes in a different order."""
    old, new = routes_of(before), routes_of(after)
    return [one for one in old if one in new] != [one for one in new if one in old]


def changed_fields(before: Policy, after: Policy) -> Iterator[ChangedField]:
    """Yield the differences outside the routes and the failover."""
    names = ("balancing", "breaker", "retry", "timeout_ms", "explicit", "may_wait_ms")
    for name in names:
        yield from _changed(name, getattr(before, name), getattr(after, name))


def calls_text(route: Route) -> str:
    """Describe the calls that a route matches."""
    wanted = " and ".join(f"{name}={value}" for name, value in route.match.items())
    return f"calls with {wanted}" if wanted else "calls"


def target_text(route: Route) -> str:
    """Say where a route sends its calls, leaving out any share of 0 %."""
    used = [share for share in route.split if share.pct]
    if len(used) < 2:
        return f"to {subset_text(used[0].subset if used else route.subset or Subset())}"
    return ", ".join(f"{one.pct:g} % to {subset_text(one.subset)}" for one in used)


def subset_text(subset: Subset) -> str:
    """Describe the instances that a subset selects."""
    parts = [f"version {subset.version}"] if subset.version else []
    parts += [f"zone {subset.zone}"] if subset.zone else []
    parts += [f"tag {tag}" for tag in subset.tags]
    parts += [f"{key}={_value_text(value)}" for key, value in subset.metadata.items()]
    return " and ".join(parts) or ALL_INSTANCES


def _changed(path: str, before: object, after: object) -> Iterator[ChangedField]:
    if before == after:
        return
    if not isinstance(after, msgspec.Struct):
        was, now = (SETTING if v in (None, "") else v for v in (before, after))
        yield ChangedField(path, _value_text(was), _value_text(now))
        return
    for name in after.__struct_fields__:
        values = getattr(before, name), getattr(after, name)
        yield from _changed(f"{path}.{name}", *values)


def _value_text(value: object) -> str:
    if isinstance(value, tuple):
        return ", ".join(value) or "empty"
    if isinstance(value, float):
        return f"{value:.15g}"
    return str(value).lower() if isinstance(value, bool) else str(value)
