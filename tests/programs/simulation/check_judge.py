"""The judge of named checks: it keeps its own account of each report in the log.

After every command that concerns a reporter, the catalog must show what follows from
that account. And no time of a check may end early (I4).
"""

from collections.abc import Callable
from dataclasses import dataclass

from registry.model import CheckState, NamedCheck, ServiceId, Status
from registry.state.catalog.commands import (
    AnyCommand,
    CheckExpiry,
    Deregister,
    ExpireChecks,
    Register,
    ReportCheck,
    SetMaintenance,
)
from registry.state.catalog.machine import CatalogMachine
from registry.state.catalog.outcomes import Code, Outcome
from tests.programs.simulation.judge import Judge
from tests.programs.simulation.lease_judge import (
    ROUNDING_S,
    UNABLE_SLACK_S,
    Decision,
    LeaseJudge,
)

REPORTER = "reporter-"


@dataclass(slots=True)
class Account:
    """One reported check as the log tells of it."""

    check: NamedCheck
    state: CheckState
    # When its present time began, and how much time had been good for writes by then.
    since_s: float
    since_able_s: float


class CheckJudge(LeaseJudge):
    def __init__(self, judge: Judge, now_s: Callable[[], float]) -> None:
        super().__init__(judge, now_s)
        self._accounts: dict[ServiceId, dict[str, Account]] = {}
        self._in_maintenance: set[ServiceId] = set()
        # The checks of each registration whose last report must count as a failure.
        self._said_failing: dict[ServiceId, set[str]] = {}

    def _weigh(
        self,
        machine: CatalogMachine,
        command: AnyCommand,
        outcome: Outcome,
        decision: Decision,
    ) -> None:
        if isinstance(command, ExpireChecks):
            for item, code in zip(command.items, outcome.items, strict=True):
                self._judge.counts[f"expire check:{code.name}"] += 1
                if code is Code.OK:
                    self._ended(item, decision)
                self._demand_shown(machine, item.service_id)
        elif getattr(command, "service_id", "").startswith(REPORTER):
            self._take(command, outcome.code)
            if isinstance(command, ReportCheck) and outcome.code is Code.OK:
                self._note_failure(command, machine)
            self._demand_shown(machine, command.service_id)
        else:
            super()._weigh(machine, command, outcome, decision)

    def _take(self, command: AnyCommand, code: Code) -> None:
        service_id = command.service_id
        accounts = self._accounts.get(service_id)
        is_refused = code not in (Code.OK, Code.UNCHANGED)
        if is_refused != (accounts is None and not isinstance(command, Register)):
            self._judge.violated(f"{command} is answered {code.name}")
        if is_refused:
            return
        match command:
            case Register():
                known = {i: account.state for i, account in (accounts or {}).items()}
                self._accounts[service_id] = {
                    c.id: self._account(c, known.get(c.id, c.initial_state))
                    for c in command.checks
                }
            case ReportCheck(finding=finding):
                former = accounts[finding.check_id]
                if not (finding.state is former.state is CheckState.FAILING):
                    accounts[finding.check_id] = self._account(
                        former.check, finding.state
                    )
            case SetMaintenance(is_on=True):
                self._in_maintenance.add(service_id)
            case SetMaintenance():
                self._in_maintenance.discard(service_id)
            case Deregister():
                self._forget(service_id)

    def _note_failure(self, report: ReportCheck, machine: CatalogMachine) -> None:
        finding = report.finding
        said = self._said_failing.setdefault(report.service_id, set())
        counts = machine.catalog.rules.schema >= 12 or finding.output != "no report yet"
        if finding.state is CheckState.FAILING and counts:
            said.add(finding.check_id)
        else:
            said.discard(finding.check_id)

    def _account(self, check: NamedCheck, state: CheckState) -> Account:
        return Account(check, state, self._now_s(), self._able_s)

    def _forget(self, service_id: ServiceId) -> None:
        del self._accounts[service_id]
        self._said_failing.pop(service_id, None)
        self._in_maintenance.discard(service_id)

    def _ended(self, item: CheckExpiry, decision: Decision) -> None:
        accounts = self._accounts[item.service_id]
        account = accounts[item.check_id]
        check, is_failing = account.check, account.state is CheckState.FAILING
        lasts_s = check.remove_after_seconds if is_failing else check.ttl_seconds
        passed_s = decision.at_s - account.since_s
        good_s = decision.able_s - account.since_able_s
        is_early = passed_s < lasts_s - ROUNDING_S or good_s < lasts_s - UNABLE_SLACK_S
        if is_early or not lasts_s:
            self._judge.violated(
                f"FALSE EVICTION: {decision.node_id} ends {item}, which is "
                f"{account.state} for {passed_s:.3f} s ({good_s:.3f} s of them good "
                f"for writes); it lasts {lasts_s:g} s"
            )
        self._judge.counts["removed by check" if is_failing else "reports expired"] += 1
        if is_failing:
            self._forget(item.service_id)
        else:
            accounts[item.check_id] = self._account(check, CheckState.FAILING)

    def _demand_shown(self, machine: CatalogMachine, service_id: ServiceId) -> None:
        instance = machine.catalog.instance(service_id)
        accounts = self._accounts.get(service_id)
        if instance is None or accounts is None:
            if (instance, accounts) != (None, None):
                self._judge.violated(f"{service_id} is {instance}, not {accounts}")
            return
        if instance.results != machine.catalog.results.of(service_id):
            self._judge.violated(f"{instance} does not show its last reports")
        states = {i: account.state for i, account in accounts.items()}
        allowed = {Status.HEALTHY}
        if service_id in self._in_maintenance:
            allowed = {Status.DRAINING}
        elif self._said_failing.get(service_id):
            allowed = {Status.UNHEALTHY}
        elif CheckState.FAILING in states.values():
            allowed = {Status.STARTING, Status.UNHEALTHY}
        shown = {result.check_id: result.state for result in instance.results}
        if instance.status not in allowed or shown != states:
            self._judge.violated(f"{service_id} is {instance}, but reported {states}")
