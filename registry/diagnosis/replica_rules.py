"""The rules that judge one replica, for `registry doctor` and `GET /cluster` alike.

The rules take plain values. The server gets these values from its view of the cluster,
and `registry doctor` from each replica's `GET /cluster` response. Older releases leave
some values out. So None means "not reported", and never counts as a problem.

The command line loads this module, so it imports nothing of the server.
"""

from collections.abc import Collection, Iterator, Mapping

from registry.support.wording.enumerations import listed
from registry.wire.advice import COMPLAINTS, finding
from registry.wire.findings import Finding

OTHER_HISTORY = "other_history"
LAGGING = "lagging"

# A member counts as silent if it has sent no message for this long. Members normally
# report to each other every second. The console (page/cluster.js) and
# deploy/prometheus/alerts.yaml use the same limit.
HEARD_WITHIN_MS = 5_000
BEHIND_ENTRIES = 1_000
MIB = 1024 * 1024
# Warn early: below 64 MiB, a replica refuses writes.
DISK_NEARLY_FULL_BYTES = 256 * MIB
# Warn early: below 100 free inodes, a replica refuses writes.
INODES_NEARLY_USED = 1_000
# A disk counts as slow if the p99 of its fsyncs exceeds this. For comparison: the
# election timeout is 300 ms, and etcd warns above 10 ms.
SLOW_SYNC_MS = 100.0
# Maps a problem code to more specific codes. The general problem is not shown if the
# replica also reports one of the specific ones.
SUPERSEDED_BY = {
    "disk_low": frozenset(
        {"inodes_low", "quota_low", "disk_full", "disk_read_only", "no_descriptors"}
    ),
    LAGGING: frozenset({"disk_full", "disk_hangs", "disk_read_only", "no_descriptors"}),
    # If SAP HANA has refused the login for sending logs, hide logs_not_shipped. Its
    # advice is to run a command that logs in again, and another failed login could lock
    # the account.
    "logs_not_shipped": frozenset({"log_login_refused"}),
}
# The problem codes that already explain why a replica has not caught up.
EXPLAINED = frozenset({OTHER_HISTORY, "removed", "rolled_back"})

NO_LEADER = finding("no_leader", "there is no leader now, so writes wait")


def is_heard(connected: bool, contact_age_ms: float | None) -> bool:
    """True if a member is connected and has sent a message recently.

    The connection alone is not enough, as a hung process stays connected.
    """
    return connected and (contact_age_ms or 0) < HEARD_WITHIN_MS


def complaints(
    node_id: str, degraded: Collection[str], reasons: Mapping[str, str]
) -> Iterator[Finding]:
    """Explain the problem codes that a replica reports, the most important first."""
    for code, text in COMPLAINTS.items():
        if code in degraded and SUPERSEDED_BY.get(code, frozenset()).isdisjoint(
            degraded
        ):
            because = f" ({reasons[code]})" if reasons.get(code) else ""
            yield finding(code, f"{node_id}: {text}{because}")


def scarce_room(
    node_id: str, degraded: Collection[str], free_bytes: int | None, inodes: int | None
) -> Iterator[Finding]:
    """Warn of a nearly full disk, unless the replica itself reports the problem."""
    is_low = free_bytes is not None and free_bytes < DISK_NEARLY_FULL_BYTES
    if free_bytes is not None and is_low and "disk_low" not in degraded:
        text = f"{node_id}: the disk is nearly full, {free_bytes // MIB} MiB left"
        yield finding("disk_nearly_full", text)
    is_scarce = inodes is not None and inodes < INODES_NEARLY_USED
    if is_scarce and "inodes_low" not in degraded:
        text = f"{node_id}: the disk has only {inodes:,} free inodes left"
        yield finding("inodes_nearly_used", text)


def slow_disk(node_id: str, sync_p99_ms: float | None) -> Iterator[Finding]:
    if sync_p99_ms is not None and sync_p99_ms > SLOW_SYNC_MS:
        text = f"{node_id}: the disk is slow, a sync takes up to {sync_p99_ms:.0f} ms"
        yield finding("slow_disk", text)


def other_tokens(node_id: str, peers: Mapping[str, bool | None]) -> Iterator[Finding]:
    """Yield a finding if the replicas' tokens differ.

    ``peers`` says whether each peer has the same tokens as this replica.
    """
    if others := sorted(peer for peer, is_same in peers.items() if is_same is False):
        alike = sorted({node_id, *filter(peers.get, peers)})
        few, many = sorted((alike, others), key=lambda ids: (len(ids), ids))
        yield finding(
            "tokens_differ",
            f"the replicas' tokens differ: those of {listed(few)} are not those of"
            f" {listed(many)}. So a revoked token may still work, or a new one fail",
        )


def behind(node_id: str, lag: int | None) -> Finding | None:
    if lag is None or lag <= BEHIND_ENTRIES:
        return None
    return finding("behind", f"{node_id} is {lag:,} entries behind the leader")


def not_caught_up(node_id: str, waiting_for: str) -> Finding:
    text = f"{node_id} has not caught up: it waits for {waiting_for}"
    return finding("not_caught_up", text)


def not_founded(running: int, total: int) -> Finding:
    text = f"there is no cluster yet: {running} of {total} replicas run"
    return finding("not_founded", text)


def without_majority(*, can_read: bool) -> str:
    """Say what clients notice while no majority runs."""
    if can_read:
        return "Reads of services go on, but writes fail, and so do reads of keys"
    return "Reads and writes fail"
