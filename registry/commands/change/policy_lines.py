"""Formats a policy, its preview and its history for `registry policy`."""

from collections.abc import Iterator, Sequence

from registry.routing.policies import rules, wording
from registry.state.catalog.policies.policy import (
    DEFAULT,
    OptIn,
    Policy,
    Retry,
    Route,
    asks_for,
)
from registry.state.catalog.policies.policy_texts import routes_of
from registry.support.wording.enumerations import listed
from registry.wire.policies import (
    ChangeOfPolicy,
    PolicyPreview,
    RoutePreview,
    VersionShare,
)

NO_VERSION = "(no version)"


def policy_lines(policy: Policy, preview: PolicyPreview | None) -> Iterator[str]:
    """Describe a policy. With a preview, also show each route's real shares."""
    routes = routes_of(policy).values() if policy.routes else ()
    for place, route in enumerate(routes):
        yield wording.route_sentence(route, policy)
        if preview and (shares := _shares(preview.routes[place], is_compared=False)):
            yield f"  Real shares: {shares}"
    yield from wording.settings(policy)


def share_lines(preview: PolicyPreview, *, is_compared: bool) -> Iterator[str]:
    """Show each route's traffic shares.

    With ``is_compared``, also show the shares that are in force now.
    """
    policy = Policy(routes=tuple(Route(one.match) for one in preview.routes))
    for route, one in zip(policy.routes, preview.routes, strict=True):
        if shares := _shares(one, is_compared=is_compared):
            yield f"Real shares of the {wording.calls_of(route, policy)}: {shares}"


def undoable(changes: Sequence[ChangeOfPolicy]) -> list[int]:
    """Return the indexes in ``changes`` of the changes that can be undone.

    They are ordered newest first, as `undo N` counts them. Changes that the registry
    made automatically are left out, and so is the oldest entry.
    """
    return [place for place, one in enumerate(changes[:-1]) if not one.is_automatic]


def author(change: ChangeOfPolicy) -> str:
    """Return who has made a change; empty if that is not known."""
    return "the registry" if change.is_automatic else change.by


def _shares(route: RoutePreview, *, is_compared: bool) -> str:
    shares = [_share(one, is_compared=is_compared) for one in route.versions]
    if not shares:
        return ""
    text = listed(shares)
    if route.failover:
        return f"{text}; the calls go to the service {route.failover}"
    return f"{text}; the calls fail" if route.fails else text


def _share(one: VersionShare, *, is_compared: bool) -> str:
    text = f"{one.version or NO_VERSION} {_pct(one.share_pct)}"
    if is_compared and one.present_pct not in (None, one.share_pct):
        return f"{text} (now {_pct(one.present_pct or 0)})"
    return text


def _pct(pct: float) -> str:
    """Format a percentage, rounded to one decimal place.

    Values below 1 and above 99 keep more digits, so that they do not look like 0 % or
    100 %.
    """
    return f"{round(pct, 1) if 1 <= pct <= 99 else pct:g} %"


def retry_notes(name: str, document: object) -> list[str]:
    """Warn if a ``retry`` has only default values, and so has no effect.

    The exception is a ``retry`` that spells out every field. It was probably copied
    from a response, and gets no warning.
    """
    retry = document.get("retry") if isinstance(document, dict) else None
    is_partial = isinstance(retry, dict) and 0 < len(retry) < len(
        Retry.__struct_fields__
    )
    policy = rules.read(document, name) if is_partial else None
    if not isinstance(policy, Policy) or policy.retry != DEFAULT.retry:
        return []
    if asks_for(policy, OptIn.RETRY):
        return []
    return [
        f"registry: the retry of {name} has only default values, so callers keep their"
        ' own rules, unless you add "explicit": ["retry"]:'
        " docs/guides/http-libraries.md#retries"
    ]
