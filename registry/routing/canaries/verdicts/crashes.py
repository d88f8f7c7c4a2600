"""Decides whether a canary crashes more often than the other versions.

A crash is anything that ``catalog.outages.setbacks`` counts as an instance's failure.
The other versions are also called the *old* versions.

1. Instances that ran at the same time and crashed together may share a host. So their
   crashes count as one *event*, and such a group of instances counts as one *unit*. For
   example, if five instances crash in each event, a version with twenty instances has
   four units.
2. If the versions are equally good, the events should be spread evenly over the units.
   A canary with a quarter of the units should then have about a quarter of the events.
   The *likelihood ratio* measures how far the observed events are from that. The higher
   it is, the stronger the evidence that the canary is worse.
3. One bad old instance must not make all old instances look bad. So when we ask whether
   the old versions crash about as often as the canary, we ignore the old instance with
   the most crashes. When we try to prove the canary worse, we ignore that instance only
   if it is clearly in a crash loop.
4. If a canary has crashed but is not proven worse, it is not judged good at once. We
   first wait until another crash would have been expected, and has not come. There is
   no such wait if the other versions have crashed about as often in this release.

Snapshots store neither the individual crashes nor the calls, so a replica that has
restored a snapshot does not know them. But snapshots do store the catalog's own record
of crash loops. So no replica judges a canary good while it is in a crash loop.
"""

from collections import Counter, defaultdict
from math import inf, log
from statistics import fmean
from typing import NamedTuple

from registry.model import ServiceName
from registry.routing.traffic.splits import split_of
from registry.state.catalog.outages.setbacks import CRASHES, InstanceFailure
from registry.state.catalog.views import Catalog
from registry.support.bounded_map import BoundedMap
from registry.support.names.addresses import host_port
from registry.wire.traffic import MAX_CRASH_WAIT_S

# Two thresholds for the likelihood ratio, which measures the evidence that the canary
# crashes more often than the old versions. At PROOF, the canary is proven worse. At
# SUSPICION, it is not proven worse, but the verdict "good" is delayed.
PROOF, SUSPICION = 2_000, 10
# A canary is tolerated if it crashes at most this many times as often as the other
# versions.
TOLERATED = 2
# An old instance counts as being in a crash loop if its number of crashes exceeds the
# average of the other old instances by this much.
LOOP_LEAD = 4
# The crashes are tested over each of these time spans, so that a long time without
# crashes does not hide a new crash loop.
PERIODS_MS = (60_000, 240_000, 900_000, 3_600_000)
# Instance failures within this time count as one event. Each instance has its own lease
# and checks, so when a host fails, the failures of its instances may be detected up to
# this far apart.
TOGETHER_MS = 40_000
# The comparison counts *units*: groups of instances that crash together, for example
# because they share a host. Many old instances may run on just a few hosts, and so form
# fewer units than it seems. So the old versions count as at most MAX_ODDS times as many
# units as the canary.
MAX_ODDS = 3
# The old versions get a head start in the comparison. We pretend that they had one more
# unit (a group of instances that crash together), and that this unit ran for CREDIT_MS
# without a crash.
#
# This credit matters more when the tested time span is short. So a fast crash loop is
# detected after fewer crashes than a slow one. The credit shrinks if the old versions
# also crash, because a few canary crashes in a row may then be chance.
CREDIT_MS = 600_000
# How long the verdict "good" is delayed after a crash of the canary. The delay is at
# least MIN_WAIT_MS. It is SUSPECT_WAIT_MS if the canary has crashed repeatedly, and the
# likelihood ratio has reached SUSPICION.
MIN_WAIT_MS, SUSPECT_WAIT_MS = 30_000, 600_000
# A service's instances are counted at most once in this time.
COUNT_EVERY_MS = 5_000
MAX_SERVICES, MAX_CRASHES, MAX_VERSIONS = 500, 200, 32


class _Crash(NamedTuple):
    failure: InstanceFailure
    # The number of instances that each version had at the time of the crash.
    sizes: Counter[str]


class VersionCrashes:
    """Keeps each service's latest crashes, with the version that crashed.

    Crashes from before a release are kept, as they show which version a crash loop
    belongs to.
    """

    def __init__(self, catalog: Catalog) -> None:
        self._catalog = catalog
        # The crashes of each service. When the map is full, it evicts the service that
        # has gone longest without a crash.
        self._crashes = BoundedMap[str, list[_Crash]](MAX_SERVICES)
        self._sizes: dict[str, Counter[str]] = {}
        self._counted_ms = 0

    def add(self, failures: list[InstanceFailure]) -> None:
        """Note the failures of one entry of the log."""
        if abs(failures[0].at_ms - self._counted_ms) >= COUNT_EVERY_MS:
            self._sizes, self._counted_ms = {}, failures[0].at_ms
        by_service = defaultdict(list)
        for one in failures:
            if one.is_withdrawn:
                crashes = self._crashes.get(one.service, [])
                if there := [c for c in crashes if c.failure.address == one.address]:
                    crashes.remove(there[-1])
            elif one.version:
                by_service[one.service].append(one)
        for name, failed in by_service.items():
            if name not in self._sizes:
                self._sizes[name] = Counter(self._versions(name, failed).values())
            if len(sizes := self._sizes[name]) <= MAX_VERSIONS:
                new = [_Crash(one, sizes) for one in failed]
                crashes = self._crashes.get(name, []) + new
                self._crashes.put(name, crashes[-MAX_CRASHES:])

    def objection(
        self, name: str, canary: str, since_ms: int, now_ms: int
    ) -> tuple[bool, str]:
        """Judge a canary by its crashes.

        Return a pair: whether the canary is proven worse, and the reason why it cannot
        be judged good ("" if there is no such reason). A crash before ``since_ms``
        cannot prove the canary worse, and only delays the verdict "good".
        """
        crashes = self._crashes.get(name, [])
        if own := [c for c in crashes if c.failure.version == canary]:
            last, sizes = own[-1]
            split = split_of(self._catalog.policies.in_force(name))
            old = {v for v in sizes if not split or split.pcts.get(v) != 0} - {canary}
            counted = [c for c in crashes if c.failure.failed_ms >= since_ms]
            each = [_compare(counted, canary, old, last.at_ms, p) for p in PERIODS_MS]
            wait_ms = _overdue_ms(own) if each[-1] else 0
            for ratio, events, reason in filter(None, reversed(each)):
                if events >= CRASHES and ratio >= log(PROOF):
                    return True, reason
                if events > 1 and ratio >= log(SUSPICION):
                    wait_ms = SUSPECT_WAIT_MS
            if wait_ms and (left_s := (last.at_ms + wait_ms - now_ms) // 1_000) > 0:
                return False, f"{last.address} crashed; watching it for {left_s} s more"
        if looping := self._catalog.setbacks.crashing_addresses(ServiceName(name)):
            # Ignore the crash loops of instances that were gone before this release
            # began.
            last_ms = {one.address: one.failed_ms for one, _ in crashes}
            if earlier := {at for at in looping if last_ms.get(at, inf) < since_ms}:
                looping -= earlier.difference(self._versions(name, []))
            known = self._versions(name, [one for one, _ in crashes])
            if blamed := [at for at in looping if known.get(at, canary) == canary]:
                return False, f"{min(blamed)} keeps crashing"
        return False, ""

    def _versions(self, name: str, failed: list[InstanceFailure]) -> dict[str, str]:
        """Map each instance's address (``host:port``) to the version that runs there.

        The result covers the service's current instances, and also the instances in
        ``failed``. If an address is in both, the version from ``failed`` is used.
        """
        service = self._catalog.instances.service(name)
        each = (one.registration for one in service.shown.values()) if service else ()
        present = {host_port(r.host, r.port): r.version for r in each}
        return present | {one.address: one.version for one in failed}


def _overdue_ms(own: list[_Crash]) -> int:
    """Return how long to wait for another crash before the canary can be good.

    ``own`` lists the canary's crashes. The wait starts at the last of them, and is
    twice the expected time between two crashes. To estimate that time, we assume that
    each of the canary's instances crashes after running for as long as the last crashed
    instance ran. The wait is kept between MIN_WAIT_MS and MAX_CRASH_WAIT_S.
    """
    last, sizes = own[-1]
    together = sum(one.at_ms > last.at_ms - TOGETHER_MS for one, _ in own)
    gap_ms = (last.at_ms - last.up_ms) * together // max(together, sizes[last.version])
    return min(max(MIN_WAIT_MS, 2 * gap_ms), MAX_CRASH_WAIT_S * 1_000)


def _compare(
    crashes: list[_Crash], canary: str, old: set[str], end_ms: int, period_ms: int
) -> tuple[float, int, str] | None:
    """Compare the canary's crashes with those of the old versions in one time span.

    Return the log of the likelihood ratio, the canary's number of crash events, and a
    description for the verdict. Returns None if the old versions crash about as often.
    """
    all_others = [one for one, _ in crashes if one.version in old]
    crashes = [c for c in crashes if c.failure.at_ms > end_ms - period_ms]
    own = [one for one, _ in crashes if one.version == canary]
    others = [one for one, _ in crashes if one.version in old]
    if not own:
        return 0, 0, ""
    size = max(1, fmean(c.sizes[canary] for c in crashes))
    old_size = max(1, fmean(sum(c.sizes[v] for v in old) for c in crashes))
    if old_size > 1 and len(own) / size <= TOLERATED * _rate(others, old_size, -inf):
        return None
    events, old_rate = _count_events(own, TOGETHER_MS), _rate(others, old_size)
    if len(own) / size <= TOLERATED * old_rate:
        return 0, events, ""
    units, old_units = (max(1, n * events / len(own)) for n in (size, old_size))
    old_units = min(old_units, MAX_ODDS * units)
    credit_ms = CREDIT_MS / (1 + _rate(all_others, old_size)) ** 2
    share = units / (units + old_units + credit_ms / period_ms)
    sides = ((events, share), (old_rate * old_units, 1 - share))
    total = sum(count for count, _ in sides)
    ratio = sum(count * log(count / total / chance) for count, chance in sides if count)
    reason = (
        f"it crashed {len(own)} times, or {len(own) / size:.1f} per instance;"
        f" the others {len(others) / old_size:.1f}"
    )
    return ratio, events, reason


def _rate(
    failures: list[InstanceFailure], size: float, lead: float = LOOP_LEAD
) -> float:
    """Return the crashes per instance, among ``size`` instances.

    The worst instance is left out if it has at least ``lead`` crashes more than the
    average of the others.
    """
    worst = _count_events(failures, inf)
    if size > 1 and worst >= (rest := (len(failures) - worst) / (size - 1)) + lead:
        return rest
    return len(failures) / size


def _count_events(failures: list[InstanceFailure], within_ms: float) -> int:
    """Count crash events, merging failures that probably have a common cause.

    Failures count as one event if their instances were running at the same time, and
    failed within ``within_ms`` of each other.

    If ``within_ms`` is infinite, all failures of instances that ran at the same time
    are merged. The events that remain followed one another, as the crashes of a single
    restarting instance would. So the result is then the highest number of these
    failures that one instance could have had.
    """
    count, last_ms = 0, 0
    for failed_ms, up_ms in sorted((one.failed_ms, one.up_ms) for one in failures):
        if up_ms >= last_ms or failed_ms - last_ms > within_ms:
            count, last_ms = count + 1, failed_ms
    return count
