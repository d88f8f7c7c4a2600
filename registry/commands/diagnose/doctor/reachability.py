"""Checks which replicas run and reach each other, and whether there is a leader."""

from collections.abc import Iterator
from urllib.parse import urlsplit

from msgspec import UnsetType

from registry.client.asking import reasons
from registry.client.asking.addresses import URL_SETTING
from registry.client.asking.reasons import NOT_LISTENING, UNKNOWN_HOST
from registry.client.authorities import CA_SETTING
from registry.client.credentials import FILE_SETTING
from registry.commands.asking.all_replicas import (
    CERTIFICATE_SETTING,
    ClusterState,
    Replica,
)
from registry.commands.diagnose.doctor.clusters import conflicts_of, in_use
from registry.commands.diagnose.doctor.security import is_certificate_refused
from registry.diagnosis import replica_rules as rules
from registry.support.names.addresses import is_loopback, split_host_port
from registry.support.wording.enumerations import listed
from registry.wire.advice import ADVICE, finding
from registry.wire.cluster import Cluster, Member, TroubleCode, WaitingCode
from registry.wire.findings import Finding

DUPLICATE = "duplicate_id"
READER_NOT_ASKED = "read_replica_not_asked"
NO_ANSWER = reasons.reason(TimeoutError())
# While a replica reports one of these codes, any replica's disk may hold the only copy
# of some writes, so the doctor must not advise emptying a disk.
HOLDS_ONLY_COPY = frozenset({rules.OTHER_HISTORY, "rolled_back"})
DISK_WAS_EMPTY = (WaitingCode.MORE_MEMBERS, WaitingCode.LEADER_WITH_LOG)
# The texts for a replica that we cannot ask because one of our settings is missing. The
# dict key is that setting. The value has two texts: what we lack, and the advice for
# the user.
LACKING = {
    FILE_SETTING: (
        "no token that they know",
        f"set {FILE_SETTING} to a token file, or use --token-file; the file may be"
        " /dev/stdin",
    ),
    CA_SETTING: (
        "no certificate authority that we could verify them with",
        f"set {CA_SETTING} to the file of their certificate authority, or use"
        " --ca-file",
    ),
    URL_SETTING: (
        "no https address for our token",
        f"put their https addresses into --url or {URL_SETTING}",
    ),
    CERTIFICATE_SETTING: (
        "no certificate that they accept from clients",
        "run `registry doctor` on each one's machine, where it needs no certificate",
    ),
}


def no_leader(state: ClusterState) -> Iterator[Finding]:
    """Explain why there is no leader."""
    # The list of members can be empty, as a read replica that never had a feeder knows
    # no members.
    if state.leader is not None or not state.replicas:
        return
    total, down = len(state.replicas), not_running(state)
    running, needed = total - len(down), total // 2 + 1
    empty = [s.node_id for s in state.statuses if s.waiting_code in DISK_WAS_EMPTY]
    if not running:  # Only read replicas have responded.
        text = "no member answers here or reaches a read replica, so it is unknown"
        yield finding("members_out_of_reach", f"{text} whether they run")
    elif is_new(state):
        yield rules.not_founded(running, total)
    elif running < needed:
        text = f"no quorum: {running} of {total} replicas run, and {needed} are needed"
        can_read = any(status.caught_up for status in state.all_statuses)
        text = f"{text}. {rules.without_majority(can_read=can_read)}"
        yield finding("no_quorum", text, replicas=listed(down))
    elif empty and running - len(empty) < needed:
        text = f"{listed(empty)} came back with empty disks: the replicas that have"
        yield finding("majority_lost", f"{text} all writes are no longer a majority")
    elif not conflicts_of(state) and not may_have_leader(state):
        yield rules.NO_LEADER


def may_have_leader(state: ClusterState) -> bool:
    """True if the cluster may have a leader that we cannot see.

    That is the case if a majority of the replicas is running, but has not sent us a
    status.
    """
    silent = sum(replica.status is None for replica in state.replicas)
    return silent - len(not_running(state)) > len(state.replicas) // 2


def is_new(state: ClusterState) -> bool:
    """True if all responding replicas are still waiting to found the cluster."""
    return {status.waiting_code for status in state.statuses} == {WaitingCode.FOUNDING}


def not_running(state: ClusterState) -> list[str]:
    """Return the replicas that show no sign of life, neither to us nor to a peer."""
    unauthenticated = _unauthenticated(state)
    return [
        r.node_id
        for r in state.replicas
        if not (r.status or r.missing_setting or "certificate" in r.reason)
        and not _peers_in_contact(state, r.node_id)
        and r.node_id not in unauthenticated
    ]


def silent(state: ClusterState) -> Iterator[Finding]:
    """Report replicas that do not respond to us."""
    unauthenticated = _unauthenticated(state)
    for replica in state.replicas:
        if replica.status or replica.missing_setting:
            continue
        at = f" at {replica.url}" if replica.url else ""
        reason = replica.reason if at else _trouble(state, replica) or replica.reason
        text = f"{replica.node_id} does not answer{at}: {reason}"
        if "certificate" in replica.reason:
            text = f"{replica.node_id} cannot be asked{at}: {replica.reason}"
            yield finding("bad_certificate", text)
        elif replica.node_id in unauthenticated:
            continue
        elif by := _peers_in_contact(state, replica.node_id):
            # If the replica has no URL, `not_asked` reports it instead.
            if replica.url:
                yield _silent_here(state, replica, f"{listed(by)} can reach it")
        # If no member has responded and no leader is known, `no_leader` reports the
        # problem instead.
        elif state.statuses or state.leader:
            yield from _down(state, replica, text)


def _trouble(state: ClusterState, replica: Replica) -> str:
    """Return why a peer cannot connect to this replica; empty if no peer says why."""
    return next((m.trouble for _, m in state.views if m.node_id == replica.node_id), "")


def _down(state: ClusterState, replica: Replica, text: str) -> Iterator[Finding]:
    node_id = replica.node_id
    if _may_have_newer_writes(state, node_id):
        text = f"{text}. It is unknown whether its disk has writes that the others lack"
        text = f"{text}, as it has not greeted them since they started"
    if is_new(state):
        yield finding("not_yet_started", text)
    elif node_id in (left_out := _left_out(state)):
        rest = " ".join(r.node_id for r in state.replicas if r.node_id not in left_out)
        advice = ADVICE["left_out"].format(members=rest)
        yield Finding("replica_down" if replica.url else "not_started", text, advice)
    elif not replica.url and state.leader is not None:
        never_ran = ADVICE["never_ran"].format(node_id=node_id)
        advice = _for_pod(state, node_id) or ADVICE["not_started"]
        yield Finding("not_started", text, f"{advice}. {never_ran}")
    elif advice := _for_pod(state, node_id):
        yield Finding("replica_down", text, advice)
    else:
        is_safe = _can_be_replaced(state, node_id)
        or_empty = ", or on an empty one if its data is lost" if is_safe else ""
        yield finding("replica_down", text, or_empty=or_empty)


def _left_out(state: ClusterState) -> set[str]:
    """Return the voters that are down, and that are in no replica's peer settings.

    This happens when pods or machines were removed, but their replicas are still
    members of the cluster.
    """
    outdated = (status.outdated_peers for status in state.witnesses)
    return set(not_running(state)).intersection(*outdated) if state.leader else set()


def _for_pod(state: ClusterState, node_id: str) -> str:
    """Return the advice for a replica that is down in Kubernetes; empty elsewhere.

    Kubernetes is recognized by the `.svc` host names that replicas advertise with our
    manifests. So this also works if the doctor runs outside Kubernetes.
    """
    hosts = (urlsplit(member.http).hostname for _, member in state.views)
    if not any(".svc." in f"{host}." for host in hosts):
        return ""
    advice = ADVICE["pod_down"].format(node_id=node_id)
    # Suggest replacing the pod's volume only if the cluster has a leader. Without a
    # leader, we cannot rule out that this volume holds the only copy of some writes.
    return f"{advice}. {ADVICE['volume_lost']}" if state.leader else advice


def _greeted(state: ClusterState, node_id: str) -> set[bool | UnsetType]:
    """Return what the peers say on whether this replica has connected to them.

    A peer says True if this replica has connected to it since the peer started, and
    False if not. For a peer whose version is too old to say, the value is UNSET.
    """
    return {m.greeted for by, m in state.views if m.node_id == node_id != by.node_id}


def _may_have_newer_writes(state: ClusterState, node_id: str) -> bool:
    """True if this replica's disk may have writes that the others lack.

    The peers may have been started from outdated disks. So we assume that this replica
    may have newer writes if it has not connected to any peer since that peer started.
    """
    has_begun = any(status.cluster_id and status.term for status in state.statuses)
    return has_begun and _greeted(state, node_id) == {False}


def _can_be_replaced(state: ClusterState, node_id: str) -> bool:
    """True if this replica's disk is certain to hold no write that the others lack."""
    reported = {code for status in state.statuses for code in status.degraded}
    return (
        state.leader is not None
        and True in _greeted(state, node_id)
        and reported.isdisjoint(HOLDS_ONLY_COPY)
    )


def _silent_here(state: ClusterState, replica: Replica, others: str) -> Finding:
    """Make the finding for a replica that its peers can reach, but we cannot."""
    node_id, url = replica.node_id, replica.url
    # No member responded: from this network, perhaps only read replicas can be reached.
    if not state.statuses:
        text = f"{node_id}: not asked at {url} ({replica.reason}); {others}"
        return Finding("not_asked", text, ADVICE["members_out_of_reach"])
    if replica.reason.startswith(UNKNOWN_HOST):
        text = f"{node_id}: not asked at {url}, as {replica.reason}; {others}"
        return Finding("not_asked", text, ADVICE["out_of_reach"])
    if _is_local_elsewhere(state, replica):
        text = f"{node_id}: not asked at {url}, as this address leads elsewhere from"
        return Finding("not_asked", f"{text} here; {others}", ADVICE["no_address"])
    text = f"{node_id} does not answer at {url}: {replica.reason}; {others}"
    if replica.reason == NO_ANSWER:
        return Finding("out_of_reach", text, ADVICE["no_answer"])
    return finding("out_of_reach", text)


def outdated_names(state: ClusterState) -> Iterator[Finding]:
    """Report host names that still resolve to a replica's former address."""
    for replica in state.replicas:
        if replica.ip_address:
            text = f"{replica.node_id} answers at {replica.ip_address}, but not at"
            yield finding("outdated_name", f"{text} {replica.url}")


def outdated_peers(state: ClusterState) -> Iterator[Finding]:
    """Report replicas whose list of peers lacks some voters.

    Replicas that lack the same voters share one finding.
    """
    lacking: dict[str, list[str]] = {}
    for status in state.statuses:
        if outdated := sorted({*status.outdated_peers} - _left_out(state)):
            lacking.setdefault(listed(outdated), []).append(status.node_id)
    for peers, ids in lacking.items():
        yield finding(
            "outdated_peers",
            f"{listed(ids)}: SERVICE_REGISTRY_PEERS lacks the present address of"
            f" {peers}. A restart works, but an empty disk or a rollback needs the"
            " right peers",
        )


def non_members(state: ClusterState) -> Iterator[Finding]:
    """Report replicas that run but are not members: not yet added, or removed."""
    members = [one.node_id for one in state.seen_by_leader]
    refused = {one for status in state.statuses for one in status.non_members}
    # The advice is a `registry member set` command, which must list all members to
    # keep. Leave out a member that has no vote and has never connected, because its id
    # may be mistyped.
    known = [one.node_id for one in state.seen_by_leader if one.votes or one.greeted]
    if members and (waiting := sorted(refused - {*members})):
        verb = (
            "runs, but is no member" if len(waiting) == 1 else "run, but are no members"
        )
        text = f"{listed(waiting)} {verb}, so the cluster has only {len(members)}"
        yield finding("non_members", text, members=" ".join([*known, *waiting]))


def _peers_in_contact(state: ClusterState, node_id: str) -> list[str]:
    """Return the peers that can tell that this replica is running.

    Such a peer either gets messages from the replica, or reports that a connection with
    the replica was refused in the handshake.
    """
    return [
        status.node_id
        for status, member in state.views
        if member.node_id == node_id != status.node_id
        if rules.is_heard(member.connected, member.contact_age_ms)
        or TroubleCode.HELLO_REFUSED in member.trouble_codes
    ]


def _unauthenticated(state: ClusterState) -> set[str]:
    """Return the replicas that run, but whose Raft key or certificate is refused."""
    return {member.node_id for _, member in state.views if _is_unauthenticated(member)}


def is_locked_out(status: Cluster, leader: str | None) -> bool:
    """True if this replica cannot reach the leader due to a Raft key or certificate.

    If no leader is known, the result is True only if a refused Raft key or certificate
    keeps this replica from reaching every other member.
    """
    others = [one for one in status.members if one.node_id != status.node_id]
    needed = [one for one in others if leader in (None, one.node_id)]
    return bool(needed) and all(
        not one.connected and _is_unauthenticated(one) for one in needed
    )


def _is_unauthenticated(member: Member) -> bool:
    lacks_key = TroubleCode.NOT_AUTHENTICATED in member.trouble_codes
    return is_certificate_refused(member) or (lacks_key and not member.connected)


def _is_local_elsewhere(state: ClusterState, replica: Replica) -> bool:
    """True if we missed the replica because its URL is local to another machine.

    The replica advertises a loopback URL, but nothing listens there on our machine, and
    the replica's Raft address is not a loopback address. This happens if the replica
    runs in a container whose port is published to the container's host.
    """
    host = urlsplit(replica.url).hostname or ""
    raft = next((m.raft for _, m in state.views if m.node_id == replica.node_id), "")
    is_here = is_loopback((split_host_port(raft) or ("", 0))[0])
    return replica.reason == NOT_LISTENING and is_loopback(host) and not is_here


def not_asked(state: ClusterState) -> Iterator[Finding]:
    """Report running replicas that we cannot ask (no credentials, or no address)."""
    missing = (r.missing_setting for r in state.replicas if r.missing_setting)
    for setting in dict.fromkeys(missing):
        closed = [r.node_id for r in state.replicas if r.missing_setting == setting]
        what, advice = LACKING[setting]
        text = f"{listed(closed)}: not asked, as we have {what}"
        yield Finding("not_asked", text, advice)
    refused = {n for n, by in conflicts_of(state).items() if by <= in_use(state)}
    without_url = [
        r.node_id
        for r in state.replicas
        if not r.status and not r.url and r.node_id not in refused
    ]
    unauthenticated = _unauthenticated(state)
    if unknown := [
        node_id
        for node_id in without_url
        if node_id in unauthenticated or _peers_in_contact(state, node_id)
    ]:
        text = f"{listed(unknown)}: not asked, as no address is known"
        yield Finding("not_asked", text, ADVICE["no_address"])


def duplicates(state: ClusterState) -> Iterator[Finding]:
    """Report duplicate processes that use the id of a running member.

    The other replicas refuse a duplicate, but it takes the real member's place when
    that member restarts. We may not know the duplicate's address.
    """
    refusing: dict[str, list[str]] = {}
    for status, member in state.views:
        # A duplicate id is reported in two situations. If the reporting replica is
        # connected to the real member, it has refused a second process with that
        # member's id. If it is not connected, the reporting replica is itself the
        # duplicate. Skip that case, which the check `complaints` reports.
        if member.connected and DUPLICATE in member.trouble_codes:
            refusing.setdefault(member.node_id, []).append(status.node_id)
    for node_id, by in refusing.items():
        text = f"a second process runs as {node_id}, and is refused by {listed(by)}"
        yield finding(DUPLICATE, text)


def links(state: ClusterState) -> Iterator[Finding]:
    """Report each pair of running replicas that cannot connect to each other."""
    conflicts = conflicts_of(state)
    running = {status.node_id for status in state.statuses}
    # Collect the pairs in which one replica refuses the other's certificate. We skip
    # them below, because the check `certificates` reports them. Skip both directions,
    # as one of the two replicas may still show an older, different error.
    refused = {
        frozenset((status.node_id, member.node_id))
        for status, member in state.views
        if is_certificate_refused(member)
    }
    for status, member in state.views:
        if member.node_id in conflicts.get(status.node_id, ()):
            continue
        # Skip a connection that has no problem. Also skip one that was refused in the
        # handshake: the refused replica reports that itself, and the check `complaints`
        # shows it.
        if not member.trouble or TroubleCode.HELLO_REFUSED in member.trouble_codes:
            continue
        if frozenset((status.node_id, member.node_id)) in refused:
            continue
        text = f"{status.node_id} cannot reach {member.node_id} ({member.trouble})"
        if TroubleCode.NOT_AUTHENTICATED in member.trouble_codes:
            if member.connected:
                text = f"{text}. Open connections stay, but new ones fail"
            yield finding("not_authenticated", text)
        elif member.node_id in running:
            yield finding("no_link", text)


def strays(state: ClusterState) -> Iterator[Finding]:
    """Report addresses in --url that do not respond, and belong to no member.

    If any member fails to respond, nothing is reported, because an unresponsive address
    could then be a second address of that member.
    """
    if not state.is_complete:
        return
    for one in state.strays:
        text = f"{one.url} is no member's address, and was not checked: {one.reason}"
        if state.readers:  # The address may belong to a read replica that has gone.
            yield Finding(READER_NOT_ASKED, text)
        else:
            yield finding("stray_address", text)
