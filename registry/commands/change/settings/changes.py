"""Computes the differences between the files and the cluster, without I/O.

During a canary release, the release controls the default route of its service. So
policies are compared without the release's split, and the split is put back when a
policy is written.

During a release, a file is accepted if its traffic shares are the ones in force, or the
ones that `apply` last applied. From schema 14 on, the cluster records the applied
shares. If it has no such record, we guess them from the policy's history.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from typing import NamedTuple, Self

from registry.commands.asking.keys import StoredKey
from registry.commands.change.settings.files import FileSettings
from registry.routing.traffic.splits import (
    ANY,
    split_of,
    with_default_route,
    without_split,
)
from registry.state.catalog.policies.policy import DEFAULT, Policy
from registry.state.catalog.policies.policy_history import default_route
from registry.support.names.prefix_patterns import matches

_GUESSED = (
    "`apply` cannot tell whether the file's shares have changed, and guesses from the"
    " policy's history; a run after `registry upgrade finalize` to 0.6.0 records them"
)


class Patterns(NamedTuple):
    """Patterns that select services and keys by name.

    As in a token's permissions, a pattern is a whole name, or a prefix followed by a
    star.
    """

    services: Sequence[str]
    keys: Sequence[str]

    @classmethod
    def of(cls, given: Sequence[str]) -> Self:
        """Separate the patterns for services from the patterns for keys.

        A pattern applies to keys only if it contains a slash. Otherwise `*` would also
        prune the keys of other programs, such as Vault.
        """
        keys = [one.removeprefix("/") for one in given if "/" in one]
        return cls([one for one in given if "/" not in one], keys)


class StoredPolicy(NamedTuple):
    """A service's policy in the cluster.

    If a canary release controls the traffic split, ``release`` is the canary's version.
    ``etag`` is empty if the service has no policy of its own.
    """

    policy: Policy = DEFAULT
    etag: str = ""
    release: str | None = None
    # The default route (the route without a match) that `registry apply` last took from
    # a file, wrapped in a policy. None if the cluster has no record of it.
    applied: Policy | None = None

    @property
    def own(self) -> Policy:
        """The policy without a release's split. Settings files control this part."""
        return without_split(self.policy) if self.release else self.policy

    def replaced_by(self, wanted: Policy) -> Self:
        """Return a copy that has the wanted policy.

        During a canary release, the copy keeps the current default route.
        """
        if self.release:
            wanted = with_default_route(wanted, default_route(self.policy))
        return self._replace(policy=wanted)


class PastPolicy(NamedTuple):
    """One entry of a policy's history.

    ``is_automatic`` is True if the registry's leader wrote the entry on its own.
    """

    policy: Policy
    is_automatic: bool


@dataclass(slots=True)
class Stored:
    """The settings that are stored in the cluster."""

    expectations: dict[str, int]
    policies: dict[str, StoredPolicy]
    keys: dict[str, StoredKey]
    # Maps a service's name to its policy history, newest first. We need the history to
    # guess which traffic shares were last applied. So it is loaded only if all of these
    # hold:
    #
    # - The service has a canary release.
    # - A file also sets the service's traffic shares.
    # - The cluster has no record of the last applied shares.
    histories: dict[str, list[PastPolicy]]
    records_applied: bool = False


class KeyChange(NamedTuple):
    """A change of a key.

    For a new key, ``before.index`` is 0. For a deletion, ``after`` is None.
    """

    name: str
    before: StoredKey
    after: bytes | None


class ExpectationChange(NamedTuple):
    """A change of an expectation. None means that there is no expectation."""

    name: str
    before: int | None
    after: int | None


class PolicyChange(NamedTuple):
    """A change of a policy.

    During a canary release, ``before`` and ``after`` include the release's split.
    """

    name: str
    before: StoredPolicy
    after: StoredPolicy


Change = KeyChange | ExpectationChange | PolicyChange


@dataclass(slots=True)
class Difference:
    """The changes, in the order to write them, and messages about skipped ones."""

    changes: list[Change] = field(default_factory=list)
    # Messages about settings in the files that cannot be applied now.
    blocked: list[str] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
    # The default routes from the files that we still have to record in the cluster as
    # applied, by service name. Each route comes with the ETag of the service's current
    # policy.
    unrecorded: dict[str, tuple[Policy, str]] = field(default_factory=dict)


def compare(wanted: FileSettings, stored: Stored, pruned: Patterns) -> Difference:
    """List the changes. Keys are removed last, so a renamed key is never missing."""
    found, removals = Difference(), []
    for name in _names(wanted.keys, stored.keys, pruned.keys):
        key, value = stored.keys.get(name, StoredKey(name)), wanted.keys.get(name)
        if key.index and key.value == value:
            continue
        if key.session:
            said = found.notes if value is None else found.blocked
            said.append(f"the key {name} stays as it is: a session has locked it")
        elif value is None:
            removals.append(KeyChange(name, key, None))
        else:
            found.changes.append(KeyChange(name, key, value))
    for name in _names(wanted.expectations, stored.expectations, pruned.services):
        before, after = stored.expectations.get(name), wanted.expectations.get(name)
        if before != after:
            found.changes.append(ExpectationChange(name, before, after))
    for name in _names(wanted.policies, stored.policies, pruned.services):
        _compare_policy(found, name, stored, wanted.policies.get(name, DEFAULT))
    found.changes += removals
    return found


def _compare_policy(
    found: Difference, name: str, stored: Stored, wanted: Policy
) -> None:
    present = stored.policies.get(name, StoredPolicy())
    after = present.replaced_by(wanted)
    if after != present:
        found.changes.append(PolicyChange(name, present, after))
    route = with_default_route(DEFAULT, default_route(wanted))
    if after.own != wanted:
        text = (
            f"{name}: the route without a match stays as it is: it belongs to the"
            f" release of {present.release}"
        )
        is_accepted = after.own == without_split(wanted)
        if is_accepted and _shares(wanted) != _shares(present.policy):
            if present.applied is None:
                is_accepted = _has_replaced_shares(
                    wanted, present, stored.histories[name]
                )
                found.notes.append(f"{name}: {_GUESSED}")
            else:
                is_accepted = _is_same_split(route, present.applied)
            if is_accepted:
                text += ". The file's shares are not in force;"
                text += f" see `registry canary {name}`"
        if not is_accepted:
            found.blocked.append(
                f"{text}. End the release with `registry policy {name} set`, or leave"
                " versions out of the file and use `registry canary`"
            )
            return
        found.notes.append(text)
    elif present.release and after != present:
        found.notes.append(f"{name}: the release of {present.release} keeps its split")
    if stored.records_applied and after == present and route != present.applied:
        found.unrecorded[name] = route, present.etag


def _is_same_split(one: Policy, other: Policy) -> bool:
    return without_split(one) == without_split(other) and _shares(one) == _shares(other)


def _has_replaced_shares(
    wanted: Policy, present: StoredPolicy, history: list[PastPolicy]
) -> bool:
    """Guess whether a file has the shares from before the canary release.

    The shares say how much traffic each version gets. To find the shares that the
    release replaced, go through the policy's history from newest to oldest.
    """
    shares, oldest = _shares(wanted), present.policy
    has_later_step = False
    for newer, (oldest, is_automatic) in pairwise(history):
        route, split = default_route(oldest), split_of(oldest)
        if route == default_route(wanted):
            return True
        # If a person wrote this policy, compare the file's shares with this policy's. A
        # person wrote it unless the registry did so automatically, or its split comes
        # from a canary release. We recognize a release's split because it gives 0 % to
        # ANY, the entry that names no version.
        if not (is_automatic or (split and split.pcts.get(ANY) == 0)):
            return shares == _shares(oldest)
        has_later_step |= not newer.is_automatic and route != default_route(
            newer.policy
        )
        # Also accept a file that gives all calls to one version, if the history shows
        # the same shares before a later step of a release. This happens if a person
        # wrote a promoted version into the settings file, and the next canary release
        # began after that edit.
        if has_later_step and len(shares) == 1 and shares == _shares(oldest):
            return True
    seen = [_shares(one.policy) for one in history]
    return _may_precede(shares, oldest, seen, present.release)


def _may_precede(
    shares: dict[str, float],
    oldest: Policy,
    seen: list[dict[str, float]],
    release: str | None,
) -> bool:
    """Guess the shares from before a release, and compare them with ``shares``.

    This is needed if the policy's history no longer reaches back to the start of the
    canary release. The guess is derived from the split in ``oldest``, the oldest policy
    that is still in the history.
    """
    used, split = _shares(oldest), split_of(oldest)
    if split is None:
        return False
    # Accept a file that names only versions that have 0 % in the oldest split. They may
    # be the former versions, which stay in the split at 0 % after a promotion.
    if shares.keys() <= split.pcts.keys() - {*used, ANY, release}:
        return True
    # Work out the shares without the canary. The canary is the last version in a split,
    # and the other versions keep their proportions to each other.
    #
    # The oldest split may belong to an earlier release. In that case, a later entry of
    # the history shows how that release ended: a rollback restored the other versions'
    # shares, or a promotion gave the canary 100 %.
    canary = release if release in used else [*used][-1]
    others = _shares(oldest, without=canary)
    was_running = canary == release or others in seen or {canary: 100} in seen
    return shares == (others if was_running and others else used)


def _shares(policy: Policy, without: str | None = None) -> dict[str, float]:
    pcts = split.pcts if (split := split_of(policy)) else {}
    used = {version: pct for version, pct in pcts.items() if pct and version != without}
    return {v: round(100 * pct / sum(used.values()), 2) for v, pct in used.items()}


def _names(
    wanted: Mapping[str, object], stored: Mapping[str, object], pruned: Sequence[str]
) -> list[str]:
    return sorted({*wanted, *(name for name in stored if matches(pruned, name))})
