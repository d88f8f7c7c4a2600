"""Collects the calls of services that have several versions, for ``judging``.

Every replica reads the same counts from the log in the same order, so all replicas
reach the same verdicts. A replica that has just started knows fewer calls, and its
verdicts state the time that they cover.

Calls are kept in *periods* of up to a minute. Within a period, versions are compared in
*strata*: groups of calls that were made at about the same time (see ``evidence``).
"""

from collections.abc import Callable, Iterator
from dataclasses import replace
from math import inf

from registry.limits.budgets.memory_budget import Worth
from registry.model import Status
from registry.ports import Clock
from registry.routing.canaries.verdicts.crashes import VersionCrashes
from registry.routing.canaries.verdicts.judging import (
    ALONE_REASON,
    MIN_CALLS_GOOD,
    Judgement,
    judge,
)
from registry.routing.canaries.verdicts.measures import (
    Period,
    Totals,
    add_keys,
    add_round,
    others_in,
    with_stratum,
)
from registry.routing.traffic.first_tries import WARM_UP_MS, add_kinds
from registry.routing.traffic.meter import Counted
from registry.routing.traffic.splits import canary_of, split_of
from registry.state.catalog.commands import (
    NoteVersions,
    ServiceCounts,
    TryCounts,
    VersionCounts,
    VersionTries,
)
from registry.state.catalog.machine import Listener
from registry.state.catalog.outages.setbacks import InstanceFailure, began_ms
from registry.state.catalog.policies.policy_history import Release, ReleasePhase
from registry.state.catalog.views import Catalog
from registry.wire.traffic import VersionVerdict

MINUTE_MS = 60_000
# How many minutes of calls are compared: during a release, and at other times.
RELEASE_MINUTES, USUAL_MINUTES = 60, 10
# A stratum (calls made at about the same time) ends once it has this many calls and at
# least two versions, or after a minute.
STRATUM_CALLS = 100
# A version counts as warming up while more than COLD_SHARE of its calls go to newly
# started instances. After the last batch of reports that shows this, the version still
# counts as warming up for COLD_FOR_MS. The reason is that a small batch may by chance
# contain no call to the new instances.
COLD_SHARE, COLD_FOR_MS = 0.04, 5_000
# A version also counts as warming up until it has had this many calls per instance,
# because only calls fill its caches.
WARM_UP_CALLS = 75
# Outside a running release, a version counts as new for this long after it appeared,
# unless it is the service's oldest version.
NEW_FOR_MS = 3_600_000
# A version that has had no call for this long is not judged good, and is not reported
# as a problem either.
CALLED_WITHIN_MS = 70_000
# A call's counts reach the log within this time.
REPORTED_WITHIN_MS = 30_000
# The most services that are compared at once. Beyond MAX_SERVICES, only services with a
# running release are added, up to MAX_WITH_RELEASES.
MAX_SERVICES, MAX_WITH_RELEASES = 2_000, 3_000
MAX_PERIODS, MAX_VERSIONS = 90, 32
# The approximate memory for one version in one period, and for each of its groups of
# routing keys or instances.
VERSION_BYTES, ROW_BYTES = 2_300, 150
# One service's comparison is assumed to take at least this much memory. This is enough
# to compare two versions for ten minutes, without groups of routing keys or instances.
COMPARISON_BYTES = 50_000
# Each comparison may take more memory than COMPARISON_BYTES. This is the limit on that
# excess, summed over all comparisons. At this limit, a large comparison is discarded
# unless its service has a running release.
MAX_EXTRA_BYTES = 50_000_000
# The most services in ``_single``; at this size, the map is cleared. ``_single``
# remembers which version of each service was called last, in order to notice when a
# second version gets calls.
MAX_SINGLE = 50_000
# These two constants decide how long verdicts are cached for the list of service
# states, which needs the verdicts of all services. The time to compute them is
# estimated as 1 ms for each COMPARISON_BYTES of the comparisons' memory. Up to
# JUDGED_AFRESH ms, they are computed each time. Each further ms makes the cache last
# KEPT_FOR_S seconds longer. For example, verdicts that take 300 ms are cached for 2 s.
KEPT_FOR_S, JUDGED_AFRESH = 0.01, 100

NOT_CALLED = "it has had no call in the last minute"
BASELINE_REASON = "the other versions are compared with it"

# The versions that do worse than the others, each with the reason for that verdict.
_Worse = tuple[tuple[str, str], ...]


class Comparison:
    """The recent calls of one service's versions. Each release gets a new object."""

    def __init__(self, began_ms: int) -> None:
        self.began_ms = began_ms
        # For each version: when its warm-up ends, and when it last had calls.
        self._warm_ms: dict[str, int] = {}
        self.last_ms: dict[str, int] = {}
        self._periods: list[Period] = []
        # For each version that is warming up: its number of calls so far, and the
        # groups of instances that got them.
        self._warming: dict[str, tuple[int, set[int]]] = {}
        self._has_keys = False
        # The state of the current stratum (calls made at about the same time): each
        # version's calls, the stratum's start time, and the period that the stratum
        # belongs to.
        self._open: dict[str, TryCounts] = {}
        self._open_ms, self._open_period = 0, Period(0, 0, frozenset())

    def add(
        self, at_ms: int, item: ServiceCounts, *, is_comparable: bool = True
    ) -> None:
        """Add one batch of call counts that a replica has written to the log."""
        versions = [one for one in _first_tries(item) if self._admits(one[0], at_ms)]
        period = self._period(at_ms, item)
        is_late = at_ms - self._open_ms >= MINUTE_MS
        if is_late or item.step_ms > self._open_period.step_ms:
            self._end_stratum()
        if not self._open:
            self._open_ms, self._open_period = at_ms, period
        for tries, own in versions:
            period.counts.setdefault(tries.version, Totals()).add(own)
        if not is_comparable:
            return
        for tries, own in versions:
            add_kinds(self._open.setdefault(tries.version, TryCounts()), own)
            if tries.by_instance:
                add_round(period, tries, at_ms)
            self._has_keys |= bool(tries.by_key)
        for tries, own in versions if self._has_keys else ():
            add_keys(period, tries, own, others_in(self._periods[-2:], tries.version))
        calls = sum([own.calls for own in self._open.values()])
        if len(self._open) > 1 and calls >= STRATUM_CALLS:
            self._end_stratum()

    def extra_bytes(self) -> int:
        """Estimate the memory beyond COMPARISON_BYTES, from the last full period."""
        last = self._periods[-2:-1]
        tables = (t for p in last for t in (p.by_key, p.by_instance, p.by_time))
        rows = sum([len(groups) for table in tables for groups in table.values()])
        period_bytes = VERSION_BYTES * len(self.last_ms) + ROW_BYTES * rows
        return max(0, period_bytes * len(self._periods) - COMPARISON_BYTES)

    def _admits(self, tries: VersionTries, at_ms: int) -> bool:
        version = tries.version
        if version not in self.last_ms and len(self.last_ms) >= MAX_VERSIONS:
            return False
        self._warm_up(tries, at_ms)
        # Never move the time back: the replicas' clocks differ.
        self.last_ms[version] = max(at_ms, self.last_ms.get(version, at_ms))
        return True

    def _warm_up(self, tries: VersionTries, at_ms: int) -> None:
        version = tries.version
        is_cold = tries.cold > COLD_SHARE * tries.total.calls
        if is_cold or version not in self._warm_ms:
            self._warming.setdefault(version, (0, set()))
        warm_ms = self._warm_ms.setdefault(version, at_ms + WARM_UP_MS)
        if version in self._warming:
            calls, groups = self._warming.pop(version)
            groups.update(tries.by_instance)
            if is_cold or calls < WARM_UP_CALLS * len(groups):
                self._warming[version] = calls + tries.total.calls, groups
                self._warm_ms[version] = max(warm_ms, at_ms + COLD_FOR_MS)

    def _period(self, at_ms: int, item: ServiceCounts) -> Period:
        cold = frozenset(v for v, ms in self._warm_ms.items() if ms > at_ms)
        wanted = (at_ms // MINUTE_MS, item.step_ms, cold)
        # The replicas' counts arrive slightly out of order, so an earlier period may be
        # the right one.
        for period in self._periods[-4:]:
            if (period.minute, period.step_ms, period.cold) == wanted:
                return period
        self._periods.append(Period(*wanted, since_ms=at_ms - item.span_ms))
        del self._periods[:-MAX_PERIODS]
        return self._periods[-1]

    def _end_stratum(self) -> None:
        self._open_period.strata = with_stratum(self._open_period.strata, self._open)
        self._open = {}

    def forget_before(self, minute: int) -> None:
        """Drop the periods before ``minute``, and versions with no later calls."""
        # This runs for all services without yielding to the event loop, so it must be
        # cheap, and checks only the oldest periods.
        while self._periods and self._periods[0].minute < minute:
            del self._periods[0]
        for version, at_ms in list(self.last_ms.items()):
            if at_ms // MINUTE_MS < minute:
                del self.last_ms[version], self._warm_ms[version]
                self._warming.pop(version, None)

    def judge(
        self,
        version: str,
        now_ms: int,
        *,
        step_ms: int | None,
        is_new: bool,
        before: Totals | None = None,
    ) -> Judgement:
        """Judge a version with ``judging.judge``, and check that it is still called.

        The verdict "good" stands only if both this version and at least one other
        version have had calls within CALLED_WITHIN_MS.
        """
        periods = [
            replace(one, strata=with_stratum(one.strata, self._open))
            if one is self._open_period
            else one
            for one in self._periods
        ]
        last_ms = max(self.last_ms.values())
        judged = judge(
            version, periods, last_ms, step_ms=step_ms, is_new=is_new, before=before
        )
        verdict, reason, called = judged.verdict, judged.reason, self.called(now_ms)
        if verdict is VersionVerdict.GOOD and version not in called:
            verdict, reason = VersionVerdict.TOO_FEW_CALLS, NOT_CALLED
        elif verdict is VersionVerdict.GOOD and called == {version}:
            verdict, reason = VersionVerdict.ALONE, ALONE_REASON
        has_calls = judged.counts.calls >= MIN_CALLS_GOOD
        if verdict is VersionVerdict.TOO_FEW_CALLS and has_calls and not is_new:
            verdict = VersionVerdict.BASELINE
            reason = BASELINE_REASON if version in called else NOT_CALLED
        return judged._replace(verdict=verdict, reason=reason)

    def called(self, now_ms: int) -> set[str]:
        """Return the versions that still get calls."""
        return {v for v, ms in self.last_ms.items() if ms > now_ms - CALLED_WITHIN_MS}


def _first_tries(item: ServiceCounts) -> Iterator[tuple[VersionTries, Totals]]:
    """Yield two sets of counts for each version in a batch of reported calls.

    The first set counts the version's first tries, that is, its calls without the
    retries. The second has the same totals, plus the latencies of all the version's
    calls. If the batch has no counts of first tries for a version, all of its calls
    count as first tries.
    """
    counts = {one.version: one for one in item.versions if one.calls}
    each = {one.version: one for one in item.first_tries}
    for version in counts | each:
        one = counts.get(version) or VersionCounts(version)
        unknown = one.calls - one.errors
        tries = each.get(version) or VersionTries(
            version, TryCounts(one.calls, one.errors), unknown
        )
        own = Totals(
            latencies=one.latencies,
            squares=one.squares,
            without_status=tries.without_status,
        )
        add_kinds(own, tries.total)
        yield tries, own


class Comparisons(Listener):
    """The comparisons of all services, with a cache of their verdicts."""

    # The memory budget may evict only the comparisons of services without instances. If
    # a running service lost its comparison, that service would seem to have had no
    # calls.
    evictable_up_to = Worth.DOWN

    def __init__(
        self,
        catalog: Catalog,
        clock: Clock,
        last_minute: Callable[[str], dict[str, list[Counted]]] = lambda _: {},
    ) -> None:
        """``last_minute(service)`` returns each version's most recent call counts."""
        self._catalog = catalog
        self._clock = clock
        self._last_minute = last_minute
        # For each running release: its start time, and the other versions' calls in the
        # minute before that.
        self._before: dict[str, tuple[int, Totals]] = {}
        self._crashes = VersionCrashes(catalog)
        self._services: dict[str, Comparison] = {}
        # For each service without a comparison: the version that was called last. This
        # lets us notice a second version even if each replica reports calls to only one
        # version.
        self._single: dict[str, str] = {}
        self._judged: dict[str, dict[str, Judgement]] = {}
        # For each service: the versions that do worse than the others, and the time at
        # which this result was computed.
        self._worse: dict[str, tuple[_Worse, float]] = {}
        self._minute = self._extra_bytes = 0

    def restored(self) -> None:
        """Clear the cached verdicts, but keep the call counts.

        Restoring a snapshot may skip some calls, but that cannot make a verdict wrong.
        """
        self._judged.clear()

    def policy_changed(self, name: str) -> None:
        self._judged.pop(name, None)
        self._worse.pop(name, None)
        release = self._catalog.policies.release(name)
        if release is None or not is_running(release):
            self._before.pop(name, None)
        elif self._calls_before(name, release) is None:
            self._before[name] = release.began_ms, self._others_calls(name, release)

    def _calls_before(self, name: str, release: Release | None) -> Totals | None:
        began_ms, calls = self._before.get(name, (0, None))
        return calls if release and release.began_ms == began_ms else None

    def _others_calls(self, name: str, release: Release) -> Totals:
        total = Totals()
        for version, rounds in self._last_minute(name).items():
            for _, counts in rounds if version != release.version else ():
                total.calls += counts.calls
                total.errors += counts.errors
                total.given_up += counts.given_up
        return total

    def instances_failed(self, failures: list[InstanceFailure]) -> None:
        self._crashes.add(failures)

    def versions_counted(self, command: NoteVersions) -> None:
        self._forget_old()
        age_ms = self._clock.wall_ms() - command.at_ms
        for item in command.versions:
            name, release = item.service, self._catalog.policies.release(item.service)
            began = release.began_ms if release else 0
            is_recent = -MINUTE_MS < age_ms < _minutes(release) * MINUTE_MS
            if not is_recent or item.step_ms < began:
                continue
            if (comparison := self._present(name)) is None:
                if not self._needs_comparison(item, release):
                    continue
                comparison = self._services[name] = Comparison(began)
            is_comparable = not self._stands_in(name, release)
            comparison.add(command.at_ms, item, is_comparable=is_comparable)
            self._judged.pop(name, None)

    def _stands_in(self, name: str, release: Release | None) -> bool:
        """True if the canary stands in for the other versions, which cannot be called.

        That is the case during a release if breakers have ejected instances, and every
        instance of the other versions is ejected or not healthy. Calls from such a time
        cannot be compared. If an outage affected all versions, only the canary would
        have failed calls, because only the canary gets calls.
        """
        service = self._catalog.instances.service(name)
        if not (release and is_running(release) and service and service.ejected):
            return False
        others = (
            i for i in service.every() if i.registration.version != release.version
        )
        return all(one.is_ejected or one.status is not Status.HEALTHY for one in others)

    def _needs_comparison(self, item: ServiceCounts, release: Release | None) -> bool:
        if is_running(release):
            return len(self._services) < MAX_WITH_RELEASES
        if len(self._single) >= MAX_SINGLE:
            self._single.clear()
        versions = item.first_tries or item.versions
        version = versions[0].version
        last = self._single.get(item.service, version)
        self._single[item.service] = version
        has_several = len(versions) > 1 or last != version
        return has_several and len(self._services) < MAX_SERVICES

    def _present(self, name: str) -> Comparison | None:
        """Return a service's comparison, unless it belongs to an earlier release.

        An earlier release's calls are dropped, because the version may have been fixed
        in the meantime.
        """
        policies = self._catalog.policies
        comparison, release = self._services.get(name), policies.release(name)
        if comparison and comparison.began_ms != (release.began_ms if release else 0):
            del self._services[name]
            return None
        return comparison

    def _forget_old(self) -> None:
        minute = self._clock.wall_ms() // MINUTE_MS
        if minute == self._minute:
            return
        self._minute, self._extra_bytes = minute, 0
        self._judged.clear()
        for name, comparison in list(self._services.items()):
            release = self._catalog.policies.release(name)
            comparison.forget_before(minute - _minutes(release))
            extra_bytes, versions = comparison.extra_bytes(), len(comparison.last_ms)
            fits = extra_bytes <= max(0, MAX_EXTRA_BYTES - self._extra_bytes)
            if (versions and is_running(release)) or (versions > 1 and fits):
                self._extra_bytes += extra_bytes
            else:
                del self._services[name]
        self._worse = {n: one for n, one in self._worse.items() if n in self._services}

    @property
    def memory_bytes(self) -> int:
        return COMPARISON_BYTES * len(self._services) + self._extra_bytes

    def forget(self, name: str) -> None:
        self._services.pop(name, None)
        self.policy_changed(name)

    def names(self) -> list[str]:
        """Return a new list of the services that are compared."""
        return list(self._services)

    def of(self, name: str) -> dict[str, Judgement]:
        """Return each version's verdict, which is based on its calls.

        A canary's verdict also depends on its crashes.
        """
        judged, release = self._by_calls(name), self._catalog.policies.release(name)
        canary = canary_of(self._catalog.policies.in_force(name), release)
        if not canary or (release and release.phase is ReleasePhase.PROMOTED):
            return judged
        now_ms, began = self._clock.wall_ms(), release.began_ms if release else 0
        since_ms = max(began, now_ms - _minutes(release) * MINUTE_MS)
        is_worse, reason = self._crashes.objection(name, canary, since_ms, now_ms)
        if canary not in judged and not is_worse:
            return judged
        verdict = VersionVerdict.WORSE if is_worse else VersionVerdict.UNSTABLE
        own = judged.get(canary, Judgement(verdict, reason, Totals()))
        may_pass = own.verdict in (VersionVerdict.GOOD, VersionVerdict.TOO_FEW_CALLS)
        if is_worse or (reason and may_pass):
            own = own._replace(verdict=verdict, reason=reason)
        return judged | {canary: own._replace(compared=(*own.compared, "crashes"))}

    def _by_calls(self, name: str) -> dict[str, Judgement]:
        self._forget_old()
        if (comparison := self._present(name)) is None:
            return {}
        if name not in self._judged:
            release = self._catalog.policies.release(name)
            new = self._new_versions(name)
            self._judged[name] = {
                version: comparison.judge(
                    version,
                    self._clock.wall_ms(),
                    step_ms=_step_of(version, release),
                    is_new=version in new,
                    before=self._calls_before(name, release),
                )
                for version in comparison.last_ms
            }
        return self._judged[name]

    def worse(self, name: str) -> _Worse:
        """Return the versions that do worse and still get calls, with the reasons."""
        if name not in self._services:
            return ()
        now_s = self._clock.now_s()
        found, at_s = self._worse.get(name, ((), -inf))
        cost_ms = self.memory_bytes / COMPARISON_BYTES
        if now_s - at_s >= KEPT_FOR_S * (cost_ms - JUDGED_AFRESH):
            found = self._find_worse(name)
            self._worse[name] = found, now_s
        return found

    def _find_worse(self, name: str) -> _Worse:
        now_ms = self._clock.wall_ms()
        return tuple(
            (version, judged.reason)
            for version, judged in self.of(name).items()
            if judged.verdict is VersionVerdict.WORSE
            and name in self._services
            and version in self._services[name].called(now_ms)
            and not self._is_retired(name, version)
        )

    def _is_retired(self, name: str, version: str) -> bool:
        """True if a release has retired a version, and its calls have stopped."""
        release = self._catalog.policies.release(name)
        split = split_of(self._catalog.policies.in_force(name))
        if release is None or split is None or split.pcts.get(version) != 0:
            return False
        return (
            self._services[name].last_ms[version] < release.step_ms + REPORTED_WITHIN_MS
        )

    def _new_versions(self, name: str) -> set[str]:
        """Return the versions that are judged as new.

        While there is a canary, it is the only new version. Otherwise the new versions
        are those that appeared recently, and the version that was rolled back last.
        """
        catalog, release = self._catalog, self._catalog.policies.release(name)
        canary = canary_of(catalog.policies.in_force(name), release)
        if canary and (release is None or is_running(release)):
            return {canary}
        is_back = release is not None and release.phase is ReleasePhase.ROLLED_BACK
        new = {canary} if canary and is_back else set()
        view, since_ms = catalog.own_service(name), dict[str, int]()
        for one in view.instances if view else ():
            version, at_ms = one.registration.version, began_ms(one)
            since_ms[version] = min(at_ms, since_ms.get(version, at_ms))
        later = sorted((ms, version) for version, ms in since_ms.items())[1:]
        return new | {v for ms, v in later if ms > self._clock.wall_ms() - NEW_FOR_MS}


def is_running(release: Release | None) -> bool:
    """True for a release that is neither promoted nor rolled back."""
    return release is not None and release.phase is ReleasePhase.RUNNING


def _minutes(release: Release | None) -> int:
    return RELEASE_MINUTES if is_running(release) else USUAL_MINUTES


def _step_of(version: str, release: Release | None) -> int | None:
    if release is None or not is_running(release) or release.version != version:
        return None
    return release.step_ms
