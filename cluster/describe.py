"""Builds a replica's status: its role, the leader, what it waits for, what is wrong."""

from collections.abc import Callable
from dataclasses import replace

from cluster.config import ClusterConfig
from cluster.identity import Standing, first_index
from cluster.ledger import raises_schema
from cluster.raft import library
from cluster.raft.hello import REFUSALS
from cluster.raft.high_water import HIGH_WATER_DAMAGED
from cluster.raft.missing_files import FILES_MISSING
from cluster.raft.node import RaftNode
from cluster.status import (
    LAGGING,
    OTHER_CLUSTER,
    OTHER_HISTORY,
    OUT_OF_REACH,
    REMOVED,
    ROLLED_BACK,
    ClusterView,
    Glance,
    MemberView,
    Role,
    Trouble,
    TroubleCode,
    WaitingCode,
    other_cluster_text,
    other_history_text,
)
from cluster.upgrade import NONE_YET

LEADER_SILENT_S = 1.0
# A disk write that hangs this long is reported as `disk_hangs`. If the write still
# hangs after DISK_HANGS_S, the process ends.
HANG_REPORTED_S = 3.0
# `may_apply` looks for a certain kind of entry among the log entries that are not
# applied yet. If there are more unapplied entries than this, it skips the search, and
# assumes that such an entry exists.
MAX_SEARCHED_ENTRIES = 64


def before_start(config: ClusterConfig, *, stopping: bool) -> ClusterView:
    """Return the status of a replica that is still reading its disk."""
    return ClusterView(
        node_id=config.node_id,
        cluster_id="",
        epoch=0,
        role=Role.FOLLOWER,
        term=0,
        leader=None,
        applied_index=0,
        commit_index=0,
        last_index=0,
        caught_up=False,
        contact_age_s=None,
        stopping=stopping,
        waiting_for="its data directory to be read",
        waiting_code=WaitingCode.DATA_DIRECTORY,
        degraded=(),
        members=(),
        recovered=False,
    )


def glance(node: RaftNode) -> Glance:
    """Return the fast-changing part of the status: role, term, and progress."""
    core = node.core
    return Glance(
        role=Role.LEADER if core.is_leader else Role.FOLLOWER,
        term=core.term,
        applied_index=node.ledger.index,
        caught_up=_may_answer(node),
    )


def describe(
    node: RaftNode, *, stopping: bool, readers: tuple[MemberView, ...] = ()
) -> ClusterView:
    """Return the status of a replica that has read its disk and runs Raft."""
    core, identity, nearness = node.core, node.identity, node.nearness
    lag_s = nearness.lag_s() or 0.0
    voters = identity.member_list.voters
    me = MemberView(
        node_id=identity.node_id,
        advertise=node.config.advertise,
        connected=True,
        applied_index=node.ledger.index,
        contact_age_s=0.0,
        schema=node.config.schema,
        address=node.config.address,
    )
    members = sorted([me, *node.peers.status()], key=lambda one: one.node_id)
    for place, member in enumerate(members):
        votes, trouble = member.node_id in voters, _trouble(node, member.node_id)
        # Copying a `MemberView` is slow, so copy only those that change.
        if (votes, trouble) != (member.votes, member.trouble):
            members[place] = replace(member, votes=votes, trouble=trouble)
    waiting_code, waiting_for = _waiting_for(node)
    return ClusterView(
        node_id=identity.node_id,
        cluster_id=identity.cluster_id,
        epoch=identity.epoch,
        role=Role.LEADER if core.is_leader else Role.FOLLOWER,
        term=core.term,
        leader=core.leader,
        applied_index=node.ledger.index,
        commit_index=core.commit_index,
        last_index=node.journal.last_index,
        caught_up=_may_answer(node),
        contact_age_s=_state_age_s(node),
        stopping=stopping,
        waiting_for=waiting_for,
        waiting_code=waiting_code,
        degraded=_degraded(node),
        members=tuple(members),
        written_schema=node.ledger.min_schema,
        may_schema_rise=_may_schema_rise(node),
        lag_s=lag_s if lag_s > node.config.timing.near_s else 0.0,
        lags_behind_majority=nearness.is_lagging and nearness.is_majority_near(),
        began_empty_s=_began_empty_s(node),
        outdated_peers=node.gateway.outdated_peers(voters),
        non_members=node.peers.non_members(),
        readers=readers,
    )


def awaits_schema(node: RaftNode) -> bool:
    """True while requests must wait for a new cluster to agree on its first schema."""
    has_none = node.ledger.min_schema == NONE_YET < node.config.schema
    return has_none and not node.leader_contact.is_settled()


def _may_answer(node: RaftNode) -> bool:
    return node.leader_contact.caught_up and not awaits_schema(node)


def _may_schema_rise(node: RaftNode) -> bool:
    is_older = node.ledger.min_schema < node.config.schema
    return is_older and may_apply(node, raises_schema)


def may_apply(node: RaftNode, matches: Callable[[bytes], bool]) -> bool:
    """True if our log has an entry that is not applied yet and satisfies ``matches``.

    If too many entries are unapplied, they are not searched, and the result is True.
    """
    unapplied = node.journal.last_index - node.ledger.index
    return unapplied > MAX_SEARCHED_ENTRIES or (
        unapplied > 0
        and any(matches(entry[0]) for entry in node.journal.log[-unapplied:])
    )


def _began_empty_s(node: RaftNode) -> float | None:
    founded_s, cluster_id = node.founding.founded_s, node.identity.cluster_id
    if founded_s is None or not cluster_id or first_index(cluster_id) > 1:
        return None
    return library.now_s() - founded_s


def _state_age_s(node: RaftNode) -> float | None:
    """Return how old our state may be; None before any contact with a leader."""
    contact = node.leader_contact
    return contact.complete_age_s() if node.writer.lacks else contact.leader_age_s()


def _trouble(node: RaftNode, peer: str) -> Trouble | None:
    """If the handshake with a member was refused by either side, say why."""
    reason = node.peers.refusal_of(peer)
    if not reason:
        return None
    text = REFUSALS.get(reason, reason)
    if reason == OTHER_CLUSTER and node.leader_contact.caught_up:
        text = "it has a data directory of another cluster: empty that, and it joins"
    codes = (TroubleCode.HELLO_REFUSED, reason)
    return Trouble(": ".join((*codes, text)), codes)


def _stands_aside(node: RaftNode) -> bool:
    """True if this replica must wait for an operator to resolve conflicting logs.

    Two logs conflict if each has acknowledged writes that the other lacks. This replica
    must wait in either of two cases:

    1. Its log conflicts with the logs of a majority. Having a leader does not help
       here, because the replica may have elected itself. That can happen if its disk
       was restored from a time when it was the only voter.
    2. Its log conflicts with the log of any peer, and it has no recent contact with a
       leader.
    """
    others = len(node.peers.with_other_history())
    is_outvoted = 2 * others > 1 + len(node.peers.members)
    return is_outvoted or (others > 0 and not _hears_leader(node))


def _hears_leader(node: RaftNode) -> bool:
    age_s = _state_age_s(node)
    return age_s is not None and age_s <= LEADER_SILENT_S


def _waiting_for(node: RaftNode) -> tuple[str, str]:
    """Return what the replica waits for, as a code and in words."""
    if _stands_aside(node):
        peers = ", ".join(node.peers.with_other_history())
        text = f"an operator's choice: {other_history_text(peers)}"
        return WaitingCode.OPERATOR, text
    if _may_answer(node):
        return "", ""
    if node.removal.is_removed:
        me = node.config.node_id
        text = f"`registry member add {me}`, since it was removed from the cluster"
        return WaitingCode.MEMBERSHIP, text
    if refusals := node.peers.refusals():
        if {*refusals.values()} == {OTHER_CLUSTER}:
            text = other_cluster_text(", ".join(sorted(refusals)))
            return WaitingCode.EMPTY_DIRECTORY, f"an empty data directory: {text}"
        said = (f"{p} ({REFUSALS.get(r, r)})" for p, r in sorted(refusals.items()))
        return WaitingCode.ACCEPTANCE, "these peers to accept it: " + "; ".join(said)
    missing = ", ".join(node.peers.missing())
    out_of_reach = f"{OUT_OF_REACH}{missing}" if missing else ""
    if node.rollback.is_behind:
        text = f"the part of the log that its disk has lost{out_of_reach}"
        return WaitingCode.LOST_LOG, text
    if node.founding.is_awaiting_members:
        text = f"more members of its cluster (this disk was empty){out_of_reach}"
        return WaitingCode.MORE_MEMBERS, text
    if node.identity.standing is Standing.EMPTY or _is_alone_in_cluster(node):
        return WaitingCode.FOUNDING, f"all members, to found the cluster{out_of_reach}"
    if node.core.leader is not None:
        return WaitingCode.LEADER_LOG, "the leader's log"
    if node.identity.standing is Standing.JOINING:
        holders = "a leader of members that still hold the log (this disk was empty)"
        return WaitingCode.LEADER_WITH_LOG, f"{holders}{out_of_reach}"
    return WaitingCode.LEADER, f"a leader{out_of_reach}"


def _is_alone_in_cluster(node: RaftNode) -> bool:
    """True while too few members have joined our newly founded cluster.

    That is the case if no election was held yet, and the members that have our cluster
    id are not a majority. This replica counts as one of them.
    """
    peers, cluster_id = node.peers, node.identity.cluster_id
    hellos = [peers[name].hello for name in peers.members]
    others = sum(h is not None and h.cluster_id == cluster_id for h in hellos)
    return node.core.term == 0 and 2 * (1 + others) <= 1 + len(hellos)


def _degraded(node: RaftNode) -> tuple[str, ...]:
    codes, identity = set(node.peers.refusals().values()), node.identity
    # A peer may have refused our handshake because it believes that one of us was
    # removed from the cluster. Do not report that as a problem here. The removed member
    # may have been added again, and the peer may not know it yet.
    codes -= {REMOVED, "left"}
    codes.discard(OTHER_HISTORY)
    # If our log conflicts with a peer's log, add the problem code only if this replica
    # is the one that must wait for an operator. Otherwise it is up to that peer to
    # report the conflict.
    if _stands_aside(node):
        codes.add(OTHER_HISTORY)
    if node.rollback.is_behind:
        codes.add(ROLLED_BACK)
    if node.removal.is_removed:
        codes.add(REMOVED)
    codes.update(node.room.codes)
    if node.missing_files.names:
        codes.add(FILES_MISSING)
    if node.high_water.was_damaged(library.now_s()):
        codes.add(HIGH_WATER_DAMAGED)
    if node.compaction.is_failing:
        codes.add("snapshots_failing")
    if node.writer.hanging_s() > HANG_REPORTED_S:
        codes.add("disk_hangs")
    if node.leader_contact.caught_up and not _hears_leader(node):
        codes.add("leader_silent")
    if node.nearness.is_lagging:
        codes.add(LAGGING)
    is_joining = identity.node_id in (identity.joining or ())
    if identity.standing is Standing.JOINING or is_joining:
        codes.add("joining")
    return tuple(sorted(codes))


def counters(node: RaftNode) -> dict[str, float]:
    """Return the metrics: counters since the start, and sizes on the disk."""
    newest, room = node.compaction.newest, node.room
    free = {"disk_free_bytes": room.free_bytes, "disk_free_inodes": room.free_inodes}
    looked_at = {name: left for name, left in free.items() if left is not None}
    return {
        **looked_at,
        "snapshot_index": 0 if newest is None else newest.index,
        "snapshot_bytes": 0 if newest is None else newest.size_bytes,
        "syncs": node.writer.syncs,
        "slow_syncs": node.writer.slow_syncs,
        # Include the sync in progress; otherwise a sync that hangs would never show.
        "last_sync_seconds": max(node.writer.last_sync_s, node.writer.hanging_s()),
        "elections_won": node.elections_won,
        "pre_vote_rounds": node.election.rounds,
        "stale_messages": node.transport.stale_dropped + node.peers.stale_frames,
        "peers_refused": node.peers.refused,
        "snapshots_made": node.compaction.made,
        "snapshots_installed": node.compaction.installs,
        "snapshots_sent": node.sender.sent,
        "snapshots_rejected": node.receiver.rejected,
        "divergence_checks": node.divergence.compared,
        "rollbacks_found": node.rollback.found,
    }
