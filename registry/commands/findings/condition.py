"""How well the replicas that answer are: their disks, clocks, and what they report."""

from collections.abc import Iterator
from itertools import combinations

from registry.addresses import host_port
from registry.commands.all_replicas import ClusterState, ReplicaStatus
from registry.commands.answer import LEADER_SILENT
from registry.commands.findings.clusters import conflicts_of, in_use
from registry.commands.findings.reachability import is_locked_out, not_running
from registry.commands.findings.wording import finding, in_words, listed
from registry.services.advice import COMPLAINTS, OTHER_CLUSTER, Finding
from registry.services.trouble_rules import (
    BEHIND_ENTRIES,
    DISK_NEARLY_FULL_BYTES,
    EXPLAINED,
    INODES_NEARLY_USED,
    MIB,
    SLOW_SYNC_MS,
    needing_explanation,
)

SKEW_S = 1.0

# What a replica waits for until enough others run, as ``cluster.describe`` has it.
AWAITED = ("a leader", "more members of its cluster", "all members")


def behind(state: ClusterState) -> Iterator[Finding]:
    """Replicas whose catalog is old."""
    lags = {
        member.node_id: member.lag
        for status in state.statuses
        if status.node_id == state.leader
        for member in status.members
        if member.connected and member.lag is not None
    }
    # The leader hears only once a second how far the others are, so it takes one that
    # has just started for further behind than it is.
    newest = max((status.index for status in state.statuses), default=0)
    conflicts = conflicts_of(state)
    is_explained = state.leader is None and bool(not_running(state))
    for status in state.statuses:
        node_id = status.node_id
        if node_id in conflicts or not EXPLAINED.isdisjoint(status.degraded):
            continue  # COMPLAINTS tells why.
        if not status.caught_up and is_explained and _awaits_others(status):
            continue  # See `no_leader` and `silent`.
        if is_locked_out(status, state.leader):
            effect = "it answers no reads"
            if status.caught_up:
                effect = "its answers may be old"
            text = f"{node_id} cannot connect to a leader, as a key or certificate is"
            yield finding("locked_out", f"{text} refused. So {effect}")
        elif not status.caught_up:
            text = f"{node_id} has not caught up: it waits for {status.waiting_for}"
            yield finding("not_caught_up", text)
        elif (lag := min(lags.get(node_id, 0), newest - status.index)) > BEHIND_ENTRIES:
            text = f"{node_id} is {lag:,} entries behind the leader"
            yield finding("behind", text)
        elif LEADER_SILENT in status.degraded and state.leader is not None:
            text = f"{node_id} hears no leader, but others do: its answers may be old"
            yield finding(LEADER_SILENT, text)


def _awaits_others(status: ReplicaStatus) -> bool:
    """True if it only waits for more replicas to run."""
    return status.waiting_for.startswith(AWAITED)


def complaints(state: ClusterState) -> Iterator[Finding]:
    """What the replicas report themselves."""
    is_told = bool(conflicts_of(state))
    users = in_use(state)
    for code, text in COMPLAINTS.items():
        for status in state.statuses:
            if code == OTHER_CLUSTER and (is_told or status.node_id in users):
                continue  # See `clusters`.
            if code in needing_explanation(status.degraded):
                reason = status.reasons.get(code)
                because = f" ({reason})" if reason else ""
                yield finding(code, f"{status.node_id}: {text}{because}")


def unreported(state: ClusterState) -> Iterator[Finding]:
    """What older versions do not report, and a disk that cannot be asked for its room.

    While versions differ, that finding says what to do. Free inodes do not count:
    0.1.0 never reports them, and scripts ask for a cluster that is well before they
    upgrade it.
    """
    is_mixed = len({status.version for status in state.statuses}) > 1
    silent: dict[str, list[str]] = {}
    for status in state.statuses:
        if is_mixed and not status.version:
            continue
        missing = ["free disk space"] if status.disk_free_bytes is None else []
        missing += ["clock"] if status.time_ms is None else []
        if missing:
            silent.setdefault(in_words(missing), []).append(status.node_id)
    for what, ids in silent.items():
        text = f"not reported, and so not checked: {what} of {listed(ids)}"
        yield finding("not_reported", text)


def disks(state: ClusterState) -> Iterator[Finding]:
    """Disks that are nearly full, by bytes or by inodes, or slow."""
    for status in state.statuses:
        node_id = status.node_id
        free_bytes, sync_ms = status.disk_free_bytes, status.sync_p99_ms
        is_low = free_bytes is not None and free_bytes < DISK_NEARLY_FULL_BYTES
        if free_bytes is not None and is_low and "disk_low" not in status.degraded:
            text = f"{node_id}: the disk is nearly full, {free_bytes // MIB} MiB left"
            yield finding("disk_nearly_full", text)
        inodes = status.disk_free_inodes
        is_scarce = isinstance(inodes, int) and inodes < INODES_NEARLY_USED
        if is_scarce and "inodes_low" not in status.degraded:
            text = f"{node_id}: the disk has only {inodes:,} free inodes left"
            yield finding("inodes_nearly_used", text)
        if sync_ms is not None and sync_ms > SLOW_SYNC_MS:
            text = f"{node_id}: the disk is slow, a sync takes up to {sync_ms:.0f} ms"
            yield finding("slow_disk", text)


def clocks(state: ClusterState) -> Iterator[Finding]:
    """Only the two that are furthest apart: one wrong clock is one finding."""
    timed = [r for r in state.replicas if r.status and r.status.time_ms is not None]
    for replica in timed:
        if replica.clock_error_s > SKEW_S:
            text = f"{replica.node_id} took {2 * replica.clock_error_s:.1f} s to answer"
            yield finding("slow_answer", f"{text}, so its clock was not compared")
    apart = [
        (
            abs(a.clock_ahead_s - b.clock_ahead_s) - a.clock_error_s - b.clock_error_s,
            a.node_id,
            b.node_id,
        )
        for a, b in combinations(timed, 2)
    ]
    skew_s, one, other = max(apart, default=(0.0, "", ""))
    if skew_s > SKEW_S:
        text = f"the clocks of {one} and {other} are {skew_s:.1f} s apart"
        yield finding("clock_skew", text)


def partly_reachable(state: ClusterState) -> Iterator[Finding]:
    """Instances that not all replicas can reach."""
    for status in state.statuses:
        for one in status.partly_reachable:
            text = f"{one.name} at {host_port(one.host, one.port)} is {one.cause}"
            yield finding("partly_reachable", text)
