"""Random commands of the catalog, the links, the locks and the keys, in one log."""

from random import Random
from typing import Any

from registry.catalog.commands import KEYS
from registry.replication.state_machine import ReplicatedCatalog
from tests.formats.every_command import EveryCommand
from tests.support.random_links import WithLinks
from tests.support.random_locks import WithLocks
from tests.unit.registry.catalog.varied_commands import VariedCommands
from tests.unit.registry.keys.state import random_commands as of_keys

SHARE_OF_KEYS = 0.2


class MixedCommands(WithLocks, WithLinks, VariedCommands):
    """Before the schema with keys, it draws only what ``EveryCommand`` does."""

    def __init__(self, machine: ReplicatedCatalog, random: Random) -> None:
        super().__init__(machine, random)
        self._keys = machine.keys
        self._before_keys = EveryCommand(machine, random)
        # With their own weights, the links would leave few of our instances.
        self._kinds |= {kind: weight / 3 for kind, weight in self.of_links.items()}

    def draw(self, schema: int) -> Any:
        """Return the next command."""
        if schema < KEYS:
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
