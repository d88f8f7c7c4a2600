"""Previews what a policy would do with the current instances. Writes nothing."""

from collections import Counter
from collections.abc import Iterator

from msgspec.structs import replace

from registry.model import Instance
from registry.replication.context import ReplicaContext
from registry.routing.policies import wording
from registry.routing.policies.takers import paced_taker, within
from registry.selection.destinations import Callee
from registry.selection.shares import fractions_of, shares_of
from registry.state.catalog.causes.cause_kinds import status_if_listed
from registry.state.catalog.policies.policy import Policy, Route, Share, Subset
from registry.state.catalog.policies.policy_history import default_route
from registry.state.catalog.policies.policy_texts import (
    calls_text,
    routes_of,
    subset_text,
)
from registry.state.catalog.policies.subsets import is_in
from registry.state.catalog.records import view_of
from registry.support.names.remote_names import datacenter_of
from registry.support.parsing.spelling import Names
from registry.wire.policies import PolicyPreview, RoutePreview, VersionShare

# The most versions that one route shows. The largest shares are kept.
MAX_VERSIONS = 100
MAX_WARNINGS = 20


class Previewer:
    """Previews one policy.

    It yields to the event loop, as previewing a large service takes long.
    """

    def __init__(
        self, context: ReplicaContext, name: str, policy: Policy, strategy: str
    ) -> None:
        """``strategy`` is the load balancing strategy to use if the policy has none."""
        self._catalog, self._lane = context.catalog, context.pacer.lane("previews")
        self._name, self._policy, self._strategy = name, policy, strategy
        self._present = self._catalog.policies.in_force(name)
        self._ends_release = default_route(policy) != default_route(self._present)
        self._present_view = view = self._catalog.service(name)
        if view and self._ends_release and name in self._catalog.unlistings.entries:
            crowds = {key: _relisted(crowd) for key, crowd in view.crowds.items()}
            view = view_of(view.name, view.index, _relisted(view.instances), crowds)
        self._view = view
        instances = view.every() if view else ()
        self._known = sorted({one.registration.version for one in instances} - {""})
        self._listed = Counter(
            one.registration.version for one in (view.listed if view else ())
        )

    async def preview(self, position: int | None = None) -> PolicyPreview:
        """Return the preview.

        For an undo, ``position`` is the log position of the policy to bring back.
        """
        routes: list[RoutePreview] = []
        warnings: list[str] = []
        if self._ends_release:
            policies = self._catalog.policies
            kept = {c.position: c for c in policies.changes(self._name)[:-1]}
            restored = kept[position].release if position in kept else None
            warnings += wording.ending(policies.release(self._name), restored)
        unused, present = set(self._listed), routes_of(self._present)
        new = Callee(self._name, self._view, self._policy)
        old = Callee(self._name, self._present_view, self._present)
        for conditions, route in routes_of(self._policy).items():
            found = await paced_taker(self._catalog, new, conditions, self._lane)
            failover = found.name if found and found.name != self._name else None
            own = None if failover else found
            pcts, before = shares_of(within(self._name, found), self._strategy), None
            if conditions in present:
                former = await paced_taker(self._catalog, old, conditions, self._lane)
                before = shares_of(within(self._name, former), self._strategy)
            versions = self._versions(pcts, before)
            routes.append(RoutePreview(route.match, versions, not found, failover))
            unused.difference_update(pcts if own else ())
            for place, share in enumerate(_shares_in(route)):
                is_said = len(warnings) >= MAX_WARNINGS or not self._listed
                if share.pct and not is_said and not (own and own.group(place)):
                    taking = fractions_of(own, place, self._strategy) if own else {}
                    fate = _fate(taking, failover)
                    warnings.append(self._without_instance(route, share, fate))
                    await self._lane.pause()
        if not self._listed:
            warnings += self._without_listed(routes)
        warnings += [*self._without_calls(unused), *self._unknown_failovers()]
        changes = wording.changes(self._present, self._policy)
        return PolicyPreview(self._name, changes, routes, warnings[:MAX_WARNINGS])

    def _without_listed(self, routes: list[RoutePreview]) -> Iterator[str]:
        """Warn that no instance is listed, and say where the calls go instead.

        The first warning is for the default route. Another route gets a warning only if
        its calls go to a different place than those of the default route.
        """
        usual = routes[-1]
        for one in (usual, *(r for r in routes if r.failover != usual.failover)):
            calls, fate = calls_text(Route(one.match)), _fate({}, one.failover)
            yield f"No instance of {self._name} is listed, so {calls} {fate}."

    def _versions(
        self, pcts: dict[str, float], before: dict[str, float] | None
    ) -> list[VersionShare]:
        shares = [
            VersionShare(
                v, pcts.get(v, 0.0), None if before is None else before.get(v, 0.0)
            )
            for v in sorted({*self._listed, *pcts, *(before or ())})
        ]
        shares.sort(key=lambda one: -max(one.share_pct, one.present_pct or 0))
        return sorted(shares[:MAX_VERSIONS], key=lambda one: one.version)

    def _without_instance(self, route: Route, share: Share, fate: str) -> str:
        assert self._view is not None
        subset, calls = share.subset, wording.calls_of(route, self._policy)
        if share.pct < 100:
            calls = f"its {share.pct:g} % of the {calls}"
        is_there = any(is_in(one.registration, subset) for one in self._view.every())
        lacks = "with {} can take calls" if is_there else "has {}"
        is_all = subset == Subset()
        lack = "can take calls" if is_all else lacks.format(subset_text(subset))
        said = f"No instance {lack}, so {calls} {fate}"
        if subset.version and subset.version not in self._known:
            known = Names(self._known[:MAX_VERSIONS])
            if nearest := known.nearest(subset.version):
                return f"{said}; did you mean {nearest}?"
        return f"{said}."

    def _without_calls(self, versions: set[str]) -> Iterator[str]:
        for version in sorted(versions):
            count = self._listed[version]
            some = f"{count} listed instance{'s' if count > 1 else ''}"
            yield f"No calls go to {wording.version_text(version)} ({some})."

    def _unknown_failovers(self) -> Iterator[str]:
        for other in self._policy.failover:
            if self._catalog.counts(other)[0]:
                continue
            there = datacenter_of(other)
            if there and there not in self._catalog.failovers.datacenters():
                yield f"The failover service {other} is empty: {there} has no link."
            else:
                yield f"No instance of the failover service {other} is registered."


def _relisted(instances: tuple[Instance, ...]) -> tuple[Instance, ...]:
    return tuple(replace(one, status=status_if_listed(one)) for one in instances)


def _shares_in(route: Route) -> tuple[Share, ...]:
    return route.split or (Share(route.subset or Subset(), 100.0),)


def _fate(taking: dict[str, float], failover: str | None) -> str:
    if taking:
        return f"go to {wording.receivers(taking)}"
    return f"go to the service {failover}" if failover else "fail"
