"""Follows a service's failing calls through its dependencies, to find the cause.

A call is *bad* if it failed or was slow. A *symptom* is a group of bad calls to a
service that began at the same time. Suppose that the service A has a symptom, and that
A's own calls to its dependency B are bad, too. The calls to B *explain* the symptom if
all these rules hold:

1. The calls to B turned bad at about the time when the symptom began. That leaves out
   an optional dependency that has been failing for days.
2. Enough calls to B are bad, compared with the size of the symptom. Each request to A
   that fails because of B has made at least one bad call to B. This rule finds the
   origin even if the services call each other in a cycle. But if A caches B's
   responses, a few bad calls can make many requests fail. So a few bad calls are also
   enough if they are most of A's calls to B, and no dependency of B explains them.
3. Slow calls to B explain the symptom only if the symptom's calls take long, too.
4. Nothing suggests that A itself is at fault. A is probably at fault if none of its
   dependencies work for it, while B works for other callers.

The search then treats the bad calls to B as B's symptom, and goes on. The cause is the
first service in this chain whose symptom is not explained. There is one exception. If B
would be the cause, but works for its other callers, and nearly all of A's errors come
from one version of A, then that version of A is the cause.

A dependency explains why a service is slow if the dependency has also become slow, and
the service spends most of its time waiting for it. In a chain of such slow services,
the last one is the cause.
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

# Bad calls explain a symptom only if they begin at most EARLIER_MS before the symptom,
# or at most LATER_MS after it (rule 1 above). The bad calls can begin earlier because
# connection pools and caches delay the symptom. They can seem to begin later because a
# call with a longer timeout is reported later.
EARLIER_MS, LATER_MS = 120_000, 75_000
# How many bad calls to dependencies it takes to explain a symptom (rule 2 above). Both
# values are fractions of the number of bad calls in the symptom. All dependencies
# together must reach EXPLAINED_SHARE, and a single dependency counts as an explanation
# if it reaches PART_SHARE.
EXPLAINED_SHARE, PART_SHARE = 0.5, 0.1
# This limit applies if we do not know when a symptom began. The bad calls to a
# dependency then explain the symptom only if there are at most MAX_TRIES of them for
# each bad call in the symptom. The limit is above 1 because calls may be retried.
MAX_TRIES = 4
# How many bad calls a service must receive before we search for their cause. At least
# MIN_BAD calls must be bad, and they must make up at least FAILING_SHARE of all calls.
# As few as MIN_ERRORS are enough if they make up at least MOST_SHARE of all calls.
MIN_BAD, MOST_SHARE = 10, 0.5
# If a service's callers send no reports, we cannot see whether calls to the service
# fail. But we may see that its own calls to other services fail. We then search for the
# cause of those failures, but only for this long after they began.
UNREPORTED_MS = 1_800_000
# A version is blamed only if it accounts for at least this share of its service's
# errors.
VERSION_SHARE = 0.9
# For one search, the maximum number of symptoms to try, of services to visit, and of
# dependencies to follow from each service.
MAX_SYMPTOMS, MAX_VISITED, MAX_DEPENDENCIES = 3, 30, 200
# Rule 4 above asks whether any other caller or dependency has calls that work. At most
# MAX_COMPARED of them are checked. When a message describes a chain of dependencies, it
# names at most MAX_NAMED of the services between the two ends.
MAX_COMPARED, MAX_NAMED = 50, 4

HIDDEN = "a service that your token may not discover"
SLOW = "is probably slow"


class _Step(NamedTuple):
    """One step in a chain of dependencies: the bad calls to ``service``."""

    service: str
    calls: BadCalls
    before: _Step | None = None

    def way(self) -> list[_Step]:
        """Return the chain of causes up to this step, without the first step.

        The first step is the affected service itself.
        """
        return [*self.before.way(), self] if self.before else []


class LikelyCauses:
    """Finds the likely causes for one API request.

    Lookups are cached, because a request may cover many services.
    """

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
        """Yield the service's symptoms: the groups of bad calls that need a cause.

        Calls that turned bad at about the same time form one group. There can be
        several groups, because one caller's calls may have begun to fail long before
        those of other callers. At most a few groups are yielded.
        """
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
        """Return each caller's bad calls to a service.

        Failed calls come before slow calls. Within each kind, the largest group comes
        first.
        """
        keys = self._traffic.callers_of(service)[:MAX_DEPENDENCIES]
        found = chain(*map(self._bad_calls, keys))
        return sorted(found, key=lambda one: (one.are_slow, -one.bad))

    def _bad_calls_by(self, caller: str) -> list[_Step]:
        """Return a service's bad calls to other services, latest start time first."""
        found = [
            _Step(key[0], calls)
            for key in self._keys_of(caller)
            for calls in self._bad_calls(key)
        ]
        return sorted(found, key=lambda one: -one.calls.since_ms)

    def _matching(self, service: str, symptom: BadCalls) -> list[_Step]:
        """Return the service's outgoing bad calls that could explain a symptom.

        Only rules 1 to 3 of the module's docstring are applied.
        """
        found: dict[str, _Step] = {}
        for one in sorted(self._outgoing(service), key=lambda one: -one.calls.bad):
            if _fits(one.calls, symptom):
                found.setdefault(one.service, one)
        if not symptom.since_ms and len(found) > 1:
            # Several dependencies have bad calls, and we do not know when those began.
            # So we cannot tell which dependency is the cause: any of them could be an
            # optional one that has been failing for a long time.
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
        """Return the service's bad calls to dependencies that explain its symptom.

        The calls must pass all four rules of the module's docstring. If the service no
        longer runs, the result is empty: the calls that it made before it stopped do
        not count.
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
        """Search the chains of dependencies, the best explanation first.

        Return the chain's last step, whose service is the cause.
        """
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
        """True once the suspected service has had time to report its outgoing calls."""
        is_empty = not self._verdict(cause.service).tally.listed
        return is_empty or cause.calls.since_ms <= self._now_ms - 2 * COMPLETE_MS

    def _serves_others(self, step: _Step, caller: str) -> bool:
        """True if calls clearly work for at least half of a service's other callers."""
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

        To be blamed, the version must also be judged worse than the other versions, or
        be new, or get at most half of the calls.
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
    """True if a service is down because it is unhealthy or keeps crashing.

    A failing dependency can cause both.
    """
    codes = ProblemCode.UNHEALTHY, ProblemCode.CRASHING
    return verdict.health is HealthState.DOWN and verdict.problems[0].code in codes


def _pooled(found: list[BadCalls], first: BadCalls) -> BadCalls:
    """Add up the bad calls that match ``first`` in their kind and start time."""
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
    """True if these bad calls could explain the symptom by their time and kind.

    These are rules 1 and 3 of the module's docstring.
    """
    if calls.are_slow and not symptom.wait:
        return False
    # If the symptom began before this replica started recording, the calls that explain
    # it must have begun before then, too.
    if not symptom.since_ms:
        return not calls.since_ms and calls.bad <= MAX_TRIES * symptom.bad
    return -EARLIER_MS <= calls.since_ms - symptom.since_ms <= LATER_MS
