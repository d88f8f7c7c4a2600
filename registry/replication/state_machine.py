"""The catalog as the cluster's state machine: where the two meet."""

from collections.abc import Callable, Iterator

from cluster.state_machine import UnknownCommand
from registry.catalog.commands import UnknownCommandError
from registry.catalog.machine import CatalogMachine


class ReplicatedCatalog(CatalogMachine):
    """Translates the error that must stop the replica, and reports each index.

    ``on_applied`` and ``on_restored`` are called with the index reached.
    """

    def __init__(self) -> None:
        super().__init__()
        self.on_applied: Callable[[int], None] = _ignore
        self.on_restored: Callable[[int], None] = _ignore

    def apply_all(
        self, position: int, commands: list[bytes], answered: list[bytes]
    ) -> None:
        """Apply the commands of an entry. Raises UnknownCommand to stop the replica."""
        try:
            super().apply_all(position, commands, answered)
        except UnknownCommandError as error:
            raise UnknownCommand(str(error)) from error

    def applied(self, index: int) -> None:
        """Mark an index as applied and report it."""
        super().applied(index)
        self.on_applied(index)

    def restore(self, chunks: Iterator[bytes]) -> Iterator[None]:
        """Restore a snapshot in steps, then report its index."""
        yield from super().restore(chunks)
        self.on_restored(self.catalog.index)


def _ignore(index: int) -> None:
    """Stands for a follower of the catalog."""
