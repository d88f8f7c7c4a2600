"""Builds the responses about service states, limited to what the client may see."""

import re
from typing import Literal

from registry.diagnosis.service_states import wording
from registry.diagnosis.service_states.dependencies import Dependencies
from registry.diagnosis.service_states.likely_causes import LikelyCauses
from registry.diagnosis.service_states.survey import since_ms, survey_of, together
from registry.diagnosis.service_states.verdict import (
    Problem,
    ServiceVerdict,
    verdict_of,
)
from registry.discovery.hidden_names import Sees, cause_for
from registry.replication.context import ReplicaContext
from registry.routing.canaries.versions import Versions
from registry.state.catalog.causes.cause_kinds import kind_of
from registry.state.catalog.limits import MAX_EXPECTED
from registry.state.catalog.outages.declarations import (
    EXPECT,
    Expectation,
    wrong_expectation,
)
from registry.support.names.remote_names import datacenter_of
from registry.support.wording.phrases import sent_to_failover
from registry.wire.states import (
    HealthCounts,
    HealthList,
    HealthState,
    LastChange,
    ProblemCode,
    ServiceHealth,
    ServiceProblem,
)
from registry.wire.times import Time, time_of

_LINK = re.compile(r"https?://[^\s/]\S*", re.IGNORECASE)


class States:
    """Builds the response to one request about the states of services."""

    def __init__(self, context: ReplicaContext, versions: Versions, sees: Sees) -> None:
        self._context = context
        self._catalog = context.catalog
        self._versions = versions
        self._sees = sees
        self._dependencies = Dependencies(context, versions, sees)
        self._causes = LikelyCauses(context.catalog, versions, context.clock.wall_ms())

    async def unwell(self, limit: int) -> HealthList:
        """Return up to ``limit`` services that are not healthy, and the totals."""
        found = await survey_of(self._context, self._versions, self._sees)
        paced = self._context.pacer.lane("states").paced
        services = [self._described(one) async for one in paced(found.unwell[:limit])]
        slow = [self._described(one) async for one in paced(found.slow[:limit])]
        names = HealthCounts.__struct_fields__
        counts = {name: found.counts[HealthState(name)] for name in names}
        left_out = len(found.unwell) - len(services)
        group = together(found.down)
        return HealthList(services, left_out, counts, group, slow, len(found.slow))

    def of(self, name: str) -> ServiceHealth:
        """Return the state of one service."""
        now_ms = self._context.clock.wall_ms()
        return self._described(verdict_of(self._catalog, self._versions, name, now_ms))

    def _described(self, verdict: ServiceVerdict) -> ServiceHealth:
        catalog, name = self._catalog, verdict.name
        tally, expectation = verdict.tally, verdict.expectation
        losses, contact = catalog.setbacks.losses.get(name), catalog.contact(name)
        lost_ago_ms = self._context.clock.wall_ms() - losses.at_ms if losses else 0
        callers, caller_count = self._dependencies.affected(verdict)
        return ServiceHealth(
            service_name=name,
            health=verdict.health,
            summary=wording.summary_of(verdict, lost_ago_ms),
            since=_time(since_ms(verdict)),
            problems=[self._problem(one, verdict) for one in verdict.problems],
            last_change=self._last_change(verdict),
            listed=tally.listed,
            unhealthy=tally.unhealthy,
            cut_off=tally.cut_off,
            starting=tally.starting,
            drained=tally.drained,
            lost=tally.lost,
            expected=None if expectation is None else expectation.instances,
            expected_by=None if expectation is None else _by(expectation),
            traffic=self._versions.traffic.of(name),
            callers=callers,
            caller_count=caller_count,
            owner=contact.owner,
            runbook=contact.runbook,
            runbook_url=link_in(contact.runbook),
            can_dismiss=can_dismiss(verdict),
            notes=self._notes(name),
            failed_over_to=verdict.failed_over_to or None,
            retired=verdict.retired,
            likely_cause=self._causes.of(verdict, self._sees),
            slow=verdict.slow,
            overdue_ms=self._versions.traffic.overdue_ms(name),
            overdue_calls=self._versions.traffic.overdue_calls(name),
        )

    def _problem(self, problem: Problem, verdict: ServiceVerdict) -> ServiceProblem:
        return ServiceProblem(
            problem.code,
            wording.text_of(problem, verdict, self._catalog),
            _time(problem.since_ms),
            cause_for(problem.cause, self._sees),
            kind_of(problem.cause),
            problem.address,
            wording.advice_of(problem, verdict),
            wording.detail_of(problem, verdict, self._catalog),
        )

    def _last_change(self, verdict: ServiceVerdict) -> LastChange | None:
        outage = verdict.outage
        is_reported = verdict.health is HealthState.DOWN or verdict.runs_elsewhere
        if outage is None or not outage.cause or is_reported:
            return None
        at = time_of(outage.since_ms)
        cause = cause_for(outage.cause, self._sees)
        return LastChange(at, cause, kind_of(outage.cause), outage.address)

    def _notes(self, name: str) -> list[str]:
        if there := datacenter_of(name):
            return [f"the datacenter {there} judges it; here it is never down"]
        other = self._dependencies.policy_failover(name)
        notes = [sent_to_failover(other)] if other else []
        service = self._catalog.instances.service(name)
        if service is None or (value := wrong_expectation(service)) is None:
            return notes
        rule = f"it must be a whole number from 0 to {MAX_EXPECTED}"
        return [*notes, f"the metadata {EXPECT}={value[:40]!r} is ignored: {rule}"]


def can_dismiss(verdict: ServiceVerdict) -> bool:
    """True if the service has a problem that `registry dismiss` would clear.

    An operator runs that command to say that a service or instance is gone on purpose.
    """
    if not (verdict.tally.listed or verdict.tally.cut_off):
        return bool(verdict.problems)
    return verdict.lacks_leader or _has_setbacks(verdict)


def ends_elections(verdict: ServiceVerdict) -> bool:
    """True if `registry dismiss` should clear the problem "no leader".

    It should if the service has a listed or ejected instance, and no other problem that
    the command could clear.

    When a service's leader dies, the service has two problems: a lost instance and a
    missing leader. The command then clears the lost instance, but must keep the missing
    leader. That way the operator is still paged if no other instance becomes the
    leader.
    """
    is_listed = bool(verdict.tally.listed or verdict.tally.cut_off)
    return is_listed and verdict.lacks_leader and not _has_setbacks(verdict)


def _has_setbacks(verdict: ServiceVerdict) -> bool:
    setbacks = (ProblemCode.LOST, ProblemCode.CRASHING)
    return any(problem.code in setbacks for problem in verdict.problems)


def link_in(runbook: str) -> str | None:
    """Return the runbook text if it is a URL that is safe to open, else None."""
    text = runbook.strip()
    return text if _LINK.fullmatch(text) and text.isprintable() else None


def _by(expectation: Expectation) -> Literal["operator", "metadata"]:
    return "operator" if expectation.is_by_operator else "metadata"


def _time(at_ms: int) -> Time | None:
    return time_of(at_ms) if at_ms else None
