"""Reports whether the cluster is still refusing all locks after a restore."""

from collections.abc import Iterator

from registry.commands.asking.all_replicas import ClusterState
from registry.state.locks.limits import MAX_TTL_S
from registry.wire.advice import finding
from registry.wire.findings import Finding

# These findings are only notes: they do not make the doctor fail.
CODES = ("locks_delayed",)


def refused_locks(state: ClusterState) -> Iterator[Finding]:
    """Report if the cluster currently grants no locks because of a restore."""
    reporting = [status for status in state.all_statuses if status.locks is not None]
    newest = max(reporting, key=lambda status: status.index, default=None)
    if newest is None or (usage := newest.locks) is None:
        return
    if usage.all_delayed:
        yield finding(
            "locks_delayed",
            "the cluster was restored, so it grants no lock and elects no leader of a"
            f" service for its first {MAX_TTL_S:g} s",
        )
