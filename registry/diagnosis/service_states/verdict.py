"""Defines the state of a service. All code that shows a state gets it from here.

    down       callers get no instance, nearly all calls fail, or it keeps crashing
    degraded   it has a problem, but is not down
    healthy    it lists an instance, and has no problem
    idle       it lists no instance, and that is no problem

A service that is failed over is degraded instead of down, as long as the failover
really serves its callers. A service of another datacenter never has a problem here.

Old losses of instances and old relapses (repeated outages) expire only when the leader
writes their expiry to the log. The local clock is used only to judge failovers and
reported calls. So replicas with the same catalog and the same reports agree.
"""

from collections import Counter
from collections.abc import Iterator

from msgspec import Struct
from msgspec.structs import replace

from registry.diagnosis.service_states.standby import (
    has_standby,
    is_called,
    is_current,
    outdated_since_ms,
)
from registry.discovery.reach import Gap, is_replaced, reach_of
from registry.model import Instance, LockEnd, ServiceName, Status
from registry.routing.canaries.versions import Versions
from registry.routing.traffic.failing_calls import FailingCalls
from registry.routing.traffic.latencies import BUCKET_FACTOR
from registry.routing.traffic.meter import Calls
from registry.state.catalog.causes.cause_kinds import CauseKind, kind_of
from registry.state.catalog.causes.cause_texts import LEAD_ENDED
from registry.state.catalog.failovers.failovers import Failover
from registry.state.catalog.outages.caller_handlers import outage_of
from registry.state.catalog.outages.declarations import Expectation
from registry.state.catalog.outages.outage_kinds import Reason, ServiceState
from registry.state.catalog.outages.outages import Outage, fails
from registry.state.catalog.outages.setbacks import CRASHES, began_ms
from registry.state.catalog.policies.policy import Route
from registry.state.catalog.records import StoredService, is_forced_open
from registry.state.catalog.views import Catalog
from registry.support.names.addresses import host_port
from registry.support.names.remote_names import is_remote
from registry.wire.states import HealthState, ProblemCode, Slowness

# A service's calls count as failing if, in the last minute, at least FAILING_SHARE of
# them and at least MIN_ERRORS of them failed.
FAILING_SHARE, MIN_ERRORS = 0.05, 3
# A service's calls count as hanging if, in the last minute, at least HANGING_SHARE of
# them and at least MIN_HUNG of them hung. These thresholds are higher than those for
# errors, because some callers send a call to several instances and use the first
# response ("hedging"). The abandoned calls can then look hung.
HANGING_SHARE, MIN_HUNG = 0.25, 10


class Problem(Struct, frozen=True, gc=False):
    """One problem of a service.

    If an instance caused the problem, ``address`` is its address, and ``cause`` says
    what happened to it.
    """

    code: ProblemCode
    # When the problem began; 0 if that is not known.
    since_ms: int = 0
    cause: str = ""
    address: str = ""
    # The number of affected instances, or of crashes.
    count: int = 0
    # For UNROUTED: the route that has no instance.
    route: Route | None = None
    # For WORSE_VERSION: the version, and a description of its traffic metrics.
    version: str = ""
    reason: str = ""


class Tally(Struct, frozen=True, gc=False):
    """Counts a service's addresses by status. Each address counts once.

    ``lost`` counts addresses that are no longer registered. A dead instance does not
    count if another instance has replaced it.
    """

    listed: int = 0
    unhealthy: int = 0
    cut_off: int = 0
    starting: int = 0
    # This count includes the addresses that are in maintenance, are terminating, or
    # were ejected by an operator.
    drained: int = 0
    lost: int = 0


class ServiceVerdict(Struct, frozen=True, gc=False):
    """The state of one service. If it is down, the first problem says why."""

    name: ServiceName
    health: HealthState
    problems: tuple[Problem, ...]
    tally: Tally
    expectation: Expectation | None
    # The catalog's outage record, if the service lists no instance.
    outage: Outage | None
    calls: Calls
    # During a failover, the service lists the instances of the datacenter
    # ``failed_over_to``. ``stand_ins`` is the number of their addresses.
    failed_over_to: str = ""
    stand_ins: int = 0
    # True if the link to the datacenter ``failed_over_to`` is outdated.
    is_outdated: bool = False
    # How many of the listed instances run a rolled-back or retired version.
    retired: int = 0
    # Set only for a healthy or degraded service. Slowness does not count as a problem.
    slow: Slowness | None = None

    @property
    def state(self) -> ServiceState:
        """The value of the API field ``state``, which is never "degraded"."""
        if self.health in (HealthState.HEALTHY, HealthState.DEGRADED):
            is_up = self.tally.listed or self.stand_ins
            return ServiceState.UP if is_up else ServiceState.IDLE
        return ServiceState(self.health.value)

    @property
    def lacks_leader(self) -> bool:
        """True if one of the service's problems is that it has no leader."""
        return any(one.code is ProblemCode.NO_LEADER for one in self.problems)

    @property
    def runs_elsewhere(self) -> bool:
        """True if the service is degraded because it is failed over."""
        is_degraded = self.health is HealthState.DEGRADED
        return is_degraded and self.problems[0].code is ProblemCode.FAILED_OVER

    @property
    def reason(self) -> Reason:
        """The value of the API field ``reason``, for a service that is down."""
        if self.problems and self.problems[0].code is ProblemCode.CALLS_FAIL:
            return Reason.FAILING
        if self.outage is not None:
            return self.outage.reason
        is_unrouted = self.problems[0].code is ProblemCode.UNROUTED
        return Reason.MISSED if is_unrouted else Reason.ENDED


_CODES = {
    Reason.ENDED: ProblemCode.LOST,
    Reason.FAILING: ProblemCode.UNHEALTHY,
    Reason.MISSED: ProblemCode.MISSED,
}
# Texts that say why a service has lost its leader, for the problem NO_LEADER. "This
# instance" means the former leader, whose address is stored in the problem. "It" means
# the leader's lock.
_LAST_LEADER = {
    LockEnd.RELEASED: "this instance released it",
    LockEnd.NOT_RENEWED: "this instance did not renew it in time",
    LockEnd.NOT_LISTED: "this instance failed, left, or was drained or cut off",
    LockEnd.BROKEN: "an administrator broke the lock",
    LockEnd.RESTORED: "the cluster was restored",
}


def verdict_of(
    catalog: Catalog, versions: Versions, name: str, now_ms: int
) -> ServiceVerdict:
    """Evaluate one service.

    Its instances are examined one by one only if some of them are not listed.
    """
    worse = [
        Problem(ProblemCode.WORSE_VERSION, version=version, reason=reason)
        for version, reason in versions.comparisons.worse(name)
    ]
    calls, failing = versions.traffic.failed(name), versions.traffic.failing
    found = _Judge(catalog, ServiceName(name), calls, worse, now_ms).verdict(failing)
    slow = versions.slowdowns.of(name) if found.state is ServiceState.UP else None
    may_wait_ms = catalog.policies.in_force(name).may_wait_ms * BUCKET_FACTOR
    return replace(found, slow=slow) if slow and slow.p95_ms > may_wait_ms else found


def is_plain(catalog: Catalog, service: StoredService) -> bool:
    """True if all of a service's instances are listed, and there are enough of them.

    Such a service can still have a problem with recent crashes or losses, with its
    routes, or with its calls.
    """
    if service.healthy < len(service.shown) or service.cut_off:
        return False
    if (election := catalog.elections.get(service.name)) and election.end is not None:
        return False
    expectation = catalog.expectation(service.name)
    return expectation is None or service.healthy >= expectation.instances


class _Judge:
    """Computes the state of one service at one moment."""

    def __init__(
        self, catalog: Catalog, name: ServiceName, calls: Calls, worse: list[Problem],
        now_ms: int,
    ) -> None:  # fmt: skip
        self._now_ms = now_ms
        self._catalog = catalog
        self._name = name
        self._calls = calls
        self._worse = worse
        self._service = catalog.instances.service(name)
        self._outage = outage_of(catalog, name)
        self._expectation = catalog.expectation(name)
        self._may_be_empty = catalog.may_be_empty(name)
        self._losses = catalog.setbacks.losses.get(name)
        self._unhealthy: list[Instance] = []
        self._cut_off: list[Instance] = []
        self._tally = self._count()
        self._reach = reach_of(catalog, name)
        # The number of instances that count towards the expected number.
        self._counted = self._tally.listed - self._reach.retired

    def verdict(self, failing: FailingCalls) -> ServiceVerdict:
        outdated_ms = None
        if (failover := self._catalog.failovers.get(self._name)) is not None:
            there = failover.datacenter
            outdated_ms = outdated_since_ms(self._catalog, there, self._now_ms)
            health, problems = self._failed_over(failover, outdated_ms)
        else:
            health, problems = self._health()
            # If a service is down and also has no leader, keep the missing leader among
            # its problems, so that the alert about the leader stays active.
            if health is HealthState.DOWN:
                problems += tuple(self._of_election())
        # Check whether the service's calls fail. If the policy sends them to a failover
        # service, callers report them under that service's name. So look at the calls
        # to the failover service then, and ignore the trial calls that this service
        # still gets.
        failing_ms = failing.since_ms(self._reach.taken_by, self._now_ms)
        if failing_ms and not self._ignores_failing_calls(health):
            code, health = ProblemCode.CALLS_FAIL, HealthState.DOWN
            others = (one for one in problems if one.code is not code)
            problems = (Problem(code, failing_ms), *others)
        return ServiceVerdict(
            name=self._name,
            health=health,
            problems=problems,
            tally=self._tally,
            expectation=self._expectation,
            outage=self._outage,
            calls=self._calls,
            failed_over_to=failover.datacenter if failover else "",
            stand_ins=len(failover.addresses) if failover else 0,
            is_outdated=outdated_ms is not None,
            retired=self._reach.retired,
        )

    def _ignores_failing_calls(self, health: HealthState) -> bool:
        # Suppose that this service's policy fails over to a service B, and that this
        # service has no callers. Then the calls that fail at B come from B's own
        # callers. Ignore them if B is in this datacenter, because B raises its own
        # alert for them. If B is in another datacenter, it never raises an alert here,
        # so do not ignore them.
        taker = self._reach.taken_by
        if taker != self._name and not is_remote(taker) and not self._is_called():
            return True
        # A service that expects 0 instances does not count as down when its instances
        # crash. For consistency, failing calls do not make such a service count as
        # down, either.
        is_excused = self._may_be_empty and bool(self._tally.listed or self._cut_off)
        is_settled = health in (HealthState.DOWN, HealthState.DISMISSED)
        return is_excused or is_settled or is_remote(self._name)

    def _failed_over(
        self, failover: Failover, outdated_ms: int | None
    ) -> tuple[HealthState, tuple[Problem, ...]]:
        """Return the state and problems of a service that is failed over.

        A single FAILED_OVER problem covers everything that is wrong with its own
        instances.
        """
        catalog, name, outage = self._catalog, self._name, self._outage
        if outage is not None and outage.state is ServiceState.DISMISSED:
            return HealthState.DISMISSED, ()
        gaps = self._reach.gaps
        # Find the routes that make the service count as down because they have no
        # instance. Only two kinds of route can do that. One is the default route. The
        # other is a route to the service's leader, because calls to a leader cannot
        # fail over.
        vital = (gap for gap in gaps if gap.is_for_leader or not gap.route.match)
        failing = filter(self._fails, vital)
        unrouted = [self._unrouted(gap, failover.since_ms) for gap in failing][-1:]
        is_needed = outage or self._expectation or name in catalog.callers.of_service
        looks = catalog.setbacks.looks.get(name)
        if not self._cut_off and (self._may_be_empty or not is_needed):
            if self._all_fail() and self._is_called():
                return HealthState.DOWN, (*unrouted,)
            problems = tuple(self._of_calls())
            if looks and looks.is_miss:
                problems += (Problem(ProblemCode.MISSED, looks.since_ms),)
            if problems:
                return HealthState.DEGRADED, problems
            return HealthState.IDLE if self._all_fail() else HealthState.HEALTHY, ()
        why = _of_breakers(self._cut_off) if self._cut_off else outage
        cause, address = (why.cause, why.address) if why else ("", "")
        own = Problem(ProblemCode.FAILED_OVER, failover.since_ms, cause, address)
        has_failed = self._cut_off or (outage and outage.state is ServiceState.DOWN)
        leader = tuple(self._of_election(also_suspended=True)) if has_failed else ()
        if outdated_ms is not None and why and (has_failed or self._is_called()):
            since_ms = max(own.since_ms, outdated_ms)
            return HealthState.DOWN, (replace(own, since_ms=since_ms), *leader)
        if unrouted and (has_failed or self._is_called()):
            return HealthState.DOWN, (*unrouted, own, *leader)
        if looks and looks.is_miss:
            missed = Problem(ProblemCode.MISSED, looks.since_ms, cause, address)
            return HealthState.DOWN, (missed, own, *leader)
        # Do not show a default route without instances as a problem (it is the last of
        # ``gaps``). At this point, such a route means that the service has no callers:
        # with callers, this method would have returned DOWN above.
        shown = gaps[:-1] if self._all_fail() else gaps
        others = (*leader, *map(self._unrouted, shown[:1]), *self._of_calls())
        return HealthState.DEGRADED, (own, *others)

    def _is_called(self) -> bool:
        return is_called(self._catalog, self._name, self._now_ms)

    def _health(self) -> tuple[HealthState, tuple[Problem, ...]]:
        outage = self._outage
        if is_remote(self._name):
            is_known = outage is not None
            empty = HealthState.IDLE if is_known else HealthState.UNKNOWN
            return HealthState.HEALTHY if self._tally.listed else empty, ()
        if outage is not None and outage.state is ServiceState.DISMISSED:
            return HealthState.DISMISSED, ()
        # A service that is allowed to be empty may still have a stored outage, because
        # the catalog clears an outage only at the service's next transition. Ignore
        # such an outage.
        if outage and outage.state is ServiceState.DOWN and not self._may_be_empty:
            return HealthState.DOWN, (self._crashing(outage) or problem_of(outage),)
        gaps = self._reach.gaps
        crashing = self._crashing(None) if self._tally.listed else None
        # A service that keeps crashing is down, unless another datacenter can take
        # over. The exception is needed because such a service fails over after each
        # crash, and then counts as only degraded. It must not get a worse state while
        # it runs between two crashes.
        if crashing and not has_standby(self._catalog, self._name, self._now_ms):
            return HealthState.DOWN, (crashing,)
        if self._all_fail() and (self._tally.listed or self._misses_failover()):
            return HealthState.DOWN, (self._unrouted(gaps[-1]),)
        # A service that is switched off or drained needs no leader.
        problems = tuple(self._of_election()) if self._tally.listed else ()
        problems += tuple(self._of_instances(crashing))
        problems += tuple(map(self._unrouted, gaps[:1])) if self._tally.listed else ()
        worse = self._worse if self._tally.listed else ()
        if problems := (*worse, *problems, *self._of_number(), *self._of_calls()):
            return HealthState.DEGRADED, problems
        if self._tally.listed:
            return HealthState.HEALTHY, ()
        is_known = outage is not None or self._expectation is not None
        return HealthState.IDLE if is_known else HealthState.UNKNOWN, ()

    def _count(self) -> Tally:
        service, lost = self._service, self._losses.count if self._losses else 0
        if service is None:
            return Tally(lost=lost)
        if service.healthy == len(service.shown) and not service.cut_off:
            return Tally(service.healthy, lost=lost)
        starting = drained = replaced = 0
        for one in service.shown.values():
            if one.status is Status.HEALTHY and one.breaker is None:
                continue
            if one.status is Status.DRAINING or is_forced_open(one):
                drained += 1
            elif one.status is Status.HEALTHY:
                self._cut_off += [one] if one.is_ejected else []
            elif self._catalog.is_replaced(one):
                replaced += 1
            elif fails(one.status, one.cause):
                self._unhealthy.append(one)
            elif kind_of(one.cause) is CauseKind.ENDING_AT_SOURCE:
                drained += 1
            else:
                starting += 1
        # In panic mode, ejected instances stay listed, as there are no others.
        unhealthy, cut_off = len(self._unhealthy), len(self._cut_off)
        cut_off *= not self._catalog.is_panic(self._name)
        listed = (
            len(service.shown) - unhealthy - cut_off - starting - drained - replaced
        )
        return Tally(listed, unhealthy, cut_off, starting, drained, lost)

    def _crashing(self, present: Outage | None) -> Problem | None:
        """Return a CRASHING problem if outages or crashes keep recurring.

        ``present`` is the service's current outage, if any. It counts as one more
        crash, unless its reason is MISSED. That reason means that callers found no
        instance, and not that an instance has failed.
        """
        if self._may_be_empty:
            return None
        if (relapses := self._catalog.setbacks.relapses.get(self._name)) is not None:
            count, last = relapses.count, relapses.last
            if present is not None and present.reason is not Reason.MISSED:
                count, last = count + 1, present
            if count >= CRASHES:
                code = ProblemCode.CRASHING
                return Problem(code, relapses.since_ms, last.cause, last.address, count)
        crashes = self._crashes()
        return None if not crashes or self._lists_since(crashes.since_ms) else crashes

    def _crashes(self) -> Problem | None:
        found = self._catalog.setbacks.crashes.get(self._name)
        if found is None or found.count < CRASHES:
            return None
        code = ProblemCode.CRASHING
        return Problem(code, found.since_ms, found.cause, found.address, found.count)

    def _lists_since(self, at_ms: int) -> bool:
        """True if some healthy instance was already registered at ``at_ms``."""
        instances = self._service.shown.values() if self._service else ()
        return any(
            i.status is Status.HEALTHY and began_ms(i) <= at_ms for i in instances
        )

    def _failing_address(self) -> Problem | None:
        for one in reversed(self._catalog.setbacks.flaps.of(self._name)):
            if one.count >= CRASHES:
                code = ProblemCode.CRASHING
                return Problem(code, 0, one.cause, one.address, one.count)
        # The catalog does not count the crashes at each address if its schema is older
        # than 13, or if the table ``flaps`` is full. In these cases, use the service's
        # last few failures instead.
        if (failures := self._catalog.setbacks.failures.get(self._name)) is None:
            return None
        ((address, count),) = Counter(failures.addresses).most_common(1)
        cause = failures.cause if address == failures.addresses[-1] else ""
        problem = Problem(ProblemCode.CRASHING, 0, cause, address, count)
        return problem if count >= CRASHES else None

    def _of_instances(self, crashing: Problem | None) -> Iterator[Problem]:
        crashes = self._crashes() if self._tally.listed else None
        if crashing := crashing or crashes or self._failing_address():
            yield crashing
        service, losses = self._service, self._losses
        if service is None:
            return
        if self._has_enough():
            if self._catalog.is_panic(self._name):
                yield _of_breakers(self._cut_off)
            return
        if losses is not None and losses.count:
            code, since_ms = ProblemCode.LOST, losses.at_ms
            yield Problem(code, since_ms, losses.cause, losses.address, losses.count)
        if self._unhealthy:
            first = min(self._unhealthy, key=lambda one: one.since_ms)
            code, count = ProblemCode.UNHEALTHY, len(self._unhealthy)
            yield Problem(code, first.since_ms, first.cause, _address(first), count)
        if self._cut_off:
            yield _of_breakers(self._cut_off)

    def _has_enough(self) -> bool:
        """True if at least the expected number of instances is listed.

        If so, failed instances do not count as a problem.

        The result is False if the service has callers, but lists no instance. That
        matters for a service that expects 0 instances: if all its instances fail while
        it has callers, it has a problem.
        """
        if self._expectation is None:
            return False
        if not self._tally.listed and self._name in self._catalog.callers.of_service:
            return False
        return self._counted >= self._expectation.instances

    def _of_election(self, *, also_suspended: bool = False) -> Iterator[Problem]:
        election = self._catalog.elections.get(self._name)
        if election is None and also_suspended:
            election = self._catalog.outages.elections.get(self._name)
        if election is not None and election.end is not None:
            cause = LEAD_ENDED + _LAST_LEADER[election.end]
            yield Problem(
                ProblemCode.NO_LEADER, election.since_ms, cause, election.address
            )

    def _of_number(self) -> Iterator[Problem]:
        if self._expectation and self._counted < self._expectation.instances:
            yield Problem(ProblemCode.TOO_FEW)

    def _of_calls(self) -> Iterator[Problem]:
        if self._cut_off and is_replaced(self._catalog, self._name):
            return
        calls = self._calls
        many_hang = calls.stuck or calls.hung >= max(
            MIN_HUNG, HANGING_SHARE * calls.total
        )
        if many_hang or calls.errors >= max(MIN_ERRORS, FAILING_SHARE * calls.total):
            yield Problem(ProblemCode.CALLS_FAIL)

    def _fails(self, gap: Gap) -> bool:
        other = gap.taken_by
        return not (other and is_current(self._catalog, other, self._now_ms))

    def _all_fail(self) -> bool:
        """True if the calls of the policy's default route reach no instance."""
        return any(self._fails(gap) for gap in self._reach.gaps if not gap.route.match)

    def _misses_failover(self) -> bool:
        """True if a service's callers depend on its policy's failover, and get nothing.

        This is about a service that lists no instance, and whose policy names failover
        services. It is True if none of those services takes the calls.

        Usually the catalog records the lookups that found no instance. It does not do
        so for such a service, so this test is needed. An outdated link is not reported
        here, as the link has its own alert.
        """
        others = self._catalog.policies.in_force(self._name).failover
        if not others or self._reach.taken_by or not self._is_called():
            return False
        if self._may_be_empty:
            return any(self._catalog.counts(one)[1] for one in others)
        return self._outage is None

    def _unrouted(self, gap: Gap, earliest_ms: int = 0) -> Problem:
        """Return the UNROUTED problem for a route that has no instance.

        The problem begins at the latest of these times: the last policy change, the
        last time an instance stopped being healthy, and, for a route to the leader, the
        loss of the leader.
        """
        election = self._catalog.elections.get(self._name)
        if gap.is_for_leader and election is not None:
            earliest_ms = max(earliest_ms, election.since_ms)
        record = self._catalog.policies.get(self._name)
        lines = self._catalog.history.of(self._name)
        times = [line.at_ms for line in lines if line.before == Status.HEALTHY]
        since_ms = max([earliest_ms, record.at_ms if record else 0, *times[-1:]])
        return Problem(ProblemCode.UNROUTED, since_ms, route=gap.route)


def problem_of(outage: Outage) -> Problem:
    """Convert a stored outage to a problem."""
    return Problem(_CODES[outage.reason], outage.since_ms, outage.cause, outage.address)


def _of_breakers(cut_off: list[Instance]) -> Problem:
    breaker, address = cut_off[0].breaker, _address(cut_off[0])
    assert breaker is not None
    return Problem(
        ProblemCode.CUT_OFF, breaker.since_ms, breaker.cause, address, len(cut_off)
    )


def _address(instance: Instance) -> str:
    return host_port(instance.registration.host, instance.registration.port)
