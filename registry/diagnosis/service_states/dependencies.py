"""Builds the responses about outages and callers, limited to what the client may see.

A caller's name is protected like a service's name. A client without the permission to
discover that name learns only that some caller exists.
"""

import shlex
from collections.abc import Callable, Iterable
from functools import cache, partial
from heapq import nlargest
from itertools import islice

from msgspec import UNSET

from registry.diagnosis.service_states.survey import down_of, together
from registry.diagnosis.service_states.verdict import (
    ServiceVerdict,
    problem_of,
    verdict_of,
)
from registry.diagnosis.service_states.wording import advice_of, text_of
from registry.discovery.hidden_names import Sees, cause_for
from registry.discovery.reach import reach_of
from registry.replication.context import ReplicaContext
from registry.routing.callers.naming import Naming
from registry.routing.callers.protocols import (
    PERIOD_MS,
    may_use_eureka,
    recent_in,
    without_stamps,
)
from registry.routing.canaries.versions import Versions
from registry.state.catalog.causes.cause_kinds import CauseKind, kind_of
from registry.state.catalog.causes.cause_wording import without_codes
from registry.state.catalog.commands import Dependency, DependencyKey
from registry.state.catalog.outages.callers import (
    ADDRESS,
    EVERYTHING,
    ITSELF,
    OTHERS,
    SERVICE,
    TOKEN,
)
from registry.state.catalog.outages.outage_kinds import ServiceState
from registry.state.catalog.outages.outages import Outage
from registry.support.names.remote_names import datacenter_of
from registry.support.wording.enumerations import listed
from registry.wire.advice import ADVICE, finding
from registry.wire.findings import Finding
from registry.wire.outages import (
    DNS_NOTE,
    EUREKA_NOTE,
    NOTES,
    Called,
    DownService,
    Edge,
    Edges,
    OutageList,
    ServiceCallers,
    UnknownName,
)
from registry.wire.states import MAX_NAMED_CALLERS, Caller, HealthState, ProblemCode
from registry.wire.times import time_of
from registry.wire.traffic import CallerWithoutPolicies, Protocol

MAX_CALLS = 500
MAX_UNKNOWN_NAMES = 20
# If callers look up a name that no service has, the name is shown for this long after
# its last lookup.
UNKNOWN_FOR_MS = 3_600_000
# A caller that is silent for this long counts as stopped. This must be generous,
# because even for a busy caller, the stored time of its last lookup can be 23 s old.
STOPPED_AFTER_MS = 60_000
# A replica may record a lookup up to this long after it happened.
NOTED_WITHIN_MS = 10_000
NO_ADDRESS = "unknown address"
# Two problems are not caused by an instance: a route of the policy leads to no
# instance, or the calls fail. This table gives the ``CauseKind`` for each. If one of
# them makes a service count as down, the problem's own text is shown as the cause of
# the outage.
_KINDS = {
    ProblemCode.UNROUTED: CauseKind.POLICY,
    ProblemCode.CALLS_FAIL: CauseKind.CALLS,
}


class Dependencies:
    """Builds the response to one request about outages or callers.

    The responses' field ``nearest`` is left empty, for ``Suggestions`` to fill in.
    """

    def __init__(self, context: ReplicaContext, versions: Versions, sees: Sees) -> None:
        self._context = context
        self._catalog = context.catalog
        self._now_ms = context.clock.wall_ms()
        judge = partial(verdict_of, context.catalog, versions, now_ms=self._now_ms)
        self._verdict = cache(judge)
        self._lane = context.pacer.lane("dependencies")
        self._naming = Naming(context.catalog)
        self._versions = versions
        self._sees = sees

    async def outages(self, limit: int) -> OutageList:
        """Return the services that are down, and unknown names that callers ask for."""
        catalog, lane = self._catalog, self._lane
        found = await down_of(self._context, self._versions, self._sees)
        down = [self._down(one) async for one in lane.paced(found[:limit])]
        names = filter(self._sees, {key[0] for key in catalog.callers.unknown})
        asked = [(ms, n) async for n in lane.paced(names) if (ms := self._asked_ms(n))]
        unknown = []
        for ms, name in nlargest(MAX_UNKNOWN_NAMES, asked):
            callers, count = self._first(name)
            unknown.append(UnknownName(name, None, time_of(ms), callers, count))
        shown = list(filter(None, down))
        return OutageList(shown, len(found), unknown, len(asked), together(found))

    async def of_service(self, name: str) -> ServiceCallers:
        """Return the callers of a service, and what it calls."""
        stored, known = self._of(name), self._catalog.callers
        callers = await self._visible(stored)
        is_full = len(known) >= known.limits.dependencies
        has_dns = any("dns" in caller.ways for caller in callers)
        applies = {DNS_NOTE: has_dns, EUREKA_NOTE: may_use_eureka(self._catalog)}
        verdict = self._verdict(name)
        return ServiceCallers(
            service_name=name,
            state=verdict.state,
            outage=self._down(verdict),
            nearest=None,
            callers=callers,
            hidden_callers=len(stored) - len(callers),
            has_more=is_full or (name, OTHERS, "") in known.entries,
            fetch_everything=await self._visible(self._of(EVERYTHING)),
            calls=await self._called_by(name),
            traffic=self._versions.traffic.of(name),
            health=verdict.health,
            policy_failover=self.policy_failover(name) or UNSET,
            notes=tuple(note for note in NOTES if applies.get(note, True)),
        )

    def policy_failover(self, name: str) -> str:
        """Return the failover service that takes a service's usual calls, or ''."""
        other = reach_of(self._catalog, name).taken_by
        return other if other != name and self._sees(other) else ""

    async def edges(self, limit: int) -> Edges:
        """Return the call graph, without the clients that fetch the whole catalog."""
        found: list[Dependency] = []
        stored = list(self._catalog.callers.entries.values())
        async for part in self._lane.slices(stored):
            found += [
                one
                for one in part
                if one.key[0] != EVERYTHING and self._sees(one.key[0])
                if self._may_name(one.key)
            ]
        edges = []
        async for one in self._lane.paced(sorted(found[:limit], key=_key)):
            of = self._verdict(one.key[0])
            edges.append(Edge(of.name, of.state, self._caller(one), of.health))
        return Edges(edges, len(found))

    async def without_policies(
        self, name: str
    ) -> tuple[list[CallerWithoutPolicies], int]:
        """Return a few active callers that ignore policies, and their total number."""
        now_ms, callers = self._now_ms, self._catalog.callers
        found: set[tuple[Protocol, str]] = set()
        named = []
        for service in (name, EVERYTHING):
            async for one in self._lane.paced(self._of(service)):
                if callers.seen_ms(one) < now_ms - PERIOD_MS:
                    continue
                caller = one.key[2] or NO_ADDRESS
                for protocol in recent_in(one.ways, one.key, now_ms):
                    if (protocol, caller) not in found and self._may_name(one.key):
                        is_all = service == EVERYTHING
                        named.append(CallerWithoutPolicies(caller, protocol, is_all))
                    found.add((protocol, caller))
        return named[:MAX_NAMED_CALLERS], len(found)

    def finding(self, name: str) -> Finding | None:
        """Return the first finding that `registry why` shows for a name, or None."""
        if not self._sees(name):
            return None
        verdict = self._verdict(name)
        if (down := self._down(verdict)) is not None:
            since, cause = down.since, without_codes(down.cause)
            if down.problem is ProblemCode.MISSED:
                cause = f"callers have asked for it and got nothing; {cause}"
            elif down.problem in (ProblemCode.CRASHING, ProblemCode.FAILED_OVER):
                crashes = text_of(verdict.problems[0], verdict, self._catalog)
                cause = f"{crashes}; {cause}"
            place = f" ({down.address})" if down.address else ""
            text = f"{name} is down since {since}. Cause: {cause}{place}."
            text += f" Callers: {_in_words(down.callers, down.caller_count)}"
            if verdict.health is HealthState.DISMISSED:
                text = f"{name} went down at {since}; an operator has dismissed this"
                return Finding("dismissed", text)
            return Finding("down", text, self._advice(verdict))
        if self._asked_ms(name):
            callers = _in_words(*self._first(name))
            text = f"{name} is asked for, but was never registered. Callers: {callers}"
            return finding("asked_for", text, service=name)
        return None

    def affected(self, verdict: ServiceVerdict) -> tuple[list[Caller], int]:
        """Return the first few callers of a troubled service, and their total number.

        If calls to the service fail, the callers with the most errors come first.
        """
        name = verdict.name
        if not verdict.problems:
            return [], len(self._of(name))
        if not verdict.calls.bad:
            return self._first(name)
        return self._first(
            name, lambda one: -self._versions.traffic.failed(name, [one.key]).bad
        )

    def _advice(self, verdict: ServiceVerdict) -> str:
        catalog, name = self._catalog, verdict.name
        empty = (ProblemCode.LOST, ProblemCode.UNHEALTHY, ProblemCode.MISSED)
        if verdict.problems[0].code not in empty:
            return advice_of(verdict.problems[0], verdict)
        advice = ADVICE["down"].format(service=name)
        drained = (key for key, _ in catalog.drains.all() if key[0] == name)
        if (instance := next(filter(None, map(catalog.shown, drained)), None)) is None:
            return advice
        service_id = shlex.quote(instance.registration.service_id)
        return f"`registry undrain {service_id}`, or {advice}"

    def _asked_ms(self, name: str) -> int:
        """Return when a caller last looked up a name that no service has.

        Returns 0 if the name should not be shown as unknown, for example because the
        service exists, or because the lookup is older than UNKNOWN_FOR_MS.
        """
        if self._verdict(name).health is not HealthState.UNKNOWN:
            return 0
        failovers = self._catalog.failovers
        if (there := datacenter_of(name)) and there in failovers.datacenters():
            return 0  # Only that datacenter knows whether the service exists.
        callers = self._of(name)
        # If the policy sends this name's calls to a failover service, count only the
        # callers that ignore policies. All other callers get an instance.
        if self.policy_failover(name):
            callers = [
                c for c in callers if any(recent_in(c.ways, c.key, self._now_ms))
            ]
        at_ms = max(map(self._seen_ms, callers), default=0)
        is_shown = at_ms > self._now_ms - UNKNOWN_FOR_MS and name != EVERYTHING
        return at_ms if is_shown else 0

    def _seen_ms(self, one: Dependency) -> int:
        """Return the time of the last lookup, but no time in the future.

        A clock may have been ahead when the lookup was recorded.
        """
        return min(self._now_ms, self._catalog.callers.seen_ms(one))

    def _down(self, verdict: ServiceVerdict) -> DownService | None:
        """Describe a service's outage, even a dismissed one, or return None."""
        name, outage = verdict.name, verdict.outage
        if verdict.health is HealthState.DOWN:
            problem = verdict.problems[0]
        elif outage is not None and outage.renewed_at and not verdict.failed_over_to:
            problem = problem_of(outage)
        else:
            return None
        cause, kind = cause_for(problem.cause, self._sees), kind_of(problem.cause)
        if problem.code in _KINDS:
            cause, kind = text_of(problem, verdict, self._catalog), _KINDS[problem.code]
        callers, caller_count = self._first(name)
        return DownService(
            service_name=name,
            since=time_of(problem.since_ms),
            reason=verdict.reason,
            cause=cause,
            cause_kind=kind,
            address=problem.address,
            instances=self._catalog.counts(name)[0],
            callers=callers,
            caller_count=caller_count,
            problem=problem.code,
        )

    def _of(self, name: str) -> list[Dependency]:
        """Return the callers of a service, sorted by name, with bare addresses last."""
        callers = self._catalog.callers
        keys = (key for key in callers.of_service.get(name, ()) if key[1] != OTHERS)
        in_order = sorted(keys, key=lambda key: (key[1] == ADDRESS, key[2], key[1]))
        return [callers.entries[key] for key in in_order]

    def _first(
        self, name: str, rank: Callable[[Dependency], int] = lambda _: 0
    ) -> tuple[list[Caller], int]:
        """Return the first few callers of a service, and their total.

        A caller appears once, even if it sent its name with some requests and not with
        others.
        """
        stored = sorted(self._of(name), key=rank)
        said = {one.key[2] for one in stored if one.key[1] == ITSELF}
        stored = [d for d in stored if d.key[1] != SERVICE or d.key[2] not in said]
        visible = (self._caller(one) for one in stored if self._may_name(one.key))
        return list(islice(visible, MAX_NAMED_CALLERS)), len(stored)

    async def _visible(self, stored: Iterable[Dependency]) -> list[Caller]:
        each = self._lane.paced(stored)
        return [self._caller(one) async for one in each if self._may_name(one.key)]

    def _may_name(self, key: DependencyKey) -> bool:
        return key[1] == ADDRESS or (key[1] != OTHERS and self._sees(key[2]))

    def _caller(self, one: Dependency) -> Caller:
        service, named_by, name = one.key
        there = self._naming.services_on(name) if named_by == ADDRESS else ()
        others = (each for each in there if each != service and self._sees(each))
        return Caller(
            name=name or NO_ADDRESS,
            named_by=named_by,
            address=one.address,
            services_at_address=list(islice(others, MAX_NAMED_CALLERS)),
            ways=without_stamps(one.ways),
            last_seen=time_of(self._seen_ms(one)),
            traffic=self._versions.traffic.of(service, [one.key]),
            dismissed=self._is_dismissed(one),
        )

    def _is_dismissed(self, one: Dependency) -> bool:
        """True if the lookups have stopped, and the caller or callee is dismissed.

        An operator dismisses a service with `registry dismiss`, to say that the service
        is gone on purpose. Here, that can be the calling or the called service.

        The catalog keeps the callers of a dismissed service, as the service may come
        back. It does not store when the service was dismissed. So only the lack of
        recent lookups shows that a caller has stopped.
        """
        (service, named_by, caller), seen_ms = one.key, self._seen_ms(one)
        is_silent = seen_ms < self._now_ms - STOPPED_AFTER_MS
        own = None if named_by == ADDRESS else self._dismissed_outage(caller)
        if own is not None and seen_ms <= own.since_ms + NOTED_WITHIN_MS:
            # The caller stopped its lookups because the caller itself went down.
            return True
        return is_silent and (own or self._dismissed_outage(service)) is not None

    def _dismissed_outage(self, name: str) -> Outage | None:
        outage = self._catalog.outages.get(name)
        return outage if outage and outage.state is ServiceState.DISMISSED else None

    async def _called_by(self, name: str) -> list[Called]:
        callers = self._catalog.callers
        found: dict[str, list[Dependency]] = {}
        async for key in self._lane.paced(list(callers.of_caller.get(name, ()))):
            if key in callers.entries and key[0] != EVERYTHING and self._sees(key[0]):
                found.setdefault(key[0], []).append(callers.entries[key])
        return [
            Called(
                service,
                self._verdict(service).state,
                sorted(
                    {way for one in found[service] for way in without_stamps(one.ways)}
                ),
                time_of(max(map(self._seen_ms, found[service]))),
                self._versions.traffic.of(service, map(_key, found[service])),
                self._verdict(service).health,
                all(map(self._is_dismissed, found[service])),
            )
            async for service in self._lane.paced(sorted(found)[:MAX_CALLS])
        ]


def _in_words(callers: list[Caller], count: int) -> str:
    names = [f"the token {c.name}" if c.named_by == TOKEN else c.name for c in callers]
    if not names:
        return f"{count} that your token may not discover" if count else "none seen"
    more = f" and {count - len(names)} more" if count > len(names) else ""
    if more and len(names) < MAX_NAMED_CALLERS:
        more += " that your token may not discover"
    return listed(list(dict.fromkeys(names))) + more


def _key(dependency: Dependency) -> DependencyKey:
    return dependency.key
