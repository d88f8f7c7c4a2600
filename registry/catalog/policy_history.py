"""The last policies of each service, who set them, and their releases. Pure.

A release says what the split of a policy is for. It is kept beside the policy, so the
policy has only fields that every client knows.
"""

from enum import StrEnum, auto

import msgspec

from registry.catalog.policy import Policy, Route
from registry.model import ServiceName

# The present policy, and ten before it.
MAX_KEPT = 11


class ReleasePhase(StrEnum):
    """How far the release of a version has come."""

    RUNNING = auto()
    PROMOTED = auto()
    ROLLED_BACK = auto()


class Release(msgspec.Struct, frozen=True, gc=False, omit_defaults=True):
    """The release of one version by a split."""

    version: str
    phase: ReleasePhase
    # Wall times. They also identify the attempt and its present step, so each is later
    # than those of the release before.
    began_ms: int
    step_ms: int
    # The shares of the other versions were set by hand, and keep their proportions.
    keeps_proportions: bool = False
    # After a promotion: the versions that had calls until then.
    former: tuple[str, ...] = ()


class PolicyChange(msgspec.Struct, frozen=True, gc=False, omit_defaults=True):
    """One SetPolicy that took effect."""

    position: int
    at_ms: int
    # None: the defaults.
    policy: Policy | None = None
    by: str = ""
    # The leader has adapted the split of a release to the instances.
    is_automatic: bool = False
    release: Release | None = None


def default_route(policy: Policy | None) -> Route | None:
    """Return the route that takes all remaining calls, if the policy has one."""
    if policy is None or not policy.routes or policy.routes[-1].match:
        return None
    return policy.routes[-1]


class PolicyHistory:
    """Invariant: ``releases`` has the release of each service's last change."""

    def __init__(self) -> None:
        # Oldest first.
        self.entries: dict[ServiceName, tuple[PolicyChange, ...]] = {}
        self.releases: dict[ServiceName, Release] = {}

    def __len__(self) -> int:
        return len(self.entries) + len(self.releases)

    def add(self, name: ServiceName, change: PolicyChange) -> None:
        """Add the newest change. A split that was there before keeps its release."""
        kept = self.entries.pop(name, ())
        if change.release is None and (route := default_route(change.policy)):
            same = (c for c in reversed(kept) if default_route(c.policy) == route)
            release = next((one.release for one in same), None)
            change = msgspec.structs.replace(change, release=release)
        if change.is_automatic and kept and kept[-1].is_automatic:
            kept = kept[:-1]  # A roll-out must not push out what people have set.
        self.put(name, (*kept, change)[-MAX_KEPT:])

    def put(self, name: ServiceName, changes: tuple[PolicyChange, ...]) -> None:
        """Store all changes of a service."""
        self.entries[name] = changes
        self.releases.pop(name, None)
        if (release := changes[-1].release) is not None:
            self.releases[name] = release

    def discard(self, count: int) -> None:
        """Free about ``count`` entries; see ``indexes``."""
        for entries in (self.entries, self.releases):
            for _ in range(min(count, len(entries))):
                entries.popitem()
