"""The cluster's state machine: the catalog, and beside it the keys.

A command goes to one of the two by its type. In a snapshot the keys follow the catalog.
"""

from collections.abc import Iterable, Iterator
from itertools import chain

from cluster.state_machine import POSITIONS_PER_INDEX, UnknownCommand
from registry.catalog import snapshot as catalog_snapshot
from registry.catalog.commands import KEYS, UnknownCommandError
from registry.catalog.limits import LIMITS, Limits
from registry.catalog.machine import CatalogMachine
from registry.keys import snapshot as keys_snapshot
from registry.keys.commands import TYPE_OFFSET, TYPE_PREFIX
from registry.keys.limits import KEY_LIMITS, KeyLimits
from registry.keys.machine import KeysMachine


def may_be_large(command: bytes, agreed_schema: int) -> bool:
    """True for the commands of keys, once no member can be a version without them."""
    return agreed_schema >= KEYS and command.startswith(TYPE_PREFIX, TYPE_OFFSET)


class ReplicatedCatalog(CatalogMachine):
    """Adds the keys, and translates the error that must stop the replica."""

    def __init__(
        self, limits: Limits = LIMITS, key_limits: KeyLimits = KEY_LIMITS
    ) -> None:
        super().__init__(limits)
        self.keys = KeysMachine(key_limits)
        # How many keys the last restored snapshot lacked. Only a backup can lack any.
        self.keys_left_out = 0

    def apply_all(
        self, position: int, commands: list[bytes], answered: list[bytes]
    ) -> None:
        """Apply the commands of an entry. Raises UnknownCommand to stop the replica."""
        try:
            super().apply_all(position, commands, answered)
        except UnknownCommandError as error:
            raise UnknownCommand(str(error)) from error

    def apply(self, position: int, command: bytes) -> bytes:
        if command.startswith(TYPE_PREFIX, TYPE_OFFSET):
            return self.keys.apply(position, command)
        return super().apply(position, command)

    def applied(self, index: int) -> None:
        super().applied(index)
        self.keys.applied()

    def snapshot(self) -> Iterable[bytes]:
        return chain(super().snapshot(), keys_snapshot.write(self.keys.store))

    def restore(self, chunks: Iterator[bytes]) -> Iterator[None]:
        """Replace both states. They are swapped in together, at the last step."""
        of_catalog = catalog_snapshot.Reader(self._state.limits)
        of_keys = keys_snapshot.Reader(self.keys.store.limits)
        take = of_catalog.take
        for chunk in chunks:
            if keys_snapshot.is_first(chunk):
                take = of_keys.take
            take(chunk)
            yield
        state, store = of_catalog.finish(), of_keys.finish()
        self.keys_left_out = of_keys.keys_left_out
        self._adopt(state)
        self.keys.adopt(store)

    def begin_cluster_at(self, index: int) -> None:
        """Every key counts as changed, too, so no former position passes a check."""
        super().begin_cluster_at(index)
        if self.catalog.rules.keys:
            self.keys.store.begin_cluster_at(index * POSITIONS_PER_INDEX)
