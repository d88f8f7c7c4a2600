"""Computes the policy for each step of a canary release. No I/O.

A release owns the policy's default route, and leaves the rest of the policy alone. The
route's split has these shares, in this order:

    the other versions, the canary, the retired versions at 0 %, any version at 0 %

If a share has no instances, its calls go to the first share that has some, so no step
of a release makes calls fail. The other versions divide their part of the calls in
proportion to their instances. A subset cannot say "every version except the canary", so
the leader updates the split when versions appear or disappear (``keeper``).
"""

from collections import defaultdict
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from registry.errors import CanaryRefused, UnknownVersion
from registry.model import Status
from registry.routing.policies import rules
from registry.routing.traffic.splits import (
    ANY,
    canary_of,
    split_of,
    with_default_route,
    without_split,
)
from registry.selection.shares import weight_of
from registry.state.catalog.causes.cause_kinds import is_unlisted
from registry.state.catalog.policies.policy import DEFAULT, Policy, Route, Share, Subset
from registry.state.catalog.policies.policy_history import Release, ReleasePhase
from registry.state.catalog.policies.subsets import is_in
from registry.state.catalog.records import ServiceView
from registry.support.parsing.spelling import Names
from registry.support.wording.enumerations import listed

# The split is adapted once a version's share is off by more than this factor.
TOLERANCE = 1.2
# Splits are exact to a thousandth of a percent.
LEAST_PCT = 0.001
MAX_NAMED = 10


class Plan(NamedTuple):
    """The policy and the release to store.

    A policy of None means the defaults. A release of None means no release.
    """

    policy: Policy | None
    release: Release | None


class Planner:
    """Plans the release steps of one service, from its state at one moment.

    The methods raise CanaryRefused if a step is not possible, and return None if there
    is nothing to change.
    """

    def __init__(
        self,
        name: str,
        view: ServiceView | None,
        policy: Policy,
        release: Release | None,
        strategy: str,
    ) -> None:
        """``strategy`` is the load balancing strategy to use if the policy has none."""
        split = split_of(policy)
        if split is None:
            raise CanaryRefused(
                f"the split of {name} tells instances apart by more than their version;"
                f" remove it with `registry policy {name} edit`"
            )
        self._name, self._policy, self._release = name, policy, release
        self._conditions, self._pcts = split
        # Maps each version to the total weight of its healthy instances. That total may
        # be 0.
        weights: dict[str, float] = defaultdict(float)
        for one in view.every() if view else ():
            if is_in(one.registration, self._conditions):
                weight = weight_of(
                    one.registration, policy.balancing.policy or strategy
                )
                is_healthy = one.status is Status.HEALTHY or is_unlisted(one)
                weights[one.registration.version] += weight * is_healthy
        self._weights = dict(weights)
        self._view = view

    def share(
        self, version: str, pct: float, now_ms: int, *, counts_old: bool = False
    ) -> Plan | None:
        """Give a version ``pct`` percent of the calls. May raise UnknownVersion."""
        self._demand_known(version)
        release, is_going_on = self._release, self._is_running(version)
        if is_going_on and self._pcts.get(version) == pct:
            return None
        if not is_going_on:
            self._demand_versions()
        retired = self._retired(version) | self._abandoned(version)
        others, keeps = self._others(version, retired)
        if not any(map(self._weights.get, others)):
            raise self._no_other(retired, "the rest of the calls")
        step_ms = max(now_ms, release.step_ms + 1 if release else 0)
        if release and is_going_on:
            began_ms, old = release.began_ms, release.old_instances
        else:
            every = self._view.listed if self._view and counts_old else ()
            began_ms = step_ms
            old = sum(i.registration.version in others for i in every)
        release = Release(
            version, ReleasePhase.RUNNING, began_ms, step_ms, keeps, old_instances=old
        )
        return self._plan(
            _divided(others, 100 - pct) | {version: pct}, retired, release
        )

    def promote(self, version: str | None, now_ms: int) -> Plan | None:
        """Give a version all calls, and retire the others."""
        if version is None and self._is_in(ReleasePhase.ROLLED_BACK):
            raise CanaryRefused(
                f"{self._canary()} was rolled back; to promote it all the same, name it"
            )
        version = version or self._canary()
        if self._is_in(ReleasePhase.PROMOTED, version):
            return None
        self._demand_known(version)
        if not self._weights[version]:
            raise CanaryRefused(
                f"{version} of {self._name} has no healthy instance to take all calls"
            )
        named = {*self._weights, *self._pcts} - {version, ANY}
        unnamed = self._weights.keys() & {ANY}
        former = tuple(sorted((named | unnamed) - self._retired(version)))
        release = self._ended(version, ReleasePhase.PROMOTED, now_ms)
        return self._plan({version: 100.0}, named, replace(release, former=former))

    def roll_back(
        self, version: str | None, now_ms: int, *, unlist: bool = False
    ) -> Plan | None:
        """Retire a version, and give its calls to the others."""
        version = version or self._canary()
        last, added = self._release, (version,) if unlist else ()
        if last and self._is_in(ReleasePhase.ROLLED_BACK, version):
            if not unlist or version in last.unlisted:
                return None
            return Plan(self._policy, replace(last, unlisted=last.unlisted + added))
        if version not in self._pcts:
            self._demand_known(version)
        if self._pcts.get(ANY):
            self._demand_versions()
        retired = self._retired(version) | self._abandoned(version)
        others, keeps = self._others(version, retired)
        if not others:
            raise self._no_other(retired, f"the calls of {version}")
        release = self._ended(version, ReleasePhase.ROLLED_BACK, now_ms)
        release = replace(release, keeps_proportions=keeps, unlisted=added)
        return self._plan(_divided(others, 100), retired | {version}, release)

    def adapted(self) -> Plan | None:
        """Plan a split that divides the calls among the versions that exist now."""
        release = self._release
        assert release is not None
        if self._would_swamp():
            # Adapting the split would overload a few new instances. While the release
            # is running, remove the split instead, so that all instances share the
            # calls. After the release has ended, change nothing: without the split, a
            # retired version would get calls again.
            return self.without_split() if self._is_running(release.version) else None
        canary = release.version if release.phase is ReleasePhase.RUNNING else ANY
        retired = self._retired(canary)
        others, keeps = self._others(canary, retired)
        if keeps or not others:
            return None
        own = {canary: self._pcts.get(canary, 0.0)} if canary else {}
        pcts = _divided(others, 100 - sum(own.values())) | own
        present = {version: pct for version, pct in self._pcts.items() if pct}
        if pcts.keys() == present.keys() and all(
            1 / TOLERANCE <= pct / present[v] <= TOLERANCE for v, pct in pcts.items()
        ):
            return None
        return self._plan(pcts, retired, replace(release, keeps_proportions=False))

    def is_needless(self) -> bool:
        """True if the split no longer has a purpose, and can be removed.

        During a release, that is so only if all instances run the canary.

        After a release, it is so if the versions that the release has replaced or
        retired have no instances left, or are the only versions that have any. It is
        then also so if adapting the split would overload new instances
        (``_would_swamp``). In both cases, a split whose proportions were set by hand is
        kept.
        """
        release, versions = self._release, self._weights.keys()
        assert release is not None
        if release.phase is ReleasePhase.RUNNING:
            return versions == {release.version}
        held_back = self._retired(ANY) | {*release.former}
        is_one_sided = held_back.isdisjoint(versions) or versions <= held_back | {ANY}
        return (is_one_sided or self._would_swamp()) and not release.keeps_proportions

    def _would_swamp(self) -> bool:
        """True if adapting the split would send too many calls to a few new instances.

        For example, a release gives 90 % of the calls to v1 and 10 % to the canary v2.
        All v1 instances are then replaced with v2, but v2 is not promoted. As v1 has no
        instances, the many v2 instances get all calls. Now the first instance of v3
        arrives. An adapted split would give the 90 % of v1 to this one instance.

        In general, the result is True if the versions that had the main share of the
        calls are gone, and the versions that have arrived since have less total weight
        than those that now take the calls.
        """
        release, weights = self._release, self._weights
        assert release is not None
        is_running = release.phase is ReleasePhase.RUNNING
        stand_ins = {release.version} if is_running else self._retired(ANY)
        named = weights.keys() & self._pcts.keys() - {ANY}
        later = sum(weights[version] for version in weights.keys() - named - {ANY})
        return named <= stand_ins and 0 < later < sum(weights[v] for v in named)

    def without_split(self) -> Plan:
        """End the release, so that the calls are balanced over all instances."""
        policy = without_split(self._policy)
        return Plan(None if policy == DEFAULT else policy, None)

    def _canary(self) -> str:
        if (version := canary_of(self._policy, self._release)) is None:
            raise CanaryRefused(f"{self._name} has no canary; name a version")
        return version

    def _is_running(self, version: str) -> bool:
        return self._is_in(ReleasePhase.RUNNING, version)

    def _is_in(self, phase: ReleasePhase, version: str | None = None) -> bool:
        release = self._release
        if release is None or release.phase is not phase:
            return False
        return version in (None, release.version)

    def _ended(self, version: str, phase: ReleasePhase, now_ms: int) -> Release:
        """Return the release record for a promotion or a rollback.

        The record keeps the start time of the release that is ending. A different start
        time would look like a new release, and ``comparisons`` would then discard the
        calls on which the verdict was based.
        """
        last = self._release
        step_ms = max(now_ms, last.step_ms + 1 if last else 0)
        return Release(version, phase, last.began_ms if last else 0, step_ms)

    def _no_other(self, retired: set[str], calls: str) -> CanaryRefused:
        text = (
            f"no other version of {self._name} has a healthy instance to take {calls}"
        )
        if healthy := sorted(filter(self._weights.get, retired)):
            names = listed(healthy, MAX_NAMED)
            text += f", but for the retired {names}"
        return CanaryRefused(text)

    def _demand_versions(self) -> None:
        if self._weights.get(ANY):
            raise CanaryRefused(
                f"some instances of {self._name} have no version, so a split cannot"
                " give them the rest of the calls; register them with a `version`"
            )

    def _demand_known(self, version: str) -> None:
        if version in self._weights:
            return
        known = sorted(filter(None, self._weights))
        nearest = Names(known).nearest(version)
        hint = f"did you mean {nearest}?" if nearest else ""
        if not hint:
            hint = (
                f"it has {listed(known, MAX_NAMED)}" if known else "none has a version"
            )
        routed = "" if self._conditions == Subset() else " that its routes lead to"
        raise UnknownVersion(
            f"{self._name} has no instance of version {version}{routed}; {hint}"
        )

    def _abandoned(self, version: str) -> set[str]:
        """Return the canary that a step for ``version`` leaves behind, to be retired.

        If a release of another version is running, the result is a set with that
        release's canary. Otherwise the set is empty. Raises CanaryRefused if that
        canary still has an instance, as it must then be promoted or rolled back first.
        """
        release = self._release
        if release is None or not self._is_running(release.version):
            return set()
        if release.version != version and release.version in self._weights:
            raise CanaryRefused(
                f"{release.version} of {self._name} is being released; promote it or"
                " roll it back first"
            )
        return {release.version} - {version}

    def _retired(self, canary: str) -> set[str]:
        """Return the versions besides the canary that get no calls on purpose."""
        release, pcts = self._release, self._pcts
        if release is not None:
            retired = {version for version, pct in pcts.items() if not pct}
            if self._is_in(ReleasePhase.PROMOTED, canary):
                retired -= set(release.former)
        elif pcts.get(ANY) or not self._has_others_in_use(canary):
            retired = set()
        else:
            retired = {v for v in (*pcts, *self._weights) if not pcts.get(v)}
        return retired - {canary, ANY}

    def _has_others_in_use(self, canary: str) -> bool:
        """Check that the split's other versions exist, to detect a typo.

        Look at the versions that the split gives calls to, apart from the canary.
        Return True if at least one of them has an instance, or if there are no such
        versions.

        False probably means that the split has a typo, such as `V1` for `v1`. The real
        version then seems to get 0 %, but must not be retired because of that.
        """
        in_use = {version for version, pct in self._pcts.items() if pct} - {canary}
        return not in_use or not in_use.isdisjoint(self._weights)

    def _others(self, canary: str, retired: set[str]) -> tuple[dict[str, float], bool]:
        """Return the weights of the non-canary versions that get calls.

        The second result is True if these weights were set by hand.
        """
        left_out = {canary, ANY, *retired}
        healthy = {v: w for v, w in self._weights.items() if w and v not in left_out}
        named = {v: pct for v, pct in self._pcts.items() if pct and v not in left_out}
        release = self._release
        is_by_hand = release.keeps_proportions if release else not self._pcts.get(ANY)
        if is_by_hand and len(named) > 1 and healthy.keys() <= named.keys():
            return named, True
        return dict(sorted(healthy.items())) or named, False

    def _plan(
        self, pcts: dict[str, float], retired: set[str], release: Release
    ) -> Plan:
        room = rules.MAX_SHARES - len(pcts) - 1
        present = sorted(retired & self._weights.keys())
        if len(present) > room:
            raise CanaryRefused(
                f"{self._name} has too many versions: a split can name"
                f" {rules.MAX_SHARES - 1}"
            )
        # Also keep the retired versions that have no instance now, as a version that
        # keeps crashing may come back.
        gone = sorted(retired - {*present}, key=lambda v: (v != release.version, v))
        # If a version was just rolled back, put it last. It then gets calls only if no
        # other retired version can take them.
        named = sorted((present + gone)[:room], key=lambda v: v == release.version)
        pcts = pcts | dict.fromkeys([*named, ANY], 0.0)
        shares = [
            Share(replace(self._conditions, version=v), p) for v, p in pcts.items()
        ]
        policy = with_default_route(self._policy, Route(split=tuple(shares)))
        is_too_large = len(msgspec.json.encode(policy)) > rules.MAX_POLICY_BYTES
        if is_too_large or len(policy.routes) > rules.MAX_ROUTES:
            raise CanaryRefused(f"the policy of {self._name} has no room for a split")
        # A rollback can *unlist* a version, so that lookups no longer return its
        # instances. Carry that mark over from the previous release record, for as long
        # as the version stays retired.
        marked = release.unlisted + (self._release.unlisted if self._release else ())
        unlisted = tuple(version for version in named if version in marked)
        return Plan(policy, replace(release, unlisted=unlisted))


def _divided(weights: dict[str, float], pct: float) -> dict[str, float]:
    """Divide ``pct`` among versions by their weights.

    No version gets 0 %, because a share of 0 % marks a version as retired.
    """
    each = pct / sum(weights.values())
    pcts = {v: max(LEAST_PCT, round(each * weight, 3)) for v, weight in weights.items()}
    largest = max(pcts, key=pcts.__getitem__)
    pcts[largest] = round(pcts[largest] + pct - sum(pcts.values()), 3)
    return pcts
