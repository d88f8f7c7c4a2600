"""Describes policies and their changes in English sentences."""

from collections.abc import Iterator, Mapping

from registry.state.catalog.policies import policy_texts as texts
from registry.state.catalog.policies.policy import DEFAULT, Policy, Route, Subset
from registry.state.catalog.policies.policy_history import Release, ReleasePhase
from registry.support.wording.enumerations import in_words, listed

# The most versions that one sentence names.
MAX_NAMED = 10
# These texts name no version, as a token may set a policy without the permission to
# discover the service.
_ENDINGS = {
    ReleasePhase.RUNNING: "a running release: the canary loses its present share",
    ReleasePhase.PROMOTED: "a promotion: the retired versions can get calls again",
    ReleasePhase.ROLLED_BACK: "a rollback: the rolled-back version can get calls again",
}


def ending(before: Release | None, after: Release | None = None) -> list[str]:
    """Return a warning if a change of the policy ends a release."""
    if not before or (
        after and (after.version, after.phase) == (before.version, before.phase)
    ):
        return []
    return [f"This change ends {_ENDINGS[before.phase]}."]


def changes(before: Policy, after: Policy) -> list[str]:
    """Return a sentence for each difference between two policies."""
    said = [_route_change(*pair, after) for pair in texts.changed_routes(before, after)]
    if texts.is_reordered(before, after):
        said.append("The routes have another order.")
    if before.failover != after.failover:
        was = _failover(before, "went") if before.failover else "failed"
        now = _failover(after, "go") if after.failover else "fail"
        said.append(f"Calls that find no instance {now}; before, they {was}.")
    for path, was, now in texts.changed_fields(before, after):
        said.append(f"The field {path} is {now}; before, it was {was}.")
    return said


def described(policy: Policy) -> list[str]:
    """Describe a policy's routes, and its settings that differ from the defaults."""
    routes = texts.routes_of(policy).values() if policy.routes else ()
    return [*(route_sentence(route, policy) for route in routes), *settings(policy)]


def route_sentence(route: Route, policy: Policy) -> str:
    """Say where a route of a policy is meant to send its calls."""
    return f"{calls_of(route, policy, is_first=True)} go {_with_reserve(route)}."


def settings(policy: Policy) -> Iterator[str]:
    """Describe a policy's settings that differ from the defaults, except routes."""
    if policy.failover:
        yield f"Calls that find no instance {_failover(policy, 'go')}."
    for path, usual, value in texts.changed_fields(DEFAULT, policy):
        yield f"The field {path} is {value}; the default is {usual}."


def calls_of(route: Route, policy: Policy, *, is_first: bool = False) -> str:
    """Return a phrase for the calls that a route matches, such as "other calls".

    ``is_first`` capitalizes the phrase, for the beginning of a sentence.
    """
    calls = texts.calls_text(route)
    if not route.match and any(one.match for one in policy.routes):
        calls = "other calls"
    return calls[0].upper() + calls[1:] if is_first else calls


def version_text(version: str) -> str:
    """Return a phrase for a version; "" stands for instances without a version."""
    return f"version {version}" if version else "instances without a version"


def receivers(shares: Mapping[str, float]) -> str:
    """Return a phrase that lists the versions that get calls."""
    names = [version_text(version) for version in sorted(shares)]
    return in_words(names) if len(names) <= MAX_NAMED else listed(names, MAX_NAMED)


def _route_change(was: Route | None, now: Route | None, policy: Policy) -> str:
    if now is None:
        assert was is not None
        calls, target = texts.calls_text(was), texts.target_text(was)
        return f"The route for {calls} is removed; they went {target}."
    calls = calls_of(now, policy, is_first=True)
    if was is None:
        return f"{calls} get a route: they go {_with_reserve(now)}."
    is_alike = texts.target_text(was) == texts.target_text(now)
    say = _with_reserve if is_alike else texts.target_text
    return f"{calls} go {say(now)}; before, they went {say(was)}."


def _with_reserve(route: Route) -> str:
    """Say where a route sends its calls, and which subsets are in reserve.

    A share of 0 % is in reserve: it gets calls only if the others have no instance.
    """
    reserve = [
        "any other instance"
        if one.subset == Subset()
        else texts.subset_text(one.subset)
        for one in route.split
        if not one.pct
    ]
    target = texts.target_text(route)
    return f"{target} (in reserve: {listed(reserve)})" if reserve else target


def _failover(policy: Policy, go: str) -> str:
    return f"{go} to the service {', or else '.join(policy.failover)}"
