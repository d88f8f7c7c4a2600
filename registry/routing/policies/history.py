"""The last policies of a service as clients see them. The structs are the API's."""

from collections.abc import Callable, Iterator
from datetime import UTC, datetime
from typing import Any

from msgspec import Struct

from registry.catalog.policies.policy import DEFAULT
from registry.catalog.policies.policy_history import PolicyChange, ReleasePhase
from registry.catalog.views import Catalog
from registry.routing.policies import wording
from registry.routing.policies.document import full

_PHASES = {
    ReleasePhase.RUNNING: "Version {} is the canary.",
    ReleasePhase.PROMOTED: "Version {} is promoted.",
    ReleasePhase.ROLLED_BACK: "Version {} is rolled back.",
}


class ChangeOfPolicy(Struct):
    """One change, and the `policy` that it has left; null stands for the defaults.

    `by` is the name of a token, or an address; empty if it is not known.
    `is_automatic`: the leader has adapted the split of a release. An undo `restores`
    the policy of another position. The oldest item is what there was before the others:
    if that is the defaults, its `position` may be 0, and `at` null.
    """

    position: int
    at: datetime | None
    by: str
    is_automatic: bool
    summary: list[str]
    policy: dict[str, Any] | None
    restores: int | None


class PolicyChanges(Struct):
    """The last changes of a policy, newest first.

    Until `upgrade finalize`, `is_recorded` is false, and only the present one is known.
    """

    service_name: str
    changes: list[ChangeOfPolicy]
    is_recorded: bool


def history_of(
    catalog: Catalog, name: str, author: Callable[[str], str]
) -> PolicyChanges:
    """Return the answer. ``author`` shows a token's name as the client may see it."""
    kept = catalog.policy_changes(name)
    changes = [
        ChangeOfPolicy(
            one.position,
            datetime.fromtimestamp(one.at_ms // 1000, UTC) if one.position else None,
            author(one.by) if one.by else "",
            one.is_automatic,
            list(_summary(before, one)) or ["No field changes."],
            None if one.policy is None else full(one.policy),
            one.restores,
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
    if before is None:
        yield from wording.described(policy) or ["All defaults apply."]
        return
    if change.policy is None:
        yield "All defaults apply."
    yield from wording.changes(before.policy or DEFAULT, policy)
