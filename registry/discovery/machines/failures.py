"""Groups failing instances by host and zone, to find a common cause.

Instances that vanished without deregistering ("lost") also count as failures. Without
health checks, they are the only sign that a host has died.
"""

from collections import Counter, defaultdict
from heapq import nsmallest
from typing import Literal

from registry.discovery.hidden_names import Sees
from registry.model import Instance, Registration, Status
from registry.replication.context import ReplicaContext
from registry.state.catalog.causes.cause_kinds import LOSSES, CauseKind, kind_of
from registry.state.catalog.commands import Key
from registry.state.catalog.instances.machines import site_of
from registry.state.catalog.instances.tombstones import Gone
from registry.state.catalog.outages.outage_kinds import ServiceState
from registry.state.catalog.records import is_forced_open, is_machine, key_of
from registry.state.catalog.views import Catalog
from registry.support.names.remote_names import is_remote
from registry.wire.machines import FailingHost, Failures, FailureSummary

LOST_FOR_MS = 3_600_000
MAX_HOSTS = 100
MAX_NAMES = 50
# The summary blames a host or zone only if it has at least this many failures, and more
# than half of all failures.
MIN_FAILURES = 3
# A further condition for blaming a host or zone: either most of its instances fail, or
# its failure rate is at least this multiple of the rate elsewhere.
MIN_FACTOR = 2
# If a host or zone has more than this share of all instances, it would have most of the
# failures even if it were not their cause. So a failure rate of ``MIN_FACTOR`` times
# the rate elsewhere is not enough to blame it. It is blamed only if most of its
# instances fail.
NEARLY_ALL = 0.8


async def failures_of(context: ReplicaContext, sees: Sees) -> Failures:
    """Count the failures of the services that a client may discover."""
    catalog, lane = context.catalog, context.pacer.lane("failures")
    hosts, zones = _Places(), _Places()
    async for keys in lane.slices(catalog.instances.own_keys()):
        for instance in filter(None, map(catalog.shown, keys)):
            r = instance.registration
            is_failure = has_failed(instance) and not _is_excused(catalog, r.name)
            if sees(r.name):
                hosts.add(site_of(r), has_failed=is_failure)
                zones.add(r.zone, has_failed=is_failure)
    lost: defaultdict[str, list[Registration]] = defaultdict(list)
    async for r in lane.paced(await lost_registrations(context)):
        if sees(r.name):
            lost[site_of(r)].append(r)
            hosts.add(site_of(r), has_failed=True)
            zones.add(r.zone, has_failed=True)
    worst = [
        FailingHost(
            host,
            count - len(lost[host]),
            len(lost[host]),
            nsmallest(MAX_NAMES, {r.name for r in lost[host]}),
            nsmallest(MAX_NAMES, {r.zone for r in lost[host] if r.zone}),
        )
        for host, count in hosts.failed.most_common(MAX_HOSTS)
    ]
    host, zone = hosts.summary("host", "on"), zones.summary("zone", "in")
    return Failures(hosts.failed.total(), worst, host or zone)


def has_failed(instance: Instance) -> bool:
    """True if an instance is unhealthy, or was ejected other than by an operator."""
    if instance.status is Status.HEALTHY:
        return instance.is_ejected and not is_forced_open(instance)
    return instance.status is Status.UNHEALTHY


async def lost_registrations(context: ReplicaContext) -> list[Registration]:
    """Return the last registration of each address whose instance was recently lost."""
    catalog, since_ms = context.catalog, context.clock.wall_ms() - LOST_FOR_MS
    lane = context.pacer.lane("failures")
    ends = [gone for gone in catalog.tombstones.latest() if gone.at_ms > since_ms]
    lost: dict[Key, Registration] = {}
    async for gone in lane.paced(sorted(ends, key=lambda gone: gone.position)):
        key = key_of(gone.registration)
        lost.pop(key, None)
        if (
            not is_machine(key)
            and kind_of(gone.cause) in LOSSES
            and kind_of(gone.cause) is not CauseKind.REPLACED
            and not is_remote(key[0])
            and not catalog.instances.slots_at(key)
            and not _is_accepted(catalog, gone)
        ):
            lost[key] = gone.registration
    return list(lost.values())


def _is_excused(catalog: Catalog, name: str) -> bool:
    """True if the service may be empty, or its outage has been dismissed."""
    is_dismissed = catalog.state_of(name) is ServiceState.DISMISSED
    return is_dismissed or catalog.may_be_empty(name)


def _is_accepted(catalog: Catalog, gone: Gone) -> bool:
    """True if the end of a registration does not count as a failure.

    That is so if the registration ended while drained, or if ``_is_excused`` is true
    for its service.
    """
    name = gone.registration.name
    return _is_excused(catalog, name) or any(
        (line.position, line.service_id)
        == (gone.position, gone.registration.service_id)
        for line in catalog.history.of(name)
        if line.before == Status.DRAINING
    )


class _Places:
    """Counts instances by host, or by zone."""

    def __init__(self) -> None:
        self.all: Counter[str] = Counter()
        self.failed: Counter[str] = Counter()

    def add(self, name: str, *, has_failed: bool) -> None:
        self.all[name] += 1
        if has_failed:
            self.failed[name] += 1

    def summary(self, by: Literal["host", "zone"], word: str) -> FailureSummary | None:
        name, count = next(iter(self.failed.most_common(1)), ("", 0))
        total, here = self.failed.total(), self.all[name]
        elsewhere = self.all.total() - here
        if not name or count < MIN_FAILURES or 2 * count <= total or not elsewhere:
            return None
        is_usual = count / here < MIN_FACTOR * (total - count) / elsewhere
        if 2 * count <= here and (is_usual or here > NEARLY_ALL * (here + elsewhere)):
            return None
        text = f"{count} of {total} failures are {word} the {by} {name}"
        return FailureSummary(by, name, count, text)
