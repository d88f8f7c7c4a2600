"""The shipped log contains each event of the catalog exactly once.

It hears what each replica applies, what leaders tell, and when that is safe. Whatever
is let go of by a Shipped must be safe by then, whichever replica was killed in between.
"""

import asyncio
from dataclasses import replace
from random import Random

from registry.replication.context import ReplicaContext
from registry.state.catalog.event_log import CatalogEvent
from registry.state.catalog.machine import CatalogMachine, Listener
from registry.telemetry.catalog_events import CatalogEventLogger
from tests.programs.simulation.judge import Judge

SYNC_TAKES_S = (0.001, 0.2)
# Of the syncs.
FAILS = 0.05

Place = tuple[int, int]


class ToldJudge:
    """One for a run; it outlives the replicas, as the table in HANA does."""

    def __init__(self, judge: Judge) -> None:
        self._judge = judge
        self._happened: dict[Place, CatalogEvent] = {}
        self._safe: dict[str, CatalogEvent] = {}
        self._ids: dict[Place, str] = {}
        self._shipped = 0

    def happened(self, machine: CatalogMachine, found: list[CatalogEvent]) -> None:
        """A replica applied an entry: each must say the same of it."""
        kept = machine.events.entries
        # Of the entry with the first Shipped, only what came after it is kept.
        for event in list(kept)[-len(found) :]:
            place = event.transition.position, event.number
            if event != self._happened.setdefault(place, event):
                self._judge.violated(f"replicas tell {place} in two ways: {event}")

    def applied(self, machine: CatalogMachine) -> None:
        """A replica got on: nothing that it let go of may be missing."""
        shipped = machine.events.shipped
        if shipped <= self._shipped:
            return
        self._shipped = shipped
        for place in [place for place in self._happened if place[0] <= shipped]:
            event = self._happened.pop(place)
            if self._safe.get(self._ids.get(place, "")) != event:
                self._judge.violated(f"shipped, but not safe: {event}")
            self._judge.counts["events shipped"] += 1

    def safe(self, told: dict[str, CatalogEvent]) -> None:
        """What one leader told is safe; another one may have told it before."""
        for event_id, event in told.items():
            place = event.transition.position, event.number
            if self._ids.setdefault(place, event_id) != event_id:
                self._judge.violated(f"{place} has two ids")
            if self._safe.setdefault(event_id, event) != event:
                self._judge.violated(f"{event_id} is told in two ways: {event}")

    def event_logger(
        self, machine: CatalogMachine, context: ReplicaContext, random: Random
    ) -> CatalogEventLogger:
        """Make the real duty of one life; what it told dies with it, unless safe."""
        told: dict[str, CatalogEvent] = {}

        async def make_safe() -> bool:
            so_far = dict(told)
            await asyncio.sleep(random.uniform(*SYNC_TAKES_S))
            if random.random() < FAILS:
                return False
            self.safe(so_far)
            return True

        def write(event: CatalogEvent, event_id: str) -> None:
            told[event_id] = event

        machine.listen(_EventsEar(self, machine))
        named = replace(
            context, view=lambda: replace(context.view(), cluster_id="cafe")
        )
        return CatalogEventLogger(named, machine, make_safe, write)


class _EventsEar(Listener):
    def __init__(self, judge: ToldJudge, machine: CatalogMachine) -> None:
        self._judge = judge
        self._machine = machine

    def restored(self) -> None:
        """Another replica has applied the entries of the snapshot."""

    def applied(self, index: int, events: list[CatalogEvent]) -> None:
        if events:
            self._judge.happened(self._machine, events)
        self._judge.applied(self._machine)
