"""Finds replicas whose data is from another cluster, or has diverged."""

import re
from collections.abc import Collection, Iterable, Iterator

from registry.commands.asking.all_replicas import ClusterState
from registry.diagnosis.replica_rules import OTHER_HISTORY
from registry.support.wording.enumerations import in_words, listed
from registry.wire.advice import OTHER_CLUSTER, finding
from registry.wire.cluster import Cluster
from registry.wire.findings import Finding

# Matches the id of a restored cluster: a checksum of the restored state, eight more
# digits, and the index at which the cluster's log begins. Older versions wrote random
# digits instead of the checksum.
_RESTORED = re.compile(r"([0-9a-f]{8})[0-9a-f]{8}-[0-9a-f]+")
# What a pod of a StatefulSet advertises: NAME-0.HEADLESS-SERVICE.NAMESPACE.svc.
_POD_URL = re.compile(
    r"https?://(?P<name>[a-z0-9-]+)-\d+\.[a-z0-9-]+\.(?P<namespace>[a-z0-9-]+)\.svc[.:]"
)


def clusters(state: ClusterState) -> Iterator[Finding]:
    """Report replicas whose data belongs to different clusters."""
    conflicts, users = conflicts_of(state), in_use(state)
    for keep, *emptied in _copies(state, conflicts):
        yield _restored_apart(state, keep, emptied)
        conflicts = _without(conflicts, emptied)
        if not conflicts:
            return
    if differ := list(_restores_differ(state, conflicts)):
        yield from differ
        return
    seen: set[str] = set()
    asked = {status.node_id for status in state.statuses}
    for one in sorted(conflicts, key=lambda one: (-len(conflicts[one]), one)):
        others = conflicts[one] - seen
        if one in users or not others:
            continue
        seen.add(one)
        if others <= users and _is_just_restored(state, one):
            yield _restored_beside(one, sorted(users))
        elif others <= users:
            text = f"{one} has data of another cluster, so the others refuse it"
            yield finding(OTHER_CLUSTER, text)
        else:
            text = f"{one} has data of another cluster than {in_words(sorted(others))}"
            text = f"{text}, so they refuse each other"
            if {one, *others} <= asked:
                yield finding("clusters_differ", text)
            else:
                yield finding("clusters_not_compared", text)
    if conflicts:
        return
    ids = {status.cluster_id for status in state.statuses if status.cluster_id}
    reported = [s.node_id for s in state.statuses if OTHER_CLUSTER in s.degraded]
    if by := [node_id for node_id in reported if node_id in users]:
        # Older versions do not say which replica they refuse.
        text = "a replica has data of another cluster, so it is refused by"
        yield finding(OTHER_CLUSTER, f"{text} {in_words(by)}")
    elif len(ids) > 1 and not reported:
        text = f"these replicas belong to {len(ids)} clusters: {listed(sorted(ids))}"
        yield from _members_alone(state)
        yield finding("two_clusters", text)


def _members_alone(state: ClusterState) -> Iterator[Finding]:
    """Report members of a working cluster that were started without their peers."""
    for one in (status for status in state.statuses if len(status.members) == 1):
        others = sorted(
            status.node_id
            for status, member in state.views
            if member.node_id == one.node_id != status.node_id
            and status.cluster_id != one.cluster_id
            and status.hears_leader
        )
        if others:
            text = f"{one.node_id} runs alone, with a catalog of its own, although it"
            text = f"{text} is a member of the cluster of {in_words(others)}"
            yield finding("member_alone", text, node_id=one.node_id)


def histories(state: ClusterState) -> Iterator[Finding]:
    """Report diverged replicas that we know of only through their peers.

    A replica has diverged if its Raft log and its peers' logs each have writes that the
    other side lacks. Only the side without a leader reports this in its ``degraded``
    field. But we can query that side only if --url names it, because the replicas on
    the leader's side refuse a diverged replica before they learn its address.
    """
    if any(OTHER_HISTORY in status.degraded for status in state.statuses):
        return  # `complaints` reports this case.
    asked = {status.node_id for status in state.statuses}
    refusing: dict[str, list[str]] = {}
    for status, member in state.views:
        if member.node_id not in asked and OTHER_HISTORY in member.trouble_codes:
            refusing.setdefault(member.node_id, []).append(status.node_id)
    for node_id, by in refusing.items():
        lack = "lacks" if len(by) == 1 else "lack"
        text = f"{node_id} has acknowledged writes that {in_words(by)} {lack}, and the"
        text = f"{text} other way round. Disks were probably restored from old images"
        yield finding("histories_differ", text)


def _without(conflicts: dict[str, set[str]], gone: list[str]) -> dict[str, set[str]]:
    """Return the conflicts that would remain if the replicas in ``gone`` were wiped."""
    left = {one: conflicts[one] - {*gone} for one in conflicts if one not in gone}
    return {one: others for one, others in left.items() if others}


def conflicts_of(state: ClusterState) -> dict[str, set[str]]:
    """Map each replica to its peers that belong to a different cluster than it does."""
    found: dict[str, set[str]] = {}
    for status, member in state.views:
        if OTHER_CLUSTER in member.trouble_codes:
            found.setdefault(status.node_id, set()).add(member.node_id)
            found.setdefault(member.node_id, set()).add(status.node_id)
    return found


def in_use(state: ClusterState) -> set[str]:
    """Return the ids of the replicas whose data is certainly in use.

    The replicas may belong to different clusters. Only the data of the cluster that has
    a leader is certainly in use. If no cluster has a leader, the result is empty: a
    replica that the others refuse may then hold the only copy of the catalog.
    """
    led = {
        status.cluster_id
        for status in state.statuses
        if status.hears_leader and status.caught_up
    }
    return {s.node_id for s in state.statuses if {s.cluster_id} == led}


# -- restoring a snapshot on several machines starts a separate cluster on each


def _copies(state: ClusterState, conflicts: Iterable[str]) -> Iterator[list[str]]:
    """Yield each group of replicas that were restored from the same state.

    ``conflicts`` are the replicas that refuse each other. Of these, we consider the
    replicas that are still in Raft term 0. They have had no election, so nothing was
    written since their restore.

    All replicas of a group therefore have the same data. It is safe to keep one of them
    and to wipe the rest, whatever data the replicas outside the group have.
    """
    same: dict[str, list[str]] = {}
    for status in state.statuses:
        if status.node_id in conflicts and (first := _first_state(status)):
            same.setdefault(first, []).append(status.node_id)
    yield from (sorted(ids) for ids in same.values() if len(ids) > 1)


def _restored_apart(state: ClusterState, keep: str, others: list[str]) -> Finding:
    """Advise keeping one replica's restored state, and wiping the other replicas."""
    text = f"the same state was restored on {in_words([keep, *others])}. Each restore"
    text = f"{text} began a cluster of its own, so they refuse each other. Nothing was"
    text = f"{text} written since"
    return finding("restored_apart", text, keep=keep, empty=_commands(state, others))


def _restores_differ(
    state: ClusterState, conflicts: Collection[str]
) -> Iterator[Finding]:
    """Report replicas that refuse each other because each of them was restored.

    They may have been restored from different snapshots, so the advice says how to
    compare their data. Nothing is reported unless all replicas in ``conflicts`` were
    restored.
    """
    restored = [one for one in state.statuses if one.node_id in conflicts]
    if len(restored) < max(2, len(conflicts)) or not all(map(_first_state, restored)):
        return
    keep, *others = sorted(one.node_id for one in restored)
    text = f"a state was restored on each of {in_words([keep, *others])}, perhaps not"
    text = f"{text} the same. Each restore began a cluster of its own, so they refuse"
    text = f"{text} each other"
    yield finding("restores_differ", text, keep=keep, empty=_commands(state, others))


def _is_just_restored(state: ClusterState, node_id: str) -> bool:
    """True if this replica holds a restored state that no cluster has used yet."""
    return any(one.node_id == node_id and _first_state(one) for one in state.statuses)


def _restored_beside(node_id: str, running: list[str]) -> Finding:
    """Report that a running cluster refuses a restored replica.

    The running cluster may have started empty, so its data is not necessarily the right
    data. The operator must choose whether to keep the restored replica or the running
    cluster.
    """
    others = in_words(running)
    text = f"a state was restored on {node_id}, but another cluster runs on {others}"
    text = f"{text}, and refuses it"
    return finding("restored_beside", text, node_id=node_id, others=others)


def _first_state(status: Cluster) -> str:
    """Return the checksum of a replica's restored state.

    The result is empty if the replica was not restored, or if its state may have
    changed since the restore.
    """
    restored = _RESTORED.fullmatch(status.cluster_id)
    return restored[1] if restored and status.term == 0 else ""


def _commands(state: ClusterState, node_ids: list[str]) -> str:
    """Return the commands that empty the disks of these replicas, and only of these."""
    if namespace := _namespace(state, node_ids):
        claims = " ".join(f"data-{node_id}" for node_id in node_ids)
        kubectl = f"kubectl -n {namespace} delete"
        return (
            f"`{kubectl} pvc {claims} --wait=false &&"
            f" {kubectl} pod {' '.join(node_ids)}`"
        )
    return (
        f"on {in_words(node_ids)} only: `systemctl stop service-registry && rm -rf"
        " /var/lib/service-registry/* && systemctl start service-registry` (adapt the"
        " commands and the data directory to your installation)"
    )


def _namespace(state: ClusterState, node_ids: list[str]) -> str | None:
    """Return the Kubernetes namespace of these replicas; None if they are not pods."""

    def are_pods_of(name: str) -> bool:
        return all(re.fullmatch(rf"{name}-\d+", node_id) for node_id in node_ids)

    for _, member in state.views:
        if (pod := _POD_URL.match(member.http)) and are_pods_of(pod["name"]):
            return pod["namespace"]
    # The pods advertise addresses that do not show their namespace. Do not guess it, as
    # the suggested command could delete the volumes of another installation.
    return "NAMESPACE" if are_pods_of("service-registry") else None
