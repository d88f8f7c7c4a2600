"""A simulated replica with locks, and the restore of a new cluster from its backup.

The use case and all behind it are the real ones. Only HTTP is left out.
"""

from dataclasses import dataclass
from random import Random
from typing import Any

from cluster import offline
from cluster.ledger import Ledger
from cluster.state_machine import POSITIONS_PER_INDEX
from registry.coordination.keys.barriers import SharedBarriers
from registry.coordination.locks.requests import Locks
from registry.replication.state_machine import ReplicatedCatalog
from registry.state.catalog.commands import SCHEMA
from registry.state.catalog.machine import CatalogMachine
from registry.state.catalog.rules import SchemaOf
from registry.state.keys.commands import TYPE_OFFSET
from registry.state.locks import commands
from tests.programs.simulation.duty_replica import DutyReplica
from tests.programs.simulation.judge import Judge
from tests.programs.simulation.key_replica import SimKeysCatalog
from tests.programs.simulation.lease_judge import NONCE_BYTES, LeaseJudge
from tests.programs.simulation.restored import begin_on
from tests.programs.simulation.watched_machine import WatchedMachine
from tests.support.simulation.node import SimNode

# The last one is the longest TTL here, and so the delay after a restore.
TTLS_S = (2.0, 2.0, 3.0, 5.0)


class ExpiryLog(LeaseJudge):
    """Judges no lease. It keeps the leaders' commands that have ended locks."""

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self.expiries: dict[int, commands.ExpireLocks] = {}

    def applied(
        self, machine: CatalogMachine, position: int, signed: bytes, encoded: bytes
    ) -> None:
        """See LeaseJudge."""
        if signed.startswith(commands.TYPE_PREFIX, NONCE_BYTES + TYPE_OFFSET):
            command = commands.decode(signed[NONCE_BYTES:])
            if isinstance(command, commands.ExpireLocks):
                self.expiries[position] = command


class SimLocksCatalog(SimKeysCatalog):
    """The catalog with locks and keys beside it."""

    def __init__(self, lease_judge: LeaseJudge) -> None:
        super().__init__(lease_judge)
        self.locks.max_ttl_s = TTLS_S[-1]


class LockReplica(DutyReplica):
    """Adds the use case."""

    def __init__(self, *arguments: Any, **named: Any) -> None:
        super().__init__(*arguments, **named)
        self.locks = Locks(self.context, SharedBarriers(self.consensus))


@dataclass(frozen=True, slots=True)
class Backup:
    """The state of a cluster at some index."""

    kind: str
    chunks: list[bytes]
    schema: int = SCHEMA

    @classmethod
    def from_before_locks(cls) -> Backup:
        """Return what the cluster saved when it was empty, and not upgraded yet."""
        return cls(
            "old schema", list(ReplicatedCatalog().snapshot()), SchemaOf.keys - 1
        )

    def restore(
        self,
        nodes: list[SimNode],
        machine: SimLocksCatalog,
        wall_ms: int,
        random: Random,
        judge: Judge,
    ) -> None:
        """Replace all disks, as `registry snapshot restore` on one of them would."""
        for node in nodes:
            node.wipe()
            judge.on_wiped(node.node_id)
        for _ in machine.restore(iter(self.chunks)):
            pass
        machine.agreed(self.schema)
        index = offline.first_index_at(wall_ms, after=machine.catalog.index)
        machine.begin_cluster_at(index)
        node = random.choice(nodes)
        watched = WatchedMachine(machine, node.node_id, judge)
        watched.position = index * POSITIONS_PER_INDEX
        ledger = Ledger(watched, SCHEMA)
        ledger.min_schema = self.schema
        ledger.begin_anew(index)
        judge.on_new_cluster(index, self.schema)
        begin_on(node, ledger, random, judge)
