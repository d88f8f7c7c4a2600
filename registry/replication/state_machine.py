"""The catalog as the cluster's state machine: where the two meet."""

from cluster.state_machine import UnknownCommand
from registry.catalog.commands import UnknownCommandError
from registry.catalog.machine import CatalogMachine


class ReplicatedCatalog(CatalogMachine):
    """Translates the error that must stop the replica."""

    def apply_all(
        self, position: int, commands: list[bytes], answered: list[bytes]
    ) -> None:
        """Apply the commands of an entry. Raises UnknownCommand to stop the replica."""
        try:
            super().apply_all(position, commands, answered)
        except UnknownCommandError as error:
            raise UnknownCommand(str(error)) from error
