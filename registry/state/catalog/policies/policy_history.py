"""The recent policies of each service, with their authors and canary releases.

A ``Release`` describes the canary release that a policy's traffic split belongs to. It
is stored next to the policy, not in it, so that the policy has only fields that every
client understands.
"""

from collections import OrderedDict
from enum import StrEnum, auto
from typing import Any

import msgspec
from msgspec.structs import replace

from registry.model import ServiceName
from registry.state.catalog.policies.policy import Policy, Route, Subset

# How many manual changes are kept, so that they can be undone. The leader's automatic
# changes do not count towards this limit.
MAX_UNDONE = 10
# The estimated size in bytes of a change, and of each route or subset in it, not
# counting their strings.
CHANGE_BYTES, PART_BYTES = 1_024, 128


class ReleasePhase(StrEnum):
    """The phase of a canary release."""

    RUNNING = auto()
    PROMOTED = auto()
    ROLLED_BACK = auto()


class Release(msgspec.Struct, frozen=True, gc=False, omit_defaults=True):
    """A canary release: one version that gets a share of the calls through a split."""

    version: str
    phase: ReleasePhase
    # Wall times at which the release and its current step began. These times also
    # identify the release and the step, so they are always set later than those of the
    # service's previous release, even if the clock went back.
    began_ms: int
    step_ms: int
    # True if the shares of the other versions were set by hand. They then keep their
    # proportions to each other when the canary's share changes.
    keeps_proportions: bool = False
    # The versions that received calls before the canary was promoted. This is set at
    # the promotion. An empty string in the list means that the traffic split had a
    # share that was not tied to any version.
    former: tuple[str, ...] = ()
    # Set while the release runs: how many instances of the old versions were listed
    # when the release began.
    old_instances: int = 0
    # The rolled-back versions that are hidden from lookups (since schema 13). The
    # module ``unlistings`` hides their instances.
    unlisted: tuple[str, ...] = ()


class PolicyChange(msgspec.Struct, frozen=True, gc=False, omit_defaults=True):
    """One SetPolicy that took effect."""

    position: int
    at_ms: int
    # None if the change removed the policy, so that the defaults apply.
    policy: Policy | None = None
    by: str = ""
    # True if the leader made this change, to adapt a release's split to the current
    # instances.
    is_automatic: bool = False
    release: Release | None = None
    # For an undo: the log position of the earlier change whose policy the undo has
    # restored.
    restores: int | None = None


# The placeholder for a service's state before its first policy.
NEVER_SET = PolicyChange(0, 0)


def default_route(policy: Policy | None) -> Route | None:
    """Return the route that takes all remaining calls, if the policy has one."""
    if policy is None or not policy.routes or policy.routes[-1].match:
        return None
    return policy.routes[-1]


def size_of(change: PolicyChange) -> int:
    """Estimate the size in bytes of a policy change.

    The size of the encoded change is not used, because different versions of the
    registry may encode the same change differently.
    """
    routes = change.policy.routes if change.policy else ()
    return CHANGE_BYTES + sum([route_size(one, PART_BYTES, 0) for one in routes])


def route_size(route: Route, part_bytes: int, text_bytes: int) -> int:
    """Estimate a route's size: its strings, plus an overhead per subset and string."""
    texts = [*route.match, *route.match.values()]
    subsets = [one.subset for one in route.split] or [route.subset or Subset()]
    for subset in subsets:
        texts += [subset.version, subset.zone, *subset.tags, *subset.metadata]
        texts += map(str, subset.metadata.values())
    own_bytes = sum([text_bytes + len(text.encode()) for text in texts if text])
    return part_bytes * (1 + len(subsets)) + own_bytes


class PolicyHistory:
    """The recent changes of each service's policy, and the policy that preceded them.

    1. A service's last change holds its current policy, and ``releases`` holds the
       release of that change. The last change is kept as long as the policy exists.
    2. All other changes are called *past*. The past changes of all services together
       take at most ``max_bytes``. Beyond that, the service that has been unchanged for
       the longest time loses its past changes.
    3. All maps but ``releases`` are in the order of the services' last changes.
    """

    def __init__(self, max_bytes: int) -> None:
        self.max_bytes = max_bytes
        self.bytes = 0
        # The changes of each service, oldest first.
        self.entries: dict[ServiceName, tuple[PolicyChange, ...]] = {}
        self.releases: dict[ServiceName, Release] = {}
        self.past_bytes: OrderedDict[ServiceName, int] = OrderedDict()
        # For each service whose policy was removed, the log position of the removal.
        self.removed: OrderedDict[ServiceName, int] = OrderedDict()

    def add(self, name: ServiceName, change: PolicyChange, first: PolicyChange) -> None:
        """Add the newest change to a service's history.

        A change that names no canary release and keeps the default route is taken to
        belong to the same release as the previous change.

        If the service has no history yet, the history starts with ``first``, which
        describes the policy before this change. Otherwise ``first`` is ignored.
        """
        kept = self.entries.get(name, (first,))
        last, route = kept[-1], default_route(change.policy)
        if change.release is None and route and route == default_route(last.policy):
            change = replace(change, release=last.release)
        # Merge two changes into one entry if they set the same policy, or if both are
        # automatic. Otherwise a pipeline or a roll-out would push people's changes out
        # of the history.
        if (change.policy, change.release) == (last.policy, last.release):
            change = replace(last, position=change.position, policy=change.policy)
            kept = kept[:-1]
        elif change.is_automatic and last.is_automatic:
            kept = kept[:-1]
        kept = (*kept, change)
        by_people = [place for place, one in enumerate(kept) if not one.is_automatic]
        if len(by_people) > MAX_UNDONE:
            kept = kept[by_people[-MAX_UNDONE] - 1 :]
        self.put(name, kept)
        while self.bytes > self.max_bytes:
            self.drop_oldest()

    def drop_oldest(self) -> None:
        """Drop the past changes of the service that has been unchanged the longest."""
        self._drop_past(next(iter(self.past_bytes)))

    def put(self, name: ServiceName, changes: tuple[PolicyChange, ...]) -> None:
        """Store a service's changes, and make it the most recently changed service."""
        self.bytes -= self.past_bytes.get(name, 0)
        for entries in self.maps():
            entries.pop(name, None)
        self.entries[name], last = changes, changes[-1]
        if last.release is not None:
            self.releases[name] = last.release
        if last.policy is None:
            self.removed[name] = last.position
        if past := (changes if last.policy is None else changes[:-1]):
            self.past_bytes[name] = size = sum(map(size_of, past))
            self.bytes += size

    def oldest(self) -> int:
        """Return the position of the oldest removal of a policy, or 0 if none."""
        return next(iter(self.removed.values()), 0)

    def forget_before(self, position: int, count: int) -> None:
        """Drop up to ``count`` histories of removed policies.

        Only policies that were removed before ``position`` are affected.
        """
        while count and 0 < self.oldest() < position:
            self._drop_past(next(iter(self.removed)))
            count -= 1

    def _drop_past(self, name: ServiceName) -> None:
        self.bytes -= self.past_bytes.pop(name)
        if self.removed.pop(name, None) is None:
            self.entries[name] = self.entries[name][-1:]
        else:
            del self.entries[name]
            self.releases.pop(name, None)

    def maps(self) -> tuple[dict[ServiceName, Any], ...]:
        """Return all maps that are keyed by service name."""
        return self.entries, self.releases, self.past_bytes, self.removed
