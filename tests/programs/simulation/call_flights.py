"""The judge of picks: where they fell, and how many trial calls are under way.

A trial call is in flight from its pick until it was reported, anywhere, or its
lease is over; in virtual time, whatever the replica that picked believes. Those of one
time of being cut off count together, however often permits were dealt in it.
"""

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass

from registry.model import Status
from registry.routing.outcomes.reports import Report
from registry.state.catalog.commands import Heard, Key
from registry.state.catalog.instances.merging import canonical
from registry.state.catalog.views import Catalog
from tests.programs.simulation.judge import Judge

# So late a deal may be applied by the replica that hands it out: the next one waits for
# that.
LATE_S = 1.0
ROUNDING_S = 0.002


@dataclass(frozen=True, slots=True)
class Pick:
    """One pick as its replica made it."""

    node_id: str
    # Empty: without a lease.
    pick: str
    key: Key
    epoch: int
    is_trial: bool
    is_panic: bool
    lease_s: float


class Flights:
    """All picks of a run, by the canonical keys of the instances."""

    def __init__(self, judge: Judge, now_s: Callable[[], float]) -> None:
        self._judge = judge
        self._now_s = now_s
        # In flight, by pick: when it began, when its lease ends.
        self._trials: dict[Key, dict[str, tuple[float, float, Pick]]] = {}
        # By epoch.
        self._deals: dict[int, int] = {}
        # When a round began and how long it lasts, by epoch.
        self._rounds: dict[int, tuple[float, float]] = {}
        # The replicas and epochs with a trial call that has passed.
        self._passed: set[tuple[str, int]] = set()
        # Failures that were reported and not told of yet, by the epoch of the pick.
        self._failed: Counter[tuple[Key, int]] = Counter()
        self._reported: set[str] = set()
        # The first deal since it was last in, or moved by hand.
        self._first: dict[Key, int] = {}

    def restart(self, key: Key) -> None:
        """What is in flight belongs to a time of being cut off that is over."""
        key = canonical(key)
        self._trials.pop(key, None)
        self._first.pop(key, None)

    def dealt(self, key: Key, epoch: int, permits: int, timeout_ms: int) -> None:
        """So many trial calls were dealt to all replicas."""
        self._deals[epoch] = permits
        self._rounds[epoch] = self._now_s(), timeout_ms / 1_000
        self._first.setdefault(canonical(key), epoch)

    def reported(self, pick: Pick, report: Report, epoch: int) -> None:
        """A replica takes a report; ``epoch`` is what it knows of that breaker."""
        key = canonical(pick.key)
        self._trials.get(key, {}).pop(pick.pick, None)
        if pick.pick in self._reported:
            return
        if pick.pick:
            self._reported.add(pick.pick)
            epoch = pick.epoch
        if pick.is_trial and report.outcome == "success":
            self._passed.add((pick.node_id, pick.epoch))
        failed = report.error + report.timeout + report.connect_error
        if report.outcome not in ("", "success"):
            failed += 1
        self._failed[key, epoch] += failed

    def heard(self, told: Heard) -> None:
        """The log tells of calls: of no more failures than were reported."""
        place = (canonical(told.key), told.epoch)
        self._failed[place] -= told.counts.errors + told.counts.connect_errors
        if self._failed[place] < 0:
            self._judge.violated(
                f"HEARD TWICE: more failures of {told.key[1]} in epoch {told.epoch} "
                f"than were reported: {told}"
            )

    def picked(self, pick: Pick, catalog: Catalog) -> None:
        """A replica picked, by what its catalog shows at this moment."""
        self._demand_allowed(pick, catalog)
        if pick.is_trial:
            self._judge.counts["trial calls"] += 1
            self._judge.say(f"{pick.node_id} tries {pick.key[1]} ({pick.pick})")
            self._demand_permitted(pick)

    def _demand_allowed(self, pick: Pick, catalog: Catalog) -> None:
        instance = catalog.shown(pick.key)
        if instance is None or instance.status is not Status.HEALTHY:
            shown = "absent" if instance is None else instance.status.value
            self._judge.violated(
                f"WRONG PICK: {pick.node_id} picks {pick.key[1]}, which is {shown}"
            )
        elif instance.is_ejected and not (pick.is_trial or pick.is_panic):
            assert instance.breaker is not None
            self._judge.violated(
                f"WRONG PICK: {pick.node_id} picks {pick.key[1]}, whose breaker is "
                f"{instance.breaker.state.value}, without a permit or a panic"
            )

    def _demand_permitted(self, pick: Pick) -> None:
        now_s, key = self._now_s(), canonical(pick.key)
        first = self._first.get(key)
        if first is None or pick.epoch < first:
            # By a deal that operators have overruled, which this one does not know yet.
            self._judge.counts["trial calls of the past"] += 1
            return
        dealt_s, round_s = self._rounds[pick.epoch]
        usable = 0.75 if (pick.node_id, pick.epoch) in self._passed else 0.5
        age_s = now_s - dealt_s - LATE_S
        late_s = max(age_s - usable * round_s, age_s + pick.lease_s - round_s)
        if late_s > ROUNDING_S:
            self._judge.violated(
                f"LATE TRIAL: {pick.node_id} tries {key[1]} {late_s:.3f} s after the "
                f"time for epoch {pick.epoch} was over"
            )
        trials = self._trials.setdefault(key, {})
        for name, (_, ends_s, _) in list(trials.items()):
            if ends_s <= now_s:
                del trials[name]
        trials[pick.pick] = (now_s, now_s + pick.lease_s, pick)
        most = max(self._deals[p.epoch] for _, _, p in trials.values())
        if len(trials) > most:
            told = ", ".join(
                f"{p.pick} of epoch {p.epoch} for {now_s - began_s:.3f} s of "
                f"{p.lease_s:g} s"
                for began_s, _, p in trials.values()
            )
            self._judge.violated(
                f"TOO MANY TRIALS: {len(trials)} in flight to {key[1]} with {most} "
                f"permits: {told}"
            )
