"""Locks near their limit, and the time after a restore in which none is granted."""

from collections.abc import Iterator

from registry.commands.asking.all_replicas import ClusterState
from registry.commands.diagnose.doctor.keys import NEARLY_FULL
from registry.diagnosis.advice import finding
from registry.locks.state.limits import MAX_TTL_S
from registry.wire.findings import Finding

# These findings are notes. Only the limit itself is a problem.
CODES = ("locks_delayed", "locks_nearly_full")


def refused_locks(state: ClusterState) -> Iterator[Finding]:
    """What keeps free locks from being granted, now or soon."""
    knowing = [status for status in state.statuses if status.locks is not None]
    newest = max(knowing, key=lambda status: status.index, default=None)
    if newest is None or (usage := newest.locks) is None:
        return
    if usage.all_delayed:
        yield finding(
            "locks_delayed",
            "the cluster was restored, so it grants no lock and elects no leader of a"
            f" service for its first {MAX_TTL_S:g} s",
        )
    used = usage.held + usage.delayed
    amount = f"{used:,} of {usage.max_locks:,} locks are held or delayed"
    if used >= usage.max_locks:
        yield finding("locks_full", f"new locks are refused: {amount}")
    elif used >= NEARLY_FULL * usage.max_locks:
        yield finding("locks_nearly_full", amount)
