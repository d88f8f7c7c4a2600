"""The context of a replica's parts, over a consensus that the caller provides."""

from typing import Any

from bench.fakes.clock import stepping_pacer
from registry.limits.quotas.quotas import Quotas
from registry.ports import Clock, Consensus
from registry.replication.context import ReplicaContext
from registry.replication.proposals import Proposals
from registry.state.catalog.machine import CatalogMachine
from registry.state.keys.machine import KeysMachine
from registry.state.locks.machine import LocksMachine


def replica_context(
    machine: CatalogMachine,
    consensus: Consensus,
    clock: Clock,
    observer: Any,
    **fields: Any,
) -> ReplicaContext:
    """``observer`` needs only the methods that are called. ``fields`` replace parts."""
    usual: dict[str, Any] = {
        "catalog": machine.catalog,
        "listen": machine.listen,
        "keys": getattr(machine, "keys", None) or KeysMachine(),
        "locks": getattr(machine, "locks", None)
        or LocksMachine(machine.catalog, lambda: machine.state),
        "proposals": Proposals(consensus, clock, observer),
        "pacer": stepping_pacer(),
        "view": consensus.view,
        "random": lambda: 0.0,
    }
    parts = usual | fields
    if "quotas" not in parts:
        parts["quotas"] = Quotas(parts["catalog"], parts["keys"], parts["locks"], clock)
    return ReplicaContext(clock=clock, observer=observer, **parts)
