"""Follows a service's failing calls down the chain, to the service that causes them.

A *symptom* is a group of bad (failed or slow) calls to a service that began together.
The bad calls that it makes to other services *explain* them if all of this holds:

1. Both began at about the same time. That leaves out an optional dependency that has
   failed for days.
2. There are enough of them, as each request that a dependency fails has made a bad
   call. So the origin stands out even in a cycle. Behind a cache, a few calls can fail
   many requests; they count if most of them fail, and the chain ends there.
3. Slow calls explain only a symptom whose callers wait, too.
4. Nothing suggests that the caller itself is at fault, as when the other service works
   for its other callers, and this caller reaches no service at all.

The cause is the first service in the chain whose symptom is not explained. But if that
service works for other callers, and one version of the last caller has nearly all of
that caller's errors, the cause is that version.

A slow service is explained by the dependency that has become slow, too, and for which
it waits most of the time. The cause is the last service in that chain.
"""

from collections.abc import Iterable, Iterator
from functools import cache, partial
from heapq import heappop, heappush
from itertools import chain, count, islice
from typing import NamedTuple

from registry.diagnosis.service_states.recent_changes import changes_before, new_version
from registry.diagnosis.service_states.verdict import (
    FAILING_SHARE,
    MIN_ERRORS,
    ServiceVerdict,
    verdict_of,
)
from registry.discovery.hidden_names import Sees
from registry.routing.canaries.versions import Versions
from registry.routing.traffic.latencies import BUCKET_FACTOR
from registry.routing.traffic.meter import COMPLETE_MS, SLOW_MS, BadCalls
from registry.state.catalog.commands import CallCounts, DependencyKey
from registry.state.catalog.outages.callers import ADDRESS
from registry.state.catalog.views import Catalog
from registry.support.wording.enumerations import listed
from registry.wire.states import HealthState, LikelyCause, ProblemCode
from registry.wire.times import time_of

# For rule 1: how much earlier or later than its symptom an explanation may begin. Pools
# and caches delay the symptom, and a longer timeout delays the explanation's report.
EARLIER_MS, LATER_MS = 120_000, 75_000
# For rule 2: the minimum share of a symptom's bad calls that all explanations together
# must cover, and that each one must cover.
EXPLAINED_SHARE, PART_SHARE = 0.5, 0.1
# If start times are unknown, an explanation may have at most this many times as many
# bad calls as the symptom.
MAX_TRIES = 4
# A symptom needs MIN_BAD bad calls. Fewer count only if they are MOST_SHARE of all.
MIN_BAD, MOST_SHARE = 10, 0.5
# A service whose callers send no reports has no symptom. Its own failing calls serve as
# one for this long after they began.
UNREPORTED_MS = 1_800_000
# A version is blamed only if it has at least this share of its service's errors.
VERSION_SHARE = 0.9
# Limits of one search: symptoms tried, services visited, dependencies per service.
MAX_SYMPTOMS, MAX_VISITED, MAX_DEPENDENCIES = 3, 30, 200
# The most dependencies that rule 4 compares, and the most intermediate services that a
# message names.
MAX_COMPARED, MAX_NAMED = 50, 4

HIDDEN = "a service that your token may not discover"
SLOW = "is probably slow"


class _Step(NamedTuple):
    """One link in a chain from the affected service: the bad calls to ``service``."""

    service: str
    calls: BadCalls
    before: _Step | None = None

    def way(self) -> list[_Step]:
        """Return the chain up to this step, without the affected service."""
        return [*self.before.way(), self] if self.before else []


class LikelyCauses:
    """Finds the causes for one request, and caches lookups across its services."""

    def __init__(self, catalog: Catalog, versions: Versions, now_ms: int) -> None:
        self._catalog, self._now_ms = catalog, now_ms
        self._versions, self._traffic = versions, versions.traffic
        self._verdict = cache(partial(verdict_of, catalog, versions, now_ms=now_ms))
        self._changes = cache(partial(changes_before, catalog))
        self._incoming = cache(self._bad_calls_to)
        self._outgoing = cache(self._bad_calls_by)
        self._explanations = cache(self._credible)
        self._waited_for = cache(self._slowest_dependency)

    def of(self, verdict: ServiceVerdict, sees: Sees) -> LikelyCause | None:
        """Return why a service fails or is slow, or None if there is no evidence."""
        for symptom in self._symptoms(verdict):
            found = self._search(_Step(verdict.name, symptom))
            if found and found.before and self._is_settled(found):
                is_sure = symptom.total or verdict.health is HealthState.DOWN
                effect = "probably fails" if is_sure else "may fail"
                return self._described(verdict.name, effect, found.way(), sees)
        way = self._slow_way(verdict.name) if verdict.slow else []
        return self._described(verdict.name, SLOW, way, sees) if way else None

    def _slow_way(self, victim: str) -> list[_Step]:
        steps: dict[str, _Step] = {}
        step = self._waited_for(victim)
        while step and step.service not in (victim, *steps):
            steps[step.service] = step
            step = self._waited_for(step.service) if len(steps) < MAX_VISITED else None
        return list(steps.values())

    def _slowest_dependency(self, service: str) -> _Step | None:
        slow, recent = self._versions.slowdowns.calls, self._traffic.last_minute
        found = [
            (_total_ms(recent(key[0], [key])), _Step(key[0], calls))
            for key in self._keys_of(service)
            if (calls := slow(key))
        ]
        waited_ms, step = max(found, key=lambda pair: pair[0], default=(0, None))
        is_most = waited_ms >= EXPLAINED_SHARE * _total_ms(recent(service))
        return step if is_most else None

    def _symptoms(self, verdict: ServiceVerdict) -> Iterator[BadCalls]:
        """Yield a few symptoms: one caller may have failed long before the others."""
        onsets: list[BadCalls] = []
        for one in self._incoming(verdict.name):
            if len(onsets) < MAX_SYMPTOMS and not _pooled(onsets, one).bad:
                onsets.append(one)
                symptom = _pooled(self._incoming(verdict.name), one)
                is_many = symptom.bad >= MIN_BAD and symptom.share >= FAILING_SHARE
                if not one.are_slow and (is_many or _are_most(symptom)):
                    yield symptom
        if _is_down_by_checks(verdict):
            yield BadCalls(verdict.problems[0].since_ms, 0, MIN_ERRORS)
        elif verdict.tally.listed and not self._traffic.callers_of(verdict.name):
            for _, calls, _ in self._outgoing(verdict.name)[:MAX_SYMPTOMS]:
                is_new = calls.since_ms > self._now_ms - UNREPORTED_MS
                if is_new and not calls.are_slow and _are_most(calls):
                    yield calls._replace(total=0)

    def _keys_of(self, caller: str) -> list[DependencyKey]:
        keys = self._catalog.callers.of_caller.get(caller, ())
        own = (key for key in keys if key[1] != ADDRESS and key[0] != caller)
        return list(islice(own, MAX_DEPENDENCIES))

    def _bad_calls(self, key: DependencyKey) -> Iterator[BadCalls]:
        both = self._traffic.failed_calls(key), self._traffic.slow_calls(key)
        return filter(None, both)

    def _bad_calls_to(self, service: str) -> list[BadCalls]:
        """Return each caller's bad calls: failed before slow, then largest first."""
        keys = self._traffic.callers_of(service)[:MAX_DEPENDENCIES]
        found = chain(*map(self._bad_calls, keys))
        return sorted(found, key=lambda one: (one.are_slow, -one.bad))

    def _bad_calls_by(self, caller: str) -> list[_Step]:
        """Return a service's bad calls to other services, most recently begun first."""
        found = [
            _Step(key[0], calls)
            for key in self._keys_of(caller)
            for calls in self._bad_calls(key)
        ]
        return sorted(found, key=lambda one: -one.calls.since_ms)

    def _matching(self, service: str, symptom: BadCalls) -> list[_Step]:
        """Return the service's bad calls that explain a symptom by rules 1 to 3."""
        found: dict[str, _Step] = {}
        for one in sorted(self._outgoing(service), key=lambda one: -one.calls.bad):
            if _fits(one.calls, symptom):
                found.setdefault(one.service, one)
        if not symptom.since_ms and len(found) > 1:
            # Without start times, an optional dependency cannot be ruled out.
            return []
        steps = list(found.values())
        if sum(one.calls.bad for one in steps) >= EXPLAINED_SHARE * symptom.bad:
            return [one for one in steps if one.calls.bad >= PART_SHARE * symptom.bad]
        few = (one for one in steps if symptom.since_ms and _are_most(one.calls))
        return [one for one in few if self._ends_chain(one)]

    def _ends_chain(self, step: _Step) -> bool:
        made = self._outgoing(step.service)
        return not any(_fits(one.calls, step.calls) for one in made)

    def _credible(self, service: str, symptom: BadCalls) -> list[_Step]:
        """Return the explanations that pass all four rules.

        The last calls of a service that is gone explain nothing.
        """
        verdict = self._verdict(service)
        if not verdict.tally.listed and not _is_down_by_checks(verdict):
            return []

        def any_works(keys: Iterable[DependencyKey]) -> bool:
            each = islice(keys, MAX_COMPARED)
            return any(self._traffic.works(key, symptom.since_ms) for key in each)

        return [
            one
            for one in self._matching(service, symptom)
            if one.calls.are_answered
            or not any_works(self._traffic.callers_of(one.service))
            or any_works(self._keys_of(service))
            or self._matching(one.service, one.calls)
        ]

    def _search(self, victim: _Step) -> _Step | None:
        """Follow the best explanations first; return the step to the cause."""
        order = count()
        queue: list[tuple[float, int, _Step]] = [(-1.0, next(order), victim)]
        seen: set[str] = set()
        while queue and len(seen) < MAX_VISITED:
            rank, _, step = heappop(queue)
            if step.service in seen:
                continue
            seen.add(step.service)
            symptom = step.calls
            if step.before:
                pooled = _pooled(self._incoming(step.service), symptom)
                symptom = pooled if pooled.bad > symptom.bad else symptom
            if not (further := self._explanations(step.service, symptom)):
                return step
            for one in further:
                explained = rank * min(1, one.calls.bad / symptom.bad)
                heappush(queue, (explained, next(order), one._replace(before=step)))
        return None

    def _is_settled(self, cause: _Step) -> bool:
        """False while reports of the cause's own calls may still arrive."""
        is_empty = not self._verdict(cause.service).tally.listed
        return is_empty or cause.calls.since_ms <= self._now_ms - 2 * COMPLETE_MS

    def _serves_others(self, step: _Step, caller: str) -> bool:
        """True if at least half of a service's other callers clearly succeed."""
        (service, calls, _), traffic = step, self._traffic
        keys = [k for k in traffic.callers_of(service)[:MAX_COMPARED] if k[2] != caller]
        working = [key for key in keys if traffic.works(key, calls.since_ms)]
        failing = [k for k in keys if k not in working and traffic.failed_calls(k)]
        others = traffic.failed(service, working)
        expected = 0 if calls.are_slow else calls.share * others.total
        is_clear = expected >= MIN_ERRORS and others.bad <= PART_SHARE * expected
        return is_clear and len(working) >= len(failing)

    def _bad_version(self, service: str, onset_ms: int) -> str:
        """Return the version that has nearly all of a service's errors, or ''.

        It must compare worse than the others, be new, or get at most half of the calls.
        """
        suspects = [version for version, _ in self._versions.comparisons.worse(service)]
        suspects.append(new_version(self._catalog, service, onset_ms))
        every = self._versions.last_minute.of_versions(service).items()
        calls = {
            name: sum([one.counts.calls for one in rounds]) for name, rounds in every
        }
        errors = {
            name: sum([one.counts.errors + one.counts.given_up for one in rounds])
            for name, rounds in every
        }
        half = sum(calls.values()) / 2
        suspects += [n for n in calls if calls[n] <= half and errors[n] >= MIN_ERRORS]
        least = VERSION_SHARE * sum(errors.values())
        return next((one for one in suspects if errors.get(one, 0) >= least), "")

    def _described(
        self, victim: str, effect: str, way: list[_Step], sees: Sees
    ) -> LikelyCause:
        cause, calls, _ = way[-1]
        is_down = self._verdict(cause).health is HealthState.DOWN
        does = "is slow" if calls.are_slow else "hangs" if calls.hang else "fails"
        how = f"take over {SLOW_MS / 1000:g} s" if calls.are_slow else "fail"
        how = "take far longer than usual" if effect == SLOW else how
        *between, shown = (one.service if sees(one.service) else HIDDEN for one in way)
        callee = shown if sees(cause) else "that service"
        evidence = f"{100 * calls.share:.0f} % of its calls to {callee} {how}"
        if between:
            caller = "one of them" if between[-1] == HIDDEN else between[-1]
            evidence = evidence.replace("its calls", f"the calls from {caller}", 1)
            through = listed(list(dict.fromkeys(between)), MAX_NAMED)
            evidence = f"it calls {callee} through {through}; {evidence}"
        evidence += f", since {time_of(calls.since_ms)}" if calls.since_ms else ""
        reason, version = f"{shown} {'is down' if is_down else does}", ""
        sender = way[-2].service if between else victim
        if self._serves_others(way[-1], sender):
            evidence += f"; {callee} works for other callers"
            if version := self._bad_version(sender, calls.since_ms):
                who = f"version {version} of {sender}" if sees(sender) else HIDDEN
                reason = f"{who} sends failing requests to {shown}"
                cause, way = sender, way[:-1]
        return LikelyCause(
            service_name=cause if sees(cause) else "",
            text=f"{victim} {effect} because {reason}: {evidence}",
            chain=[one.service for one in way if sees(one.service)],
            change=self._changes(cause, calls.since_ms) if sees(cause) else "",
            version=version if sees(cause) else "",
        )


def _is_down_by_checks(verdict: ServiceVerdict) -> bool:
    """True if a service is unhealthy or crashing, as a bad dependency can cause."""
    codes = ProblemCode.UNHEALTHY, ProblemCode.CRASHING
    return verdict.health is HealthState.DOWN and verdict.problems[0].code in codes


def _pooled(found: list[BadCalls], first: BadCalls) -> BadCalls:
    """Add up the bad calls of the same kind that began together with ``first``."""
    near = [
        one
        for one in found
        if one.are_slow == first.are_slow
        and abs(one.since_ms - first.since_ms) <= LATER_MS
    ]
    return first._replace(
        total=sum([one.total for one in near]), bad=sum([one.bad for one in near])
    )


def _total_ms(counts: CallCounts) -> float:
    return sum([n * BUCKET_FACTOR**bucket for bucket, n in counts.latencies.items()])


def _are_most(calls: BadCalls) -> bool:
    return calls.bad >= MIN_ERRORS and calls.share >= MOST_SHARE


def _fits(calls: BadCalls, symptom: BadCalls) -> bool:
    """True if these bad calls could explain the symptom by rules 1 and 3."""
    if calls.are_slow and not symptom.wait:
        return False
    if not symptom.since_ms:  # Both must have begun before this replica's records.
        return not calls.since_ms and calls.bad <= MAX_TRIES * symptom.bad
    return -EARLIER_MS <= calls.since_ms - symptom.since_ms <= LATER_MS
