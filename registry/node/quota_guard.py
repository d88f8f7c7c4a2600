"""Limits how much data clients may store while the process is short of memory.

The *quota* is the most memory that the replicated state may take, as estimated by
``quotas.memory_model``. That estimate can be too low, because Python reuses the memory
of freed small objects only for other small objects. So if many small values are removed
and large values are then stored, the process needs more memory than predicted. This
module then lowers the quota.

A replica must also store the writes that other replicas accept, so lowering only its
own quota would not protect it. All replicas therefore lower their quotas while any
member reports the problem code ``SHORT``. For the same reason, a read replica uses its
feeder's smaller quota if the feeder has less memory.
"""

from collections.abc import Callable
from math import inf

import structlog

from registry.limits.quotas.memory_model import MIB, quota_bytes, state_bytes
from registry.node.memory import room_for_keys_pct
from registry.replication.context import ReplicaContext

# A memory shortage begins when the usage exceeds SHORT_SHARE of the limit, and ends
# when the usage falls below RELIEVED_SHARE. The usage is the size of the process minus
# the estimated sizes of caches, traffic metrics and connections, which can be dropped.
SHORT_SHARE, RELIEVED_SHARE = 0.85, 0.83
# A lowered quota is restored only after the memory usage has stayed low for this long.
# The usage can dip briefly as connections open and close, because we only estimate
# their memory. If each dip restored the quota, a client that stores more and more data
# could keep writing, and `registry doctor` would not notice that leak.
RELIEVED_FOR_S = 30.0
# The quota is never lowered below this share of the usual quota, nor below this size,
# so that small clients can still write.
LEAST_SHARE, LEAST_BYTES = 1 / 4, 16 * MIB

SHORT = "memory_short"

log = structlog.get_logger()


class QuotaGuard:
    """Lowers the quota of the replicated state while memory is short.

    ``limit_bytes`` is the memory limit at which the replica is killed.
    """

    def __init__(
        self,
        context: ReplicaContext,
        limit_bytes: int,
        connections_bytes: Callable[[], int],
    ) -> None:
        self._context = context
        self._limit_bytes = limit_bytes
        self._connections_bytes = connections_bytes
        self._usual_bytes = context.quotas.quota_bytes
        self._is_short = self._is_lowered = False
        self._short_until_s = -inf

    def problems(self) -> tuple[str, ...]:
        """Return the problem code SHORT while this replica is short of memory.

        The code goes into the replica's list `degraded`, which is also sent to the
        other members.
        """
        return (SHORT,) if self._is_short else ()

    def would_lower(self, used_bytes: int) -> bool:
        """True if ``fit`` would lower the quota now."""
        return not self._is_short and self._share(used_bytes) > SHORT_SHARE

    def fit(self, used_bytes: int) -> None:
        """Lower or restore the quota, depending on whether memory is short.

        ``used_bytes`` is the size of the process, minus its caches and traffic metrics.
        """
        context, quotas = self._context, self._context.quotas
        share, now_s = self._share(used_bytes), context.clock.now_s()
        if share > (RELIEVED_SHARE if self._is_short else SHORT_SHARE):
            self._short_until_s = now_s + RELIEVED_FOR_S
        self._is_short = now_s < self._short_until_s
        conditions = [m.condition for m in context.view().members if m.condition]
        if limits_bytes := [
            c.memory_limit_bytes for c in conditions if c.memory_limit_bytes
        ]:
            self._follow_limit(min(self._limit_bytes, *limits_bytes))
        must_lower = self._is_short or any(SHORT in c.degraded for c in conditions)
        if must_lower and not self._is_lowered:
            held = state_bytes(context.catalog, context.keys.store, context.locks.store)
            fitting = max(held, LEAST_BYTES, int(LEAST_SHARE * self._usual_bytes))
            if fitting < self._usual_bytes:
                quotas.quota_bytes = fitting
                log.warning("Memory is short; quota lowered", quota_mib=fitting >> 20)
        elif self._is_lowered and not must_lower:
            quotas.quota_bytes = self._usual_bytes
        self._is_lowered = must_lower

    def _follow_limit(self, limit_bytes: int) -> None:
        self._usual_bytes = quota_bytes(limit_bytes)
        self._context.keys.room_pct = room_for_keys_pct(limit_bytes)
        if not self._is_lowered:
            self._context.quotas.quota_bytes = self._usual_bytes

    def _share(self, used_bytes: int) -> float:
        return (used_bytes - self._connections_bytes()) / self._limit_bytes
