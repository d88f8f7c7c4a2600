"""Lock metrics, and a log line each time a lock is granted or ends.

Only the replica that is the leader when it applies a change counts and logs it, so the
counters of all replicas can be summed. If the leader changes at that moment, the change
may be counted twice or not at all.
"""

import structlog

from registry.model import LockEnd
from registry.replication.context import ReplicaContext
from registry.state.catalog.records import When
from registry.state.keys.records import Session
from registry.state.locks.limits import elected_service
from registry.state.locks.machine import EVERY_LOCK
from registry.wire.cluster import LockUsage

log = structlog.get_logger()


class LockMeter:
    """Counts and logs the lock changes of one replica."""

    def __init__(self, context: ReplicaContext) -> None:
        self._context = context
        self._started_ms = context.clock.wall_ms()
        self._granted = 0
        # RESTORED has no counter, because a restore happens while no replica runs.
        self._ended = {end.value: 0 for end in LockEnd if end is not LockEnd.RESTORED}
        context.locks.observe = self._note

    def usage(self) -> LockUsage:
        """Return the current totals."""
        locks = self._context.locks
        all_delayed = EVERY_LOCK in locks.store.delays
        delayed = len(locks.store.delays) - all_delayed
        held = len(locks.store.sessions)
        return LockUsage(held, delayed, locks.max_locks, all_delayed)

    def counters(self) -> dict[str, float]:
        """Return the metrics that have no labels, by name."""
        usage = self.usage()
        return {
            "registry_locks_held": usage.held,
            "registry_locks_delayed": usage.delayed,
            "registry_locks_limit": usage.max_locks,
            "registry_locks_all_delayed": float(usage.all_delayed),
            "registry_locks_granted_total": self._granted,
        }

    def families(self) -> dict[str, dict[str, int]]:
        """Return the metrics that have a label."""
        return {"registry_locks_ended_total": self._ended}

    def _note(self, held: Session, end: LockEnd | None, when: When) -> None:
        view = self._context.view()
        # Only the leader counts a change, and only if the change happened after this
        # replica started. The second test is needed in a cluster of one: there the
        # replica is already the leader while it replays its old log entries at startup.
        if view.leader != view.node_id or when.at_ms < self._started_ms:
            return
        fields: dict[str, object] = {
            "lock": held.id,
            "holder": held.terms.name,
            "fence": held.created_at,
        }
        if client := held.terms.owner.rpartition("/")[0]:
            fields["who"] = client
        for tie in held.terms.ties:
            fields["service_name"] = elected_service(held.id)
            fields["service_id"] = tie.service_id
        if end is None:
            self._granted += 1
            log.info("Lock granted", **fields)
            return
        self._ended[end] += 1
        held_s = max(0, when.at_ms - held.created_ms) / 1000
        write = log.info if end is LockEnd.RELEASED else log.warning
        write("Lock ended", **fields, cause=end.value, held_s=held_s)
