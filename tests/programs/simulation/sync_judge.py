"""The judge of syncs: which command may make, change or end which registration.

It compares all registrations before and after each command. It takes holders, fences
and leases from the commands alone, and not from the catalog's records.
"""

from collections.abc import Callable
from dataclasses import dataclass
from math import inf

from registry.model import Registration, Status
from registry.state.catalog.causes.cause_kinds import CauseKind, kind_of
from registry.state.catalog.commands import (
    AnyCommand,
    Deregister,
    EndCopies,
    EndSync,
    Fence,
    Register,
    ReleaseName,
    Renew,
    ReportSync,
    ReserveNames,
    SetStatus,
    SyncReport,
)
from registry.state.catalog.machine import CatalogMachine
from registry.state.catalog.outcomes import Code, Outcome
from registry.state.catalog.records import key_of
from registry.state.catalog.syncs.syncs import GONE_S
from tests.programs.simulation.judge import Judge
from tests.programs.simulation.lease_judge import (
    ROUNDING_S,
    UNABLE_SLACK_S,
    Decision,
    LeaseJudge,
)

NAMES = ("web", "db")


@dataclass(slots=True)
class Holding:
    """The last report of a sync that has not ended."""

    report: SyncReport
    # The newest fence that took effect.
    fence: Fence
    at_s: float
    able_s: float


class SyncJudge(LeaseJudge):
    def __init__(self, judge: Judge, now_s: Callable[[], float]) -> None:
        super().__init__(judge, now_s)
        # The hosts whose checks fail now.
        self.failing: set[str] = set()
        # The syncs that an operator has tried to remove.
        self.removals: set[str] = set()
        self._holdings: dict[str, Holding] = {}
        # The last report of each sync that has renewed its copies of a service.
        self._renewals: dict[tuple[str, str], Holding] = {}
        # The syncs that were silent and have had no list since; when that has ended.
        self._mute: set[str] = set()
        self._heard_s: dict[str, float] = {}
        self._before: dict[str, Registration] = {}
        self._reserved: set[tuple[str, str, str, str]] = set()
        self._waiting: dict[str, Registration] = {}

    def _weigh(
        self,
        machine: CatalogMachine,
        command: AnyCommand,
        outcome: Outcome,
        decision: Decision,
    ) -> None:
        after = {i: lease.registration for i, lease in machine.state.leases.items()}
        before, self._before = self._before, after
        violated, sync = self._judge.violated, _sync_of(command)
        reserved, self._reserved = self._reserved, {*machine.state.reservations.items()}
        if reserved - self._reserved and not isinstance(command, ReleaseName):
            violated(f"LOST NAME: {command} changes {reserved - self._reserved}")
        if sync:
            self._judge.counts[
                f"sync:{type(command).__name__}:{outcome.code.name}"
            ] += 1
            if outcome.code is Code.OK:
                self._took_effect(sync, command, decision)
            elif before != after:
                violated(f"a refused command has changed registrations: {command}")
        if isinstance(command, SetStatus) and outcome.code is Code.OK:
            self._demand_silence(command, after[command.service_id], decision)
        own = {key_of(one) for one in after.values() if one.copy is None}
        for service_id, old in before.items():
            if old == after.get(service_id) or not (sync or old.copy):
                continue
            if sync and (old.copy is None or old.copy.sync != sync):
                violated(f"NOT ITS COPY: {command} changes {old}")
            elif isinstance(command, Register | Renew) and key_of(old) in own:
                self._judge.counts[f"sync:gave way to {type(command).__name__}"] += 1
            elif not _names(command, service_id):
                violated(f"LOST COPY: {command} changes {old}")
            elif isinstance(command, EndCopies):
                self._demand_cause(machine, command, old)
            elif isinstance(command, EndSync) and command.only_unrenewed:
                self._judge.counts["sync:ended without a right"] += 1
                self._demand_lease_over(sync, self._renewals[sync, old.name], decision)
        self._weigh_waiting(machine, command, before, after)
        for one in after.values():
            if one.copy and key_of(one) in own:
                violated(f"a copy stands beside a self-registration: {one}")
            status = machine.catalog.instances.slot_of(one).status
            if one.copy and one.copy.trouble and status is not Status.UNHEALTHY:
                violated(f"{command} overrules the source of {one}")

    def _demand_silence(
        self, command: SetStatus, one: Registration, decision: Decision
    ) -> None:
        if kind_of(command.cause) is not CauseKind.PORT_CLOSED:
            return
        self._judge.counts["sync:ports closed"] += 1
        if one.is_probed or not one.machine:
            self._judge.violated(f"{command} probes the port of {one}")
        held, ended_s = self._holdings.get(one.copy.sync), self._heard_s
        is_silent = held is None or _is_silent(held, decision.at_s)
        is_silent = is_silent or one.copy.sync in self._mute
        # The leader looks once a second, and its command takes time.
        if not is_silent and decision.at_s > ended_s.get(one.copy.sync, -inf) + 3.0:
            self._judge.violated(f"FALSE VERDICT: {command}, although {held}")

    def _weigh_waiting(
        self,
        machine: CatalogMachine,
        command: AnyCommand,
        before: dict[str, Registration],
        after: dict[str, Registration],
    ) -> None:
        """A waiting copy from `--once` ends only by its sync, or by its id."""
        leases, waited = machine.state.copies.waiting, self._waiting
        self._waiting = {i: lease.registration for i, lease in leases.items()}
        copies = {i: one for i, one in before.items() if one.copy} | waited
        for service_id, old in copies.items():
            sync, new = old.copy.sync, self._waiting.get(service_id)
            if sync == _sync_of(command) or not machine.catalog.rules.waiting_copies:
                continue
            if new is None and (shown := after.get(service_id)) and shown.copy:
                new = shown
                if service_id in waited:
                    self._judge.counts["sync:returned"] += 1
            if new is not None and new.copy == old.copy:
                continue
            held = self._holdings.get(sync)
            is_named = isinstance(command, Deregister) and _names(command, service_id)
            may_end = not held or is_named or _may_drop(held.report, old)
            if service_id not in waited:
                may_end = isinstance(command, Deregister)
            if new is not None or not may_end:
                self._judge.violated(f"LOST WAITING COPY: {command} changes {old}")

    def _demand_cause(
        self, machine: CatalogMachine, command: EndCopies, old: Registration
    ) -> None:
        catalog, lines = machine.catalog, machine.state.history.of(old.name)
        is_crash = bool(command.crashed) and catalog.rules.crashes
        ends = [one.cause for one in lines if one.service_id == old.service_id]
        if ends and (ends[-1] == f"crashed: {command.crashed}") != is_crash:
            self._judge.violated(f"WRONG CAUSE: {ends[-1]} after {command}")
        if is_crash:
            state = catalog.state_of(old.name)
            self._judge.counts[f"sync:{state} after a crash"] += 1
            if state not in ("up", "down"):
                self._judge.violated(f"{old.name} is {state} after {command}")

    def _took_effect(self, sync: str, command: AnyCommand, decision: Decision) -> None:
        held = self._holdings.get(sync)
        if isinstance(command, ReportSync):
            report, fence = command.report, (self._last_position, 0)
            was_silent = held and _is_silent(held, self._now_s())
            if was_silent or (sync in self._mute and held):
                self._heard_s[sync] = self._now_s()
                self._mute.add(sync)
            if not report.source_error and not report.is_stopping:
                self._mute.discard(sync)
            if held and held.report.holder == report.holder:
                fence = held.fence
            elif held:
                self._judge.counts["sync:takeovers"] += 1
            held = self._holdings[sync] = Holding(
                report, fence, self._now_s(), self._able_s
            )
            for name in NAMES:
                if not any(name in one.services for one in report.unrenewed):
                    self._renewals[sync, name] = held
        elif isinstance(command, EndSync):
            if command.only_unrenewed:
                return  # It is judged for each copy.
            self._holdings.pop(sync, None)
            if held and not (command.removes_record and sync in self.removals):
                self._demand_lease_over(sync, held, decision)
        elif held and held.fence[0] == command.fence[0] and held.fence <= command.fence:
            held.fence = command.fence
        else:
            self._judge.violated(f"LATE WRITE: {command} takes effect after {held}")

    def _demand_lease_over(self, sync: str, held: Holding, decision: Decision) -> None:
        self._judge.counts["sync:expired"] += 1
        ttl_s = held.report.ttl_seconds or float("inf")
        passed_s, good_s = decision.at_s - held.at_s, decision.able_s - held.able_s
        if passed_s < ttl_s - ROUNDING_S or good_s < ttl_s - UNABLE_SLACK_S:
            self._judge.violated(
                f"FALSE EVICTION: {decision.node_id} ends {sync} {passed_s:.3f} s "
                f"after a report, of which {good_s:.3f} s were good for writes; its "
                f"lease is {ttl_s:g} s"
            )


def _is_silent(held: Holding, at_s: float) -> bool:
    return at_s - held.at_s + held.report.source_age_s > GONE_S - ROUNDING_S


def _sync_of(command: AnyCommand) -> str:
    if isinstance(command, ReportSync | EndCopies | EndSync | ReserveNames):
        return command.name
    return command.copy.sync if isinstance(command, Register) and command.copy else ""


def _may_drop(report: SyncReport, copy: Registration) -> bool:
    """True unless a waiting copy must return, as one from `--once` does."""
    is_lost = any(copy.name in lease.services for lease in report.unrenewed)
    return is_lost or bool(report.ttl_seconds) or not report.is_stopping


def _names(command: AnyCommand, service_id: str) -> bool:
    """True if a command is meant to replace or end this copy."""
    if isinstance(command, Register | Deregister):
        return command.service_id == service_id
    if isinstance(command, EndCopies):
        return service_id in command.service_ids
    return isinstance(command, EndSync)
