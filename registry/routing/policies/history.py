"""The history of a service's policy, in the form that clients get."""

from collections.abc import Callable, Iterator

from registry.routing.policies import wording
from registry.routing.policies.document import full
from registry.state.catalog.policies.policy import DEFAULT
from registry.state.catalog.policies.policy_history import PolicyChange, ReleasePhase
from registry.state.catalog.views import Catalog
from registry.wire.policies import ChangeOfPolicy, PolicyChanges
from registry.wire.times import time_of

_PHASES = {
    ReleasePhase.RUNNING: "Version {} is the canary.",
    ReleasePhase.PROMOTED: "Version {} is promoted.",
    ReleasePhase.ROLLED_BACK: "Version {} is rolled back.",
}


def history_of(
    catalog: Catalog, name: str, author: Callable[[str], str]
) -> PolicyChanges:
    """Return a service's policy history, newest first.

    ``author`` takes the name of the token that made a change, and returns the name that
    this client may see.
    """
    kept = catalog.policies.changes(name)
    changes = [
        ChangeOfPolicy(
            position=one.position,
            at=time_of(one.at_ms) if one.position else None,
            by=author(one.by) if one.by else "",
            is_automatic=one.is_automatic,
            summary=list(_summary(before, one)) or ["No field changes."],
            policy=None if one.policy is None else full(one.policy),
            restores=one.restores,
        )
        for before, one in zip((None, *kept), kept, strict=False)
    ]
    return PolicyChanges(name, changes[::-1], catalog.rules.policy_history)


def _summary(before: PolicyChange | None, change: PolicyChange) -> Iterator[str]:
    policy, release = change.policy or DEFAULT, change.release
    if change.restores is not None:
        yield "An undo brings a former policy back."
    if (
        release
        and not change.is_automatic
        and (not before or release != before.release)
    ):
        yield _PHASES[release.phase].format(release.version)
        yield from (f"Version {one} is unlisted." for one in release.unlisted)
    if before is None:
        yield from wording.described(policy) or ["All defaults apply."]
        return
    if change.policy is None:
        yield "All defaults apply."
    yield from wording.changes(before.policy or DEFAULT, policy)
