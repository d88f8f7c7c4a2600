"""Computes the per-service metrics, and chooses which services get them.

The number of series is limited, and an alert resolves when its series disappears. So a
service in trouble keeps its series, even if other services later get into equally
serious trouble. Services that are down have a separate limit. All values describe the
whole cluster: every replica exports the same values, and Prometheus rules must not sum
them.
"""

from collections import Counter
from collections.abc import Iterable
from datetime import datetime
from heapq import nsmallest
from itertools import chain

from msgspec.structs import asdict

from registry.diagnosis.service_states.answers import link_in
from registry.diagnosis.service_states.likely_causes import LikelyCauses
from registry.diagnosis.service_states.standby import is_called, only_there
from registry.diagnosis.service_states.survey import (
    TOGETHER_MS,
    Survey,
    since_ms,
    survey_of,
    together,
)
from registry.diagnosis.service_states.verdict import ServiceVerdict, verdict_of
from registry.discovery.hidden_names import sees_all
from registry.model import ServiceName
from registry.replication.context import ReplicaContext
from registry.routing.canaries.versions import Versions
from registry.state.catalog.outages.declarations import NO_CONTACT
from registry.state.catalog.outages.outage_kinds import Reason, ServiceState
from registry.support.names.remote_names import is_remote, link_name, plain_name
from registry.wire.states import HealthState, ProblemCode
from registry.wire.traffic import Traffic, VersionTraffic

# At most this many services that are down get their own metric series. The same limit
# applies to services that have just recovered.
MAX_DOWN = 200
# At most this many versions of one service get metric series.
MAX_VERSIONS = 5

# The values of several metrics, as {metric name: {label values: value}}.
Samples = dict[str, dict[tuple[str, ...], float]]
# A metric's name, its label values except the service name, and the sample.
_Sample = tuple[str, tuple[str, ...], float]

_OF_SERVICE = (
    "registry_service_calls_per_second",
    "registry_service_error_ratio",
    "registry_service_given_up_ratio",
    "registry_service_latency_seconds",
)
_OF_VERSION = (
    "registry_version_calls_per_second",
    "registry_version_error_ratio",
    "registry_version_given_up_ratio",
    "registry_version_latency_seconds",
)
_COUNTED = [health for health in HealthState if health is not HealthState.UNKNOWN]


class ServiceSeries:
    """Chooses the services that get metric series, and computes their samples.

    ``max_others`` limits the number of services that get series although they are not
    down. The number of versions that get series is limited to ``2 * max_others``.
    """

    def __init__(
        self, context: ReplicaContext, versions: Versions, max_others: int
    ) -> None:
        self._context = context
        self._catalog = context.catalog
        self._lane = context.pacer.lane("metrics")
        self._versions = versions
        self._max_others = max_others
        # The services that had metrics at the last scrape, grouped by the state that
        # they were in.
        self._shown: dict[HealthState, set[str]] = {}

    async def samples(self, *, with_details: bool) -> Samples:
        """Evaluate all services, yielding to the event loop in between.

        If ``with_details`` is False, return only what alerts need. The result then
        omits owners, runbooks and versions. It also omits the services without a
        problem, unless they are slow or have just recovered.
        """
        # While a replica replays its log, it would show long-past outages as current
        # (see invariant I10 in docs/internals/architecture.md).
        if not self._context.view().caught_up:
            return {}
        survey = await survey_of(self._context, self._versions, lambda _: True)
        down = await self._first(survey, HealthState.DOWN, MAX_DOWN)
        degraded = await self._first(survey, HealthState.DEGRADED, self._max_others)
        back = await self._recovered(survey)
        shown: dict[str, ServiceVerdict] = {one.name: one for one in (*down, *degraded)}
        room = self._max_others - len(degraded)
        slow = [one for one in survey.slow if not one.problems][:room]
        shown.update({one.name: one for one in slow})
        free = room - len(slow) if with_details else 0
        rest = await self._rest(back, shown, free)
        verdicts = [*shown.values(), *rest]
        found: Samples = {
            "registry_service_down": {(one.name,): 1 for one in down},
            "registry_service_down_together": _together(survey, down),
            "registry_service_was_down": {(name,): 1 for name in back},
            **await self._totals(survey, verdicts),
            **await self._failure_totals(survey),
            **await self._needed_links(),
            **await self._causes(shown, with_details=with_details),
        }
        async for verdict in self._lane.paced(verdicts):
            of_contact = self._of_contact(verdict.name) if with_details else ()
            of_calls = _of_calls(self._versions.traffic.of(verdict.name), _OF_SERVICE)
            each = chain(_of_verdict(verdict), of_calls, of_contact)
            for metric, labels, value in each:
                found.setdefault(metric, {})[verdict.name, *labels] = value
        return found | await self._of_versions(verdicts) if with_details else found

    async def _causes(
        self, shown: dict[str, ServiceVerdict], *, with_details: bool
    ) -> Samples:
        """Return the samples of the metric that names each service's likely cause.

        If ``with_details`` is False, the metric names the causing service only if the
        causing service has metric series of its own.
        """
        now_ms = self._context.clock.wall_ms()
        causes = LikelyCauses(self._catalog, self._versions, now_ms)
        found: dict[tuple[str, ...], float] = {}
        async for verdict in self._lane.paced(shown.values()):
            cause = causes.of(verdict, sees_all)
            name = cause.service_name if cause else verdict.name
            if name != verdict.name and (with_details or name in shown):
                found[verdict.name, name] = 1
        return {"registry_service_likely_cause": found}

    async def _of_versions(self, verdicts: list[ServiceVerdict]) -> Samples:
        """Return the per-version samples of the services that have had calls.

        If there are more versions than the limit allows, services with several versions
        are preferred.
        """
        several, single, count = [], [], 0
        called = filter(
            self._versions.last_minute.has_calls, [v.name for v in verdicts]
        )
        async for name in self._lane.paced(called):
            versions = self._versions.versions(name)
            if len(versions) > 1:
                foremost = self._versions.foremost(name, versions, MAX_VERSIONS)
                several.append((name, foremost))
                count += len(versions)
            elif versions and versions[0].version:
                single.append((name, versions))
                count += 1
        found: Samples = {}
        free = 2 * self._max_others
        async for name, versions in self._lane.paced(chain(several, single)):
            if len(versions) <= free:
                free, count = free - len(versions), count - len(versions)
                for one in versions:
                    for metric, labels, value in _of_version(one):
                        key = (name, _one_line(one.version), *labels)
                        found.setdefault(metric, {})[key] = value
        return found | {"registry_versions_left_out": {(): count}}

    async def _first(
        self, survey: Survey, health: HealthState, limit: int
    ) -> list[ServiceVerdict]:
        """Choose up to ``limit`` services in this state to get their own metrics.

        The services are ranked by these rules, the most important rule first:

        1. Among degraded services, those without a leader go first, because no other
           degraded service causes an urgent alert.
        2. Failed-over services go last, as one alert covers many of them.
        3. Services with callers go first.
        4. Services that had series at the last scrape go first.
        5. Older problems go first.
        """
        called, shown = self._catalog.callers.of_service, self._shown.get(health, ())
        ranked: list[tuple[bool, bool, bool, bool, int, str, ServiceVerdict]] = []
        async for part in self._lane.slices(survey.unwell):
            ranked += [
                (
                    health is HealthState.DEGRADED and not v.lacks_leader,
                    v.runs_elsewhere,
                    v.name not in called, v.name not in shown, since_ms(v), v.name, v,
                )
                for v in part
                if v.health is health
            ]  # fmt: skip
            # Trim the list as we go, so that no single sort takes long.
            if len(ranked) > 2 * limit:
                ranked = sorted(ranked)[:limit]
        first = [each[-1] for each in sorted(ranked)[:limit]]
        self._shown[health] = {one.name for one in first}
        return first

    async def _recovered(self, survey: Survey) -> list[str]:
        """Return the services that have just recovered from an outage.

        The recovery is so recent that a new outage would count as a repetition of the
        last one (a "relapse").
        """
        called, down = self._catalog.callers.of_service, {v.name for v in survey.down}
        relapses = dict(self._catalog.setbacks.relapses.entries)
        ranked: list[tuple[bool, int, str]] = []
        async for part in self._lane.slices(relapses.items()):
            ranked += [
                (name not in called, one.since_ms, name)
                for name, one in part
                if name not in down and not one.is_held
            ]
        return [name for *_, name in nsmallest(MAX_DOWN, ranked)]

    async def _rest(
        self, back: list[str], shown: dict[str, ServiceVerdict], limit: int
    ) -> list[ServiceVerdict]:
        """Choose up to ``limit`` more services from those that have no problem.

        The order of preference is: the recovered services in ``back``, services with
        several versions, services with callers, and all others in the order of their
        names.
        """
        catalog, names = self._catalog, self._catalog.names()
        called: list[str] = []
        async for part in self._lane.slices(names):
            called += filter(catalog.callers.of_service.__contains__, part)
        compared = sorted(self._versions.comparisons.names())
        rest: dict[str, ServiceVerdict] = {}
        now_ms = self._context.clock.wall_ms()
        async for name in self._lane.paced(chain(back, compared, called, names)):
            if len(rest) >= limit:
                break
            service = catalog.instances.service(name)
            is_ours = service is not None and not is_remote(name)
            if is_ours and name not in shown and name not in rest:
                verdict = verdict_of(catalog, self._versions, name, now_ms)
                if not verdict.problems:
                    rest[name] = verdict
        return list(rest.values())

    async def _totals(self, survey: Survey, shown: list[ServiceVerdict]) -> Samples:
        reasons: Counter[Reason] = Counter()
        async for part in self._lane.slices(survey.down):
            reasons.update(one.reason for one in part)
        left_out = survey.counts - Counter(one.health for one in shown)
        failed_over = Counter(dict.fromkeys(self._catalog.failovers.datacenters(), 0))
        async for part in self._lane.slices(survey.unwell if failed_over else ()):
            failed_over.update(v.failed_over_to for v in part if v.runs_elsewhere)
        return {
            "registry_services_failed_over": {(k,): n for k, n in failed_over.items()},
            "registry_services_down": {(r.value,): reasons[r] for r in Reason},
            "registry_services_in_state": _by_state(survey.counts),
            "registry_services_left_out": _by_state(left_out),
        }

    async def _needed_links(self) -> Samples:
        catalog, now_ms = self._catalog, self._context.clock.wall_ms()
        linked = catalog.failovers.datacenters()
        needs: dict[str, set[str]] = {there: set() for there in linked}
        called = list(catalog.callers.of_service) if needs else []
        async for name in self._lane.paced(called):
            there = only_there(catalog, name)
            if there in needs and is_called(catalog, name, now_ms):
                needs[there].add(plain_name(name))
        return {
            "registry_link_services_needed": {
                (link_name(there),): len(names) for there, names in needs.items()
            }
        }

    async def _failure_totals(self, survey: Survey) -> Samples:
        """Return the metrics that distinguish a failure from a scale-down."""
        catalog = self._catalog
        if not catalog.rules.service_states:  # The old schema does not track losses.
            return {}
        unserved = {
            one.name
            async for one in self._lane.paced(survey.unwell)
            if any(problem.code is ProblemCode.CALLS_FAIL for problem in one.problems)
            and not catalog.may_be_empty(one.name)
        }
        asked = {key[0] for key in catalog.callers.unknown}
        async for name in self._lane.paced(map(ServiceName, asked)):
            is_unknown = catalog.state_of(name) is ServiceState.UNKNOWN
            is_ours = not is_remote(name) and catalog.failovers.get(name) is None
            if is_unknown and is_ours and not catalog.may_be_empty(name):
                unserved.add(name)
        return {
            "registry_instances_failed": {(): survey.failed},
            "registry_services_unserved": {(): len(unserved)},
        }

    def _of_contact(self, name: str) -> Iterable[_Sample]:
        if (contact := self._catalog.contact(name)) != NO_CONTACT:
            owner, runbook = _one_line(contact.owner), _one_line(contact.runbook)
            labels = (owner, runbook, link_in(contact.runbook) or "")
            yield "registry_service_contact", labels, 1


def _of_verdict(verdict: ServiceVerdict) -> Iterable[_Sample]:
    state = verdict.health.value
    yield "registry_service_state", (state,), 1
    for problem in verdict.problems:
        yield "registry_service_problem", (state, problem.code.value), 1
        if problem.code is ProblemCode.CALLS_FAIL and verdict.calls.commonest:
            yield "registry_service_commonest_error", (verdict.calls.commonest,), 1
    if verdict.slow:
        yield "registry_service_slow", (), 1
        usual_s = round(verdict.slow.usual_p95_ms / 1000, 7)
        yield "registry_service_usual_latency_seconds", (), usual_s
    if verdict.runs_elsewhere:
        yield "registry_service_failed_over", (verdict.failed_over_to,), 1
    for kind, count in asdict(verdict.tally).items():
        yield "registry_service_instances", (kind,), count
    if verdict.expectation is not None:
        yield "registry_service_expected_instances", (), verdict.expectation.instances


def _of_version(one: VersionTraffic) -> Iterable[_Sample]:
    yield "registry_version_listed_instances", (), one.listed
    yield "registry_version_share_ratio", (), round(one.share_pct / 100, 5)
    yield "registry_version_verdict", (one.verdict.value,), 1
    yield from _of_calls(one.traffic, _OF_VERSION)


def _of_calls(traffic: Traffic | None, metrics: tuple[str, ...]) -> Iterable[_Sample]:
    if traffic is None:
        return
    rate, errors, given_up, latency = metrics
    yield rate, (), traffic.calls_per_second
    yield errors, (), traffic.error_ratio
    yield given_up, (), traffic.given_up_ratio
    latencies = {"50": traffic.p50_ms, "95": traffic.p95_ms, "99": traffic.p99_ms}
    for percentile, ms in latencies.items():
        if ms is not None:
            yield latency, (percentile,), round(ms / 1000, 7)


def _together(
    survey: Survey, shown: list[ServiceVerdict]
) -> dict[tuple[str, ...], float]:
    if (group := together(survey.down)) is None:
        return {}
    # ``group.since`` is rounded down to whole seconds. So make the time range one
    # second longer, to include the group's last outage.
    first_ms = int(datetime.fromisoformat(group.since).timestamp()) * 1000
    within = range(first_ms, first_ms + 1000 + TOGETHER_MS)
    return {(one.name,): group.count for one in shown if since_ms(one) in within}


def _by_state(counts: Counter[HealthState]) -> dict[tuple[str, ...], float]:
    return {(health.value,): counts[health] for health in _COUNTED}


def _one_line(text: str) -> str:
    """Replace control characters, which would break alerts or Prometheus' parser."""
    if not text.isprintable():
        text = "".join(one if one.isprintable() else " " for one in text)
    return text.strip()
