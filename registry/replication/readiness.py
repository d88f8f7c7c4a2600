"""Decides from a replica's view of the cluster which requests it may serve.

Table I10 in docs/internals/architecture.md says what follows from each state:

    not caught up --(has been near the leader's index)--> in contact
    in contact <--(leader silent / heard again)--> leader silent
    in contact <--(far behind the leader / near again)--> lagging
    any --(asked to stop)--> stopping         any --(disk error)--> disk failed
    any <--(removed from the cluster / added again)--> removed
"""

from cluster.status import LAGGING, REMOVED, removal_text
from registry.errors import (
    DiskFailed,
    DiskLow,
    NoLeader,
    NotCaughtUp,
    RegistryError,
    Removed,
    Stopping,
)
from registry.ports import ClusterView
from registry.wire.cluster import LEADER_SILENT

# If the leader is silent for longer than this, responses say how stale they may be.
SILENT_AFTER_S = 1.0
# How long a cluster that began with an empty catalog counts as new.
NEW_FOR_S = 1_800.0

DISK_FAILED = "disk_failed"
DISK_LOW = "disk_low"
# The leader postpones evictions, because many leases expired at once (mass expiry).
EVICTIONS_HELD = "evictions_held"


def is_leader_silent(view: ClusterView) -> bool:
    """True if the leader is unknown, or silent for too long."""
    age_s = view.contact_age_s
    return view.leader is None or age_s is None or age_s > SILENT_AFTER_S


def is_sure_of_schema(view: ClusterView) -> bool:
    """True if this replica can rely on the schema version that it knows.

    The result is False while the replica has yet to apply log entries that may switch
    the cluster to a newer schema.
    """
    if not view.recovered or view.may_schema_rise:
        return False
    return is_leader_silent(view) or (view.caught_up and not view.lag_s)


def is_new_cluster(view: ClusterView) -> bool:
    """True if this replica has just founded its cluster, with an empty catalog."""
    return view.began_empty_s is not None and view.began_empty_s < NEW_FOR_S


def answer_age_ms(view: ClusterView) -> int | None:
    """Return how outdated a local response may be, or None if it is recent."""
    age_s = view.age_s
    return int(age_s * 1000) if age_s > SILENT_AFTER_S else None


def lag_text(view: ClusterView) -> str:
    """Say how far a replica that reports LAGGING is behind."""
    return f"{view.lag_s:.0f} s behind the leader"


def unready(view: ClusterView, *, leader_required: bool) -> RegistryError | None:
    """Return why this replica must not get traffic now, or None if it may.

    Reads work without a quorum. Therefore a silent leader, a full disk or lag makes the
    replica unready only if ``leader_required`` is True, which callers set if they want
    to write. Even without that flag, a lagging replica is unready if a majority of the
    members is up to date, because those members can take over its clients.
    """
    if view.stopping:
        return Stopping("this replica is shutting down")
    if DISK_FAILED in view.degraded:
        return DiskFailed("this replica's disk has failed; see its log")
    if REMOVED in view.degraded:
        return Removed(removal_text(view.node_id))
    if not view.caught_up:
        return not_caught_up(view)
    if view.lags_behind_majority or (leader_required and LAGGING in view.degraded):
        return NotCaughtUp(f"this replica is {lag_text(view)}")
    if leader_required and is_leader_silent(view):
        if view.contact_age_s is None:
            return NoLeader("this replica has not heard from a leader yet")
        return NoLeader(f"the leader was last heard {view.contact_age_s:.1f} s ago")
    if leader_required and DISK_LOW in view.degraded:
        return DiskLow("this replica has too little free disk for writes")
    return None


def not_caught_up(view: ClusterView) -> NotCaughtUp:
    """Return the error for a replica that may not serve requests yet."""
    waiting_for = view.waiting_for or "the present leader's log"
    return NotCaughtUp(f"waiting for {waiting_for}")


def reasons(view: ClusterView) -> dict[str, str]:
    """Return details for some of the codes in ``view.degraded``."""
    return {LAGGING: lag_text(view)} if LAGGING in view.degraded else {}


def degraded(view: ClusterView) -> list[str]:
    """Return a code for each problem that this replica has now.

    The codes are stable identifiers, such as "disk_low". They are those in
    ``view.degraded``, plus LEADER_SILENT if the replica has caught up but no longer
    hears from a leader.
    """
    codes = list(view.degraded)
    if view.caught_up and is_leader_silent(view) and LEADER_SILENT not in codes:
        codes.append(LEADER_SILENT)
    return codes
