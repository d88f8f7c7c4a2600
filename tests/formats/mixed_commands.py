"""Random commands of the catalog, the links, the locks and the keys, in one log."""

from random import Random
from typing import Any

from msgspec import UNSET
from msgspec.structs import replace

from registry.model import HELD_BACK_MARK
from registry.replication.state_machine import ReplicatedCatalog
from registry.state.catalog import commands
from registry.state.catalog.commands import AnyCommand
from registry.state.catalog.policies.policy import Policy
from registry.state.catalog.policies.policy_history import Release, ReleasePhase
from registry.state.catalog.rules import SchemaOf
from tests.formats.every_command import EveryCommand
from tests.support.random_commands import NAMES, NEWER_POLICY_FIELDS
from tests.support.random_links import WithLinks
from tests.support.random_locks import WithLocks
from tests.unit.registry.state.catalog.varied_commands import VariedCommands
from tests.unit.registry.state.keys import random_commands as of_keys

SHARE_OF_KEYS = 0.2


class MixedCommands(WithLocks, WithLinks, VariedCommands):
    """Before the schema with keys, it draws only what ``EveryCommand`` does."""

    def __init__(self, machine: ReplicatedCatalog, random: Random) -> None:
        super().__init__(machine, random)
        self._keys = machine.keys
        self._before_keys = EveryCommand(machine, random)
        # With their own weights, the links would leave few of our instances.
        self._kinds |= {kind: weight / 3 for kind, weight in self.of_links.items()}
        self._kinds |= {self._of_tokens: 10, self._expect: 3, self._move_leader: 4}
        self._kinds |= {self._set_newer_policy: 2, self._use_reserve: 5, self._trim: 4}
        self._kinds[self._register_similar] *= 2

    def draw(self, schema: int) -> Any:
        """Return the next command. Any kind that can use a reserve sometimes does."""
        command = self._draw(schema)
        if hasattr(command, "uses_reserve"):
            return self._sometimes(command, uses_reserve=True)
        return command

    def _draw(self, schema: int) -> Any:
        if schema < SchemaOf.keys:
            command = self._before_keys.draw(schema)
            self._at_ms = command.at_ms
            return command
        if self._chance(SHARE_OF_KEYS):
            return of_keys.draw(self._random, self._keys.store)
        return super().draw(schema)

    def _running_syncs(self) -> list[str]:
        return [name for name in super()._running_syncs() if not name.startswith("@")]

    def _sync(self) -> str:
        """Never return a link, because its commands have other fields."""
        return super()._sync().removeprefix("@")

    # The methods below add the fields and situations of schemas 13 and 14.

    def _expect(self) -> AnyCommand:
        return replace(super()._expect(), was=self._pick((UNSET, UNSET, None, 0, 2)))

    def _unlist(self) -> AnyCommand:
        """Sometimes release the version again."""
        old_instances = 2 if self._machine.state.rules.release_counts_instances else 0
        again = Release("v2", ReleasePhase.RUNNING, 3, 3, old_instances=old_instances)
        return self._sometimes(super()._unlist(), release=again)

    def _move_leader(self) -> AnyCommand:
        held = self._locks.store.sessions.values()
        if not (ties := [tie for lock in held for tie in lock.terms.ties]):
            return self._register_new()
        tie = self._pick(ties)
        new = self._register_new()
        return replace(new, service_id=tie.service_id, name=tie.listed_in)

    def _set_newer_policy(self) -> AnyCommand:
        policy = Policy(**self._pick(NEWER_POLICY_FIELDS))
        return commands.SetPolicy(name=self._pick(NAMES), policy=policy, at_ms=0)

    def _use_reserve(self) -> AnyCommand:
        """Add a record of a kind that other commands rarely bring to its limit."""
        name = self._name()
        command = self._pick(
            (
                commands.Drain(keys=(self._key(), self._key()), reason="", at_ms=0),
                commands.Expect(name=name, instances=1, at_ms=0),
                replace(VariedCommands._report_sync(self), name=name, expected=0),
            )
        )
        return replace(command, uses_reserve=True)

    def _put_copy(self) -> AnyCommand:
        command = super()._put_copy()
        if not isinstance(command, commands.Register) or command.copy is None:
            return command
        held_back = replace(command.copy, digest=command.copy.digest + HELD_BACK_MARK)
        return self._sometimes(command, copy=held_back)

    def _count_calls(self) -> AnyCommand:
        command = super()._count_calls()
        if not isinstance(command, commands.NoteTraffic):
            return command
        counts = replace(command.items[0], server_errors=1)
        if self._machine.state.rules.given_up_calls:
            counts = replace(counts, errors=2, given_up=5, hung=3, timeouts=1)
        return replace(command, items=(counts,))

    def _note_versions(self) -> AnyCommand:
        command: Any = super()._note_versions()
        tries = commands.TryCounts(4, 1, 1, 1, {3: 4})
        first = commands.VersionTries("v2", tries, 1, 1, {7: tries}, {2: tries})
        counts = replace(command.versions[0], first_tries=(first,))
        if self._machine.state.rules.given_up_calls:
            counts = replace(
                counts, versions=(replace(counts.versions[0], given_up=2),)
            )
        if self._machine.state.rules.rounds_without_calls:
            counts = self._sometimes(counts, versions=())
        return replace(command, versions=(counts,))
