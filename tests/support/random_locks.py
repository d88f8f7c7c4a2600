"""Seeded random commands of the catalog, mixed with those of locks and elections."""

from random import Random
from typing import Any

from msgspec.structs import replace

from registry.model import ServiceId
from registry.replication.state_machine import ReplicatedCatalog
from registry.state.catalog.rules import SchemaOf
from registry.state.keys.records import Terms, Tie
from registry.state.locks import commands
from registry.state.locks.machine import EVERY_LOCK
from tests.support.random_commands import RandomCommands

OWNERS = ("anna", "ben")
SHARE = 0.3


class WithLocks(RandomCommands):
    """Some registrations bring a tag ``leader`` of their own."""

    def __init__(self, machine: ReplicatedCatalog, random: Random) -> None:
        super().__init__(machine, random)
        self._locks = machine.locks

    def draw(self, schema: int) -> Any:
        """Return the next command."""
        if schema < SchemaOf.elections or not self._chance(SHARE):
            return super().draw(schema)
        store, pick = self._locks.store, self._pick
        name = pick([*store.sessions, *store.delays, "job"])
        delay = store.delays.get(name)
        held = store.sessions.get(name) or (delay and delay.former)
        fence, renewed_at = (held.created_at, held.renewed_at) if held else (0, 0)
        ends = pick(
            (
                {"silent": ((name, renewed_at),)},
                {"failed": (name,)},
                {"delays": (*store.delays, EVERY_LOCK)},
            )
        )
        seen = self._machine.catalog.index - pick((0, 0, 5))
        return pick(
            (
                *[self._take()] * 4,
                commands.RenewLock(session_id=name, client=pick(OWNERS)),
                commands.ReleaseLock(name=name, owner=pick(OWNERS), at_ms=self._at_ms),
                commands.BreakLock(name=name, fence=fence, at_ms=self._at_ms),
                *[commands.ExpireLocks(seen=seen, at_ms=self._at_ms, **ends)] * 2,
            )
        )

    def _take(self) -> commands.TakeLock:
        found = self._machine.catalog.registration(service_id := ServiceId(self._id()))
        service = found.name if found else ""
        ties = (Tie(service_id, listed_in=service),) if service else ()
        return commands.TakeLock(
            session_id=f"leader:{service}" if service else "job",
            terms=Terms(15.0, ties=ties, owner=self._pick(OWNERS)),
            rights=self._pick((None, (), ("web",))),
            at_ms=self._at_ms,
        )

    def _register_new(self) -> Any:
        tags = self._pick(((), (), ("leader",), ("a", "Leader")))
        return replace(super()._register_new(), tags=tags)
