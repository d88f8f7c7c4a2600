"""Evaluates the state of all services, and detects when many went down together."""

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass
from heapq import merge

from registry.diagnosis.service_states.verdict import (
    ServiceVerdict,
    is_plain,
    verdict_of,
)
from registry.discovery.hidden_names import Sees
from registry.discovery.reach import policy_matters
from registry.replication.context import ReplicaContext
from registry.routing.canaries.versions import Versions
from registry.state.catalog.views import Catalog
from registry.support.names.addresses import split_host_port
from registry.support.names.remote_names import is_remote
from registry.support.wording.enumerations import listed
from registry.wire.states import HealthState, Together
from registry.wire.times import time_of

# If at least MIN_TOGETHER services go down within TOGETHER_MS, their outages probably
# have a common cause.
MIN_TOGETHER, TOGETHER_MS = 5, 60_000
# A message names at most this many of the services that went down together.
MAX_NAMED = 3

_ORDER = {health: place for place, health in enumerate(HealthState)}


@dataclass(frozen=True, slots=True)
class Survey:
    """The states of all services that a client may discover."""

    # The services that have a problem, or that list none of their instances. They are
    # sorted by state, the worst first. Within a state, services with callers come
    # first, and ties go to the newest problem.
    unwell: list[ServiceVerdict]
    # The number of services in each state. It covers the services that are in
    # ``unwell`` or have an instance.
    counts: Counter[HealthState]
    # The number of lost or unhealthy instances. It leaves out the services that are
    # allowed to be empty, and those that an operator has marked as gone on purpose
    # (`registry dismiss`).
    failed: int
    # The slow services, sorted by name. They may also be in ``unwell``.
    slow: list[ServiceVerdict]

    @property
    def down(self) -> list[ServiceVerdict]:
        """The services that are down; they come first in ``unwell``."""
        return self.unwell[: self.counts[HealthState.DOWN]]


async def survey_of(context: ReplicaContext, versions: Versions, sees: Sees) -> Survey:
    """Evaluate every service. An obviously healthy one takes a microsecond or two."""
    catalog, lane = context.catalog, context.pacer.lane("states")
    setbacks, expectations = catalog.setbacks, catalog.expectations
    suspects: set[str] = {
        *_may_be_down(catalog, versions),
        *versions.traffic.with_errors(),
    }
    suspects.update(setbacks.losses.entries, setbacks.failures.entries)
    suspects.update(versions.comparisons.names(), setbacks.flaps.of_service)
    suspects.update(expectations.by_operator, expectations.left.entries)
    suspects.update(catalog.failovers.entries, versions.slowdowns.names())
    counts: Counter[HealthState] = Counter()
    async for names in lane.slices(catalog.names()):
        for name in names:
            service = catalog.instances.service(name)
            if service is None or name in suspects:
                continue
            if not is_plain(catalog, service):
                suspects.add(name)
            elif sees(name):
                counts[HealthState.HEALTHY] += 1
    unwell, slow, failed = [], [], 0
    async for suspect in lane.paced(filter(sees, suspects)):
        if is_remote(suspect):
            continue
        verdict = verdict_of(catalog, versions, suspect, context.clock.wall_ms())
        is_dismissed = verdict.health is HealthState.DISMISSED
        if not catalog.may_be_empty(suspect) and not is_dismissed:
            failed += verdict.tally.lost + verdict.tally.unhealthy
        if verdict.slow:
            slow.append(verdict)
        if verdict.problems or catalog.instances.service(suspect) is not None:
            counts[verdict.health] += 1
            if verdict.health is not HealthState.HEALTHY:
                unwell.append((_rank(catalog, verdict), verdict))
    runs = [sorted(part) async for part in lane.slices(unwell)]
    ranked = [verdict async for _, verdict in lane.paced(merge(*runs))]
    return Survey(ranked, counts, failed, sorted(slow, key=lambda one: one.name))


async def down_of(
    context: ReplicaContext, versions: Versions, sees: Sees
) -> list[ServiceVerdict]:
    """Return the services that are down, latest outage first.

    Services that cannot be down are not evaluated.
    """
    catalog, lane = context.catalog, context.pacer.lane("states")
    names = lane.paced(filter(sees, _may_be_down(catalog, versions)))
    now_ms = context.clock.wall_ms()
    judged = [verdict_of(catalog, versions, name, now_ms) async for name in names]
    down = [one for one in judged if one.health is HealthState.DOWN]
    return sorted(down, key=lambda one: (since_ms(one), one.name), reverse=True)


def together(down: Iterable[ServiceVerdict]) -> Together | None:
    """Return the largest group of services that went down at about the same time.

    Returns None if it has fewer than MIN_TOGETHER services.
    """
    in_order = sorted(down, key=lambda one: (since_ms(one), one.name))
    times = list(map(since_ms, in_order))
    count = first = first_of_most = 0
    for last, at_ms in enumerate(times):
        while times[first] < at_ms - TOGETHER_MS:
            first += 1
        if last - first + 1 >= count:
            count, first_of_most = last - first + 1, first
    if count < MIN_TOGETHER:
        return None
    since = time_of(times[first_of_most])
    group = in_order[first_of_most : first_of_most + count]
    names = listed([one.name for one in group], MAX_NAMED)
    when = f"within one minute of {since}"
    addresses = [one.problems[0].address for one in group]
    hint = _common_link(group) or _common_host(addresses) or "look for a common cause"
    return Together(
        count, since, f"{count} services went down {when} ({names}): {hint}"
    )


def _common_link(group: list[ServiceVerdict]) -> str:
    """Describe the outdated link that over half of these services use, or ''."""
    links = Counter(one.failed_over_to for one in group if one.is_outdated)
    for there, count in links.most_common(1):
        if 2 * count > len(group):
            return f"{count} are failed over to {there}, whose link is not current"
    return ""


def _common_host(addresses: list[str]) -> str:
    """Describe the host that has over half of these addresses; '' if none has."""
    places = filter(None, map(split_host_port, addresses))
    for host, count in Counter(host for host, _ in places).most_common(1):
        if 2 * count > len(addresses):
            share = "all" if count == len(addresses) else f"{count} of them"
            return f"{share} were last on the host {host}"
    return ""


def since_ms(verdict: ServiceVerdict) -> int:
    """Return when the outage or the oldest problem began; 0 if that is not known."""
    if verdict.health is HealthState.DOWN:
        return verdict.problems[0].since_ms
    return min(filter(None, (one.since_ms for one in verdict.problems)), default=0)


def _may_be_down(catalog: Catalog, versions: Versions) -> set[str]:
    routed = (
        name for name in catalog.policies.names() if policy_matters(catalog, name)
    )
    crashing = (*catalog.setbacks.relapses.entries, *catalog.setbacks.crashes.entries)
    called, ours = catalog.callers.of_service, catalog.instances.services
    away = (n for n in catalog.failovers.entries if n in called or n in ours)
    failing = (*versions.traffic.failing.streaks, *versions.traffic.failing.waits)
    return {*failing, *catalog.outages.down, *crashing, *routed, *away}


def _rank(catalog: Catalog, verdict: ServiceVerdict) -> tuple[int, bool, int, str]:
    is_called = verdict.name in catalog.callers.of_service
    return _ORDER[verdict.health], not is_called, -since_ms(verdict), verdict.name
