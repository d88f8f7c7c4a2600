"""Checks the replicas that respond: lag, complaints, disks, clocks and versions.

`replica_rules` has the rules about a single replica, which `GET /cluster` also uses.
"""

from collections.abc import Iterator
from itertools import combinations

from msgspec import UNSET
from msgspec.structs import replace

from registry.commands.asking.all_replicas import ClusterState
from registry.commands.diagnose.doctor.clusters import conflicts_of, in_use
from registry.commands.diagnose.doctor.reachability import (
    DISK_WAS_EMPTY,
    is_locked_out,
    not_running,
)
from registry.diagnosis import replica_rules as rules
from registry.support.names.addresses import SIDECARS, host_port
from registry.support.wording.enumerations import in_words, listed
from registry.support.wording.phrases import age
from registry.wire.advice import COMPLAINTS, OTHER_CLUSTER, finding
from registry.wire.cluster import LEADER_SILENT, WaitingCode
from registry.wire.findings import Finding
from registry.wire.versions import NONE_YET

BACKUPS_STOPPED, BEHIND_SIDECAR = "backups_stopped", "behind_sidecar"
SKEW_S = 1.0
# A replica counts as throttled if it hits its CPU limit for at least this fraction of
# the time.
THROTTLED_SHARE = 0.2

# The values of a replica's ``waiting_code`` that mean: this replica cannot catch up,
# because too few replicas are running.
AWAITED = (WaitingCode.LEADER, WaitingCode.FOUNDING, *DISK_WAS_EMPTY)


def behind(state: ClusterState) -> Iterator[Finding]:
    """Report replicas whose catalog is stale."""
    lags = {
        m.node_id: m.lag
        for m in state.seen_by_leader
        if m.connected and m.lag is not None
    }
    # The leader's view of the lag can be too high for a replica that has just started,
    # because members report their index only once a second. So also compute the lag
    # from the index in each replica's own status, and use the smaller value.
    newest = max((status.index for status in state.statuses), default=0)
    conflicts = conflicts_of(state)
    is_explained = state.leader is None and bool(not_running(state))
    for status in state.statuses:
        node_id = status.node_id
        if node_id in conflicts or not rules.EXPLAINED.isdisjoint(status.degraded):
            continue  # The checks `complaints` and `clusters` report why it is behind.
        awaits_others = not status.caught_up and status.waiting_code in AWAITED
        if awaits_others and is_explained:
            continue  # `no_leader` and `silent` report the cause.
        lag = min(lags.get(node_id, 0), newest - status.index)
        if is_locked_out(status, state.leader):
            effect = "it answers no reads"
            if status.caught_up:
                effect = "its answers may be old"
            text = f"{node_id} cannot connect to a leader, as a key or certificate is"
            yield finding("locked_out", f"{text} refused. So {effect}")
        elif not status.caught_up:
            yield rules.not_caught_up(node_id, status.waiting_for)
        elif rules.LAGGING in status.degraded:
            continue  # `complaints` reports this lag, as a duration.
        elif far_behind := rules.behind(node_id, lag):
            yield far_behind
        elif LEADER_SILENT in status.degraded and state.leader is not None:
            text = f"{node_id} hears no leader, but others do: its answers may be old"
            yield finding(LEADER_SILENT, text)


def complaints(state: ClusterState) -> Iterator[Finding]:
    """Report the problems in each replica's ``degraded``, the most important first."""
    conflicts, users = conflicts_of(state), in_use(state)
    found = [
        one
        for status in state.statuses
        for one in rules.complaints(status.node_id, status.degraded, status.reasons)
        # Skip a complaint that a replica belongs to another cluster if the module
        # `clusters` covers it. That module knows which replicas have the wrong data.
        if not (one.code == OTHER_CLUSTER and (conflicts or status.node_id in users))
    ]
    yield from sorted(found, key=lambda one: list(COMPLAINTS).index(one.code))


def unreported(state: ClusterState) -> Iterator[Finding]:
    """Report replicas whose status lacks their free disk space or their clock.

    A value is missing if the replica's version is too old, or if the replica cannot
    read its disk.

    If the replicas run different versions, old replicas are skipped here, because the
    check `versions` already gives the advice for them.

    A missing inode count is not reported. Version 0.1.0 never sends that count, so
    `doctor` would always fail there. But upgrade scripts start only if `doctor` passes.
    """
    is_mixed = len({status.version for status in state.statuses}) > 1
    silent: dict[str, list[str]] = {}
    for status in state.statuses:
        if is_mixed and not status.version:
            continue
        missing = ["free disk space"] if status.disk_free_bytes is None else []
        missing += ["clock"] if status.time_ms is UNSET else []
        if missing:
            silent.setdefault(in_words(missing), []).append(status.node_id)
    for what, ids in silent.items():
        text = f"not known, and so not checked: {what} of {listed(ids)}"
        if any(status.version for status in state.statuses):
            yield finding("not_reported", text)
        else:
            yield Finding("not_reported", text, "upgrade the replicas")


def disks(state: ClusterState) -> Iterator[Finding]:
    """Report disks that are slow, or nearly out of bytes or inodes."""
    for status in state.statuses:
        free = status.disk_free_bytes, status.disk_free_inodes
        yield from rules.scarce_room(status.node_id, status.degraded, *free)
        for slow in rules.slow_disk(status.node_id, status.sync_p99_ms):
            doubt = ". Its CPU limit may be the cause" if status.cpu_limit else ""
            yield replace(slow, text=slow.text + doubt)


def throttled(state: ClusterState) -> Iterator[Finding]:
    """Report replicas that are often throttled by their CPU limit."""
    for status in state.statuses:
        if (limit := status.cpu_limit) and limit.throttled_share >= THROTTLED_SHARE:
            yield finding(
                "cpu_throttled",
                f"{status.node_id}: it is throttled by its CPU limit of {limit.cores:g}"
                f" cores, which it reaches {limit.throttled_share:.0%} of the time",
            )


def clocks(state: ClusterState) -> Iterator[Finding]:
    """Report clock skew, but only for the two clocks that are furthest apart.

    That way, one wrong clock gives one finding.
    """
    timed = [r for r in state.replicas if r.status and r.status.time_ms is not UNSET]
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
    """Report instances that only some replicas can reach."""
    for status in state.statuses:
        for one in status.partly_reachable:
            text = f"{one.name} at {host_port(one.host, one.port)} is {one.cause}"
            yield finding("partly_reachable", text)


def backups(state: ClusterState) -> Iterator[Finding]:
    """Report that regular backups have stopped."""
    newest = max(state.all_statuses, key=lambda status: status.index, default=None)
    if newest and (last := newest.last_backup) and last.overdue:
        text = f"backups have stopped: the last one was saved {age(last.age_ms)}"
        yield finding(BACKUPS_STOPPED, f"{text}, at {last.at}")


def sidecars(state: ClusterState) -> Iterator[Finding]:
    """Report replicas that saw our request arrive from a service mesh's sidecar."""
    if ids := [s.node_id for s in state.statuses if s.client_address in SIDECARS]:
        yield finding(
            BEHIND_SIDECAR,
            f"{listed(ids)}: Istio's sidecar hides the addresses of clients. So all of"
            " Consul's clients count as one machine, and can replace or deregister each"
            " other's services, and a service without an address gets a wrong one",
        )


def consul_agents(state: ClusterState) -> Iterator[Finding]:
    """Report replicas that disagree on ``consul.agent_per_machine``."""
    shared = [s.node_id for s in state.statuses if not s.consul_agent_per_machine]
    if 0 < len(shared) < len(state.statuses):
        yield finding(
            "mixed_consul_agents",
            f"only some replicas give each machine a Consul agent of its own: through"
            f" {listed(shared)}, machines can still deregister each other's services",
        )


def versions(state: ClusterState) -> Iterator[Finding]:
    """Report mixed versions, and upgrades that wait to be finalized."""
    ids: dict[str, list[str]] = {}
    for status in state.statuses:
        version = status.version or "an older version"
        ids.setdefault(f"{version} (schema {status.schema})", []).append(status.node_id)
    understood = max((status.schema for status in state.statuses), default=0)
    # Skip replicas that have not caught up: they may not have reached the log entry
    # that finalizes the upgrade.
    written = max((s.written_schema for s in state.statuses if s.caught_up), default=0)
    if len(ids) > 1:
        named = "; ".join(f"{listed(those)}: {name}" for name, those in ids.items())
        yield finding("mixed_versions", f"versions differ: {named}")
    if state.leader and NONE_YET == written < understood:
        text = "this new cluster has not reached all of its members at once yet"
        if missing := [m.node_id for m in state.seen_by_leader if not m.connected]:
            text = f"{text}: {listed(missing)} cannot be reached"
        text = f"{text}. Until then some requests are refused, such as new policies"
        yield finding("members_unknown", text)
    elif len(ids) > 1 or not state.is_complete:
        return  # Do not advise finalizing, as some replicas may have another version.
    elif any(r.status and r.status.schema < understood for r in state.readers):
        # A read replica still runs an older version. A separate note reports that.
        return
    elif state.leader and 0 < written < understood:
        text = "all replicas are upgraded, but new features wait until you finalize"
        yield finding("upgrade_pending", text)


def even_voters(state: ClusterState) -> Iterator[Finding]:
    """Report an even number of voters, which is normal only while members change."""
    for status in state.statuses:
        voters = sum(member.votes for member in status.members)
        if status.node_id == state.leader and voters and voters % 2 == 0:
            spare = voters // 2 - 1
            text = f"{voters} replicas vote: {spare or 'none'} may fail, no more than"
            yield finding("even_voters", f"{text} with {voters - 1} replicas")
