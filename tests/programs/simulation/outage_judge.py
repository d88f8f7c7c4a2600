"""The judge of outages and callers.

It follows what readers get after each command, and what the callers really asked and
got. It reads the catalog's records of outages and callers only to compare them.
"""

from collections.abc import Callable
from dataclasses import dataclass

from registry.catalog.commands import (
    AnyCommand,
    Deregister,
    Dismiss,
    Expire,
    NoteCallers,
)
from registry.catalog.machine import CatalogMachine
from registry.catalog.outcomes import Code, Outcome
from registry.catalog.records import POSITION_BITS
from registry.catalog.views import Catalog
from registry.model import Status
from tests.programs.simulation.judge import Judge
from tests.programs.simulation.lease_judge import Decision, LeaseJudge

NAMES = ("web", "db", "job", "mail")
TYPO = "wbe"
# A watch is a miss after 10 s, less some slack.
WATCH_GRACE_S = 9.5


@dataclass(slots=True)
class Gap:
    """A time in which readers get no instance of a service that has had one."""

    index: int
    since_s: float
    has_failed: bool = False
    was_missed: bool = False
    # Only a listed instance or a dismissal may end the outage.
    stays_down: bool = False
    is_dismissed: bool = False


class OutageJudge(LeaseJudge):
    def __init__(self, judge: Judge, now_s: Callable[[], float]) -> None:
        super().__init__(judge, now_s)
        self.gaps: dict[str, Gap] = {}
        # By service and caller: the latest wall time at which a look-up was taken.
        self.taken_ms: dict[tuple[str, str], int] = {}
        # The index at which an operator saw the outage, by the `at_ms` of the Dismiss.
        self.dismissals: dict[int, int] = {}
        self._statuses: dict[str, list[Status]] = {name: [] for name in NAMES}

    def asked(self, catalog: Catalog, name: str, *, is_watch: bool) -> None:
        """A replica answers a caller now, or holds its watch open."""
        gap = self.gaps.get(name)
        if gap is not None and catalog.index >= gap.index:
            is_late = self._now_s() - gap.since_s >= WATCH_GRACE_S
            gap.was_missed |= is_late or not is_watch

    def _weigh(
        self,
        machine: CatalogMachine,
        command: AnyCommand,
        outcome: Outcome,
        decision: Decision,
    ) -> None:
        catalog = machine.catalog
        if isinstance(command, Dismiss):
            self._judge.counts[f"dismiss:{outcome.code.name}"] += 1
            if outcome.code is Code.OK:
                self._dismissed(command)
        for name in NAMES:
            self._follow(catalog, name, command)
        for name in (*NAMES, TYPO):
            self._demand_state(catalog, name, command)
        for (name, _, caller), stored in catalog.callers.entries.items():
            seen_ms = catalog.callers.seen_ms(stored)
            true_ms = self.taken_ms.get((name, caller), 0)
            if not 0 < seen_ms <= true_ms:
                self._judge.violated(
                    f"INVENTED: {seen_ms} instead of {true_ms}: {stored} by {command}"
                )

    def _dismissed(self, command: Dismiss) -> None:
        gap = self.gaps.get(command.name)
        if gap is None or gap.index > self.dismissals[command.at_ms]:
            self._judge.violated(f"{command} hides an outage that no operator saw")
        else:
            gap.is_dismissed = True

    def _follow(self, catalog: Catalog, name: str, command: AnyCommand) -> None:
        view, before = catalog.service(name), self._statuses[name]
        now = self._statuses[name] = [i.status for i in view.every()] if view else []
        if view and view.listed:
            self.gaps.pop(name, None)
        elif now != before:
            index = self._last_position >> POSITION_BITS
            gap = self.gaps.setdefault(name, Gap(index, self._now_s()))
            is_crash = isinstance(command, Deregister) and bool(command.crashed)
            is_lost = is_crash or isinstance(command, Expire)
            gap.has_failed |= is_lost or Status.UNHEALTHY in now
            if is_lost and not now and catalog.rules.outages:
                self._judge.counts["outage:last instance lost"] += 1
                gap.stays_down = True

    def _demand_state(self, catalog: Catalog, name: str, command: AnyCommand) -> None:
        gap, state = self.gaps.get(name), catalog.state_of(name)
        if gap is None:
            allowed = {"up" if self._statuses.get(name) else "unknown"}
        elif gap.is_dismissed:
            allowed = {"dismissed"}
        elif gap.stays_down:
            allowed = {"down"}
        elif catalog.rules.outages and (gap.has_failed or gap.was_missed):
            allowed = {"idle", "down"}
            if state == "down" and isinstance(command, NoteCallers):
                gap.stays_down = not gap.has_failed
                self._judge.counts["outage:missed"] += gap.stays_down
        else:
            allowed = {"idle"}
        if state not in allowed:
            what = "FALSE OUTAGE" if state == "down" else "WRONG STATE"
            self._judge.violated(f"{what}: {name} is {state} after {command}; {gap}")
