"""The catalog of the leases workload: its commands are signed (``LeaseJudge.sign``)."""

from registry.state.catalog.instances.new_instances import register_new
from registry.state.catalog.limits import Limits
from registry.state.catalog.machine import CatalogMachine
from tests.programs.simulation.lease_judge import NONCE_BYTES, LeaseJudge


class SimLeaseCatalog(CatalogMachine):
    """The catalog, comparable as a whole; tells the judge what is applied."""

    def __init__(self, lease_judge: LeaseJudge) -> None:
        super().__init__(Limits(copies_ended=2))  # So a sync ends in several steps.
        self._lease_judge = lease_judge

    def content(self) -> tuple[bytes, ...]:
        """Return the snapshot without its header, which names the index."""
        return tuple(self.snapshot())[1:]

    def apply(self, position: int, command: bytes) -> bytes:
        """Apply what was signed."""
        plain = command[NONCE_BYTES:]
        # As ``apply_all`` does; but the judge must see the state after each command.
        new = register_new(self.state, position, [plain], 0)
        outcome = new[0] if new else super().apply(position, plain)
        self._lease_judge.applied(self, position, command, outcome)
        return outcome
