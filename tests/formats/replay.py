"""Reads a data directory without a replica, so that no duty changes the catalog."""

from pathlib import Path

from cluster.ledger import Ledger
from cluster.storage.files import DirectoryFiles
from cluster.storage.recovery import replay
from cluster.storage.snapshots import SnapshotStore
from registry.replication.state_machine import ReplicatedCatalog
from registry.state.catalog.commands import SCHEMA


def read_directory(
    folder: Path, *, with_log: bool = True
) -> tuple[ReplicatedCatalog, int]:
    """Return the catalog, and the CRC of all outcomes that replicas compare."""
    machine, files = ReplicatedCatalog(), DirectoryFiles(folder)
    ledger, store = Ledger(machine, SCHEMA), SnapshotStore(files)
    newest = store.newest()
    assert newest is not None
    list(ledger.restore(store.chunks(newest)))
    for entry, index, _ in replay(files).recovered().entries if with_log else ():
        if index > ledger.index:
            ledger.apply(index, entry)
    assert not ledger.refusals
    return machine, ledger.crc
