"""Builds the responses about a service's versions, their traffic and verdicts."""

from collections import Counter
from collections.abc import Collection
from heapq import nlargest
from itertools import chain
from typing import NamedTuple

from registry.discovery.hidden_names import Sees
from registry.replication.context import ReplicaContext
from registry.routing.canaries.verdicts.absences import Absences
from registry.routing.canaries.verdicts.comparisons import Comparisons
from registry.routing.canaries.verdicts.judging import ALONE_REASON, Judgement
from registry.routing.canaries.verdicts.measures import Totals
from registry.routing.policies.takers import paced_taker, within
from registry.routing.traffic.last_minute import CalledInstances, LastMinute
from registry.routing.traffic.latencies import add_latencies, percentile_ms
from registry.routing.traffic.meter import WINDOW_MS, Counted, TrafficMeter, summed
from registry.routing.traffic.slowdowns import Slowdowns
from registry.routing.traffic.splits import canary_of, split_of
from registry.selection.destinations import Destination, taker
from registry.selection.lookups import callee_in, destinations_in
from registry.selection.shares import shares_of
from registry.state.catalog.policies.policy import Policy
from registry.state.catalog.policies.policy_history import ReleasePhase
from registry.state.catalog.policies.policy_texts import routes_of
from registry.support.names.remote_names import is_remote
from registry.wire.times import time_of
from registry.wire.traffic import (
    CallerWithoutPolicies,
    Canary,
    ServiceTraffic,
    TrafficList,
    TrafficSummary,
    VersionTraffic,
    VersionVerdict,
)

# The most versions in one response.
MAX_SHOWN = 100
# If a service has more instances than this, the computation of its versions' shares
# yields to the event loop between its steps.
MAX_UNPACED = 5_000
NO_CALLS = "no call has been reported for it"
NOT_COMPARED = "none of its calls has been compared yet"


class Shares(NamedTuple):
    """How a policy divides a service's calls among its versions.

    This covers the calls that match none of the conditions in the policy's routes.
    ``pcts`` maps each version to its percentage of these calls.
    """

    policy: Policy
    pcts: dict[str, float]
    # The number of remote instances of each version, while the calls go to another
    # datacenter.
    remote: Counter[str]


class Versions:
    """The reported calls of each service, and the verdicts on its versions."""

    def __init__(
        self, context: ReplicaContext, traffic: TrafficMeter, strategy: str
    ) -> None:
        """``strategy`` is the load balancing strategy to use if a policy has none."""
        self._catalog = context.catalog
        self._clock = context.clock
        self._pacer = context.pacer
        self.traffic = traffic
        self._strategy = strategy
        self.last_minute = LastMinute(context)
        self.comparisons = Comparisons(
            context.catalog, context.clock, self.last_minute.of_versions
        )
        self.slowdowns = Slowdowns(traffic)
        context.listen(self.slowdowns)
        context.listen(self.comparisons)
        context.listen(self.last_minute)

    def of(
        self,
        name: str,
        *,
        instances: CalledInstances,
        callers: tuple[list[CallerWithoutPolicies], int],
        matched: Collection[str],
        etag: str,
        prepared: Shares | None = None,
    ) -> ServiceTraffic:
        """Return the traffic of a service."""
        versions = self.versions(name, matched, prepared)
        shown = self.foremost(name, versions, MAX_SHOWN)
        return ServiceTraffic(
            service_name=name,
            traffic=self.traffic.of(name),
            versions=shown,
            canary=self._canary(name),
            policy_etag=etag,
            instances=instances.shown,
            instances_left_out=instances.left_out,
            callers_without_policies=callers[0],
            callers_without_policies_count=callers[1],
            versions_left_out=len(versions) - len(shown),
        )

    async def summaries(self, sees: Sees, limit: int) -> TrafficList:
        """Summarize each service that has calls or a running canary release."""
        lane, meter = self._pacer.lane("dependencies"), self.traffic
        running: dict[str, Canary] = {
            name: canary
            async for name in lane.paced(self._catalog.policies.names())
            if (canary := self._canary(name)) and canary.phase is ReleasePhase.RUNNING
        }
        every = dict.fromkeys(chain(running, meter.with_errors(), meter.called()))
        names = [name async for name in lane.paced(every) if sees(name)]
        shown = [
            TrafficSummary(name, traffic, running.get(name))
            async for name in lane.paced(names[:limit])
            if (traffic := meter.of(name)) or name in running
        ]
        return TrafficList(shown, max(0, len(names) - limit))

    async def matched(self, name: str) -> set[str]:
        """Return the versions that get calls from routes with match conditions."""
        service, lane = callee_in(self._catalog, name), self._pacer.lane("traffic")
        versions: set[str] = set()
        for conditions in filter(None, routes_of(service.policy)):
            found = await paced_taker(self._catalog, service, conditions, lane)
            versions.update(shares_of(within(name, found), self._strategy))
        return versions

    async def prepare(self, name: str) -> Shares | None:
        """Compute in advance how a large service's calls are divided by version.

        This takes long for a large service, so it yields to the event loop between its
        steps. Pass the result to ``versions`` as ``prepared``. For a small service the
        result is None, and ``versions`` does the computation itself.
        """
        service, lane = callee_in(self._catalog, name), self._pacer.lane("traffic")
        if service.view is None or len(service.view.instances) <= MAX_UNPACED:
            return None
        taking = await paced_taker(self._catalog, service, frozenset(), lane)
        shares = self._shares(name, service.policy, taking)
        await lane.pause()
        return shares

    def _shares(self, name: str, policy: Policy, taking: Destination | None) -> Shares:
        own = within(name, taking)
        return Shares(policy, shares_of(own, self._strategy), _remote_instances(own))

    def versions(
        self, name: str, matched: Collection[str] = (), prepared: Shares | None = None
    ) -> list[VersionTraffic]:
        """Return the canary and every version that has an instance or calls."""
        if is_remote(name):
            return []
        catalog, now_ms = self._catalog, self._clock.wall_ms()
        view, policy = catalog.own_service(name), catalog.policies.in_force(name)
        if prepared is None or prepared.policy != policy:
            taking = taker(destinations_in(catalog, callee_in(catalog, name)))
            prepared = self._shares(name, policy, taking)
        _, shares, remote = prepared
        every = remote.copy()
        every.update(i.registration.version for i in (view.instances if view else ()))
        # During a failover, do not count ejected instances as listed. A release must
        # not advance on instances that get no calls.
        is_failed_over = bool(remote) or not shares
        listed = Counter(
            one.registration.version
            for one in (view.listed if view else ())
            if not (is_failed_over and one.is_ejected)
        )
        rounds = self.last_minute.of_versions(name)
        judged = self.comparisons.of(name)
        release = catalog.policies.release(name)
        canary = canary_of(policy, release)
        # During a release, the last minute's calls are not used for a verdict, as they
        # may be from before the release.
        is_released = release is not None and release.phase is ReleasePhase.RUNNING
        absent = Absences(view.instances if view and canary else ())
        has_ended = release is not None and not is_released
        doubt = absent.doubt(canary, shares) if canary and not has_ended else ""
        found = []
        for version in sorted(
            {*every, *shares, *matched, *rounds, *([canary] if canary else ())}
        ):
            own = rounds.get(version, [])
            is_alone = bool(own) and len(rounds) == 1 and not is_released
            lack = NOT_COMPARED if own else NO_CALLS
            one = judged.get(version) or (
                Judgement(
                    VersionVerdict.ALONE, ALONE_REASON, _total(own), now_ms - WINDOW_MS
                )
                if is_alone
                else Judgement(VersionVerdict.TOO_FEW_CALLS, lack, _total([]))
            )
            if doubt and version == canary and one.verdict is VersionVerdict.GOOD:
                one = one._replace(verdict=VersionVerdict.UNSTABLE, reason=doubt)
            counts, since_ms = one.counts, one.since_ms
            found.append(
                VersionTraffic(
                    version=version,
                    listed=listed.get(version, 0),
                    instances=every.get(version, 0),
                    share_pct=shares.get(version, 0.0),
                    traffic=summed(own, now_ms),
                    calls=counts.calls,
                    errors=counts.errors,
                    p95_ms=percentile_ms(counts.latencies, 0.95),
                    verdict=one.verdict,
                    reason=one.reason,
                    has_only_matched_calls=version in matched and version not in shares,
                    remote=remote[version],
                    given_up=counts.given_up,
                    client_errors=counts.client_errors,
                    period_seconds=since_ms and max(1, (now_ms - since_ms) // 1_000),
                    compared=list(one.compared),
                    not_compared=list(one.not_compared),
                    cut_off=absent.cut_off[version],
                    on_trial=absent.on_trial[version],
                    unhealthy=absent.unhealthy[version],
                )
            )
        return found

    def foremost(
        self, name: str, versions: list[VersionTraffic], limit: int
    ) -> list[VersionTraffic]:
        """Return at most ``limit`` of the versions, sorted by name.

        If there are too many, the canary is kept first. Next come the versions that
        have the verdict "worse" and still get calls, and then the busiest versions.
        """
        if len(versions) <= limit:
            return versions
        canary = canary_of(
            self._catalog.policies.in_force(name), self._catalog.policies.release(name)
        )

        def rank(one: VersionTraffic) -> tuple[bool, bool, float, int]:
            rate = one.traffic.calls_per_second if one.traffic else 0
            is_worse = one.verdict is VersionVerdict.WORSE and rate > 0
            return one.version == canary, is_worse, rate, one.listed

        return sorted(nlargest(limit, versions, rank), key=lambda one: one.version)

    def _canary(self, name: str) -> Canary | None:
        policy = self._catalog.policies.in_force(name)
        release = self._catalog.policies.release(name)
        version, split = canary_of(policy, release), split_of(policy)
        if version is None or split is None:
            return None
        pct = split.pcts.get(version, 0.0)
        if release is None:
            return Canary(version, ReleasePhase.RUNNING, pct, None, None)
        age_s = max(0, self._clock.wall_ms() - release.step_ms) / 1000
        since = time_of(release.step_ms)
        return Canary(version, release.phase, pct, since, age_s, release.old_instances)


def _remote_instances(found: Destination | None) -> Counter[str]:
    """Count the remote instances that get a destination's calls, by version."""
    groups = {next(found.groups(s)) for s in found.split.in_use} if found else ()
    listed = found.view.listed if found and found.view else ()
    every = (i.registration for i in chain(listed, *(g.instances for g in groups)))
    return Counter({r.service_id: r.version for r in every if r.datacenter}.values())


def _total(rounds: list[Counted]) -> Totals:
    total = Totals()
    for _, counts in rounds:
        total.calls += counts.calls
        total.errors += counts.errors
        total.given_up += counts.given_up
        add_latencies(total.latencies, counts.latencies)
    return total
