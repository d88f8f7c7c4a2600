"""Answers of `GET /cluster`, for the commands that judge them."""

from collections.abc import Mapping

import msgspec

from registry.commands.asking.all_replicas import (
    ClusterState,
    MemberStatus,
    Replica,
    ReplicaStatus,
)

IDS = ("a", "b", "c")
ALL = tuple(
    MemberStatus(node_id, f"http://{node_id}:8100", True, 9, 0) for node_id in IDS
)


def status(node_id: str, **changes: object) -> ReplicaStatus:
    """Return the status of a replica in a healthy cluster, with changes."""
    role = "leader" if node_id == "a" else "follower"
    healthy = ReplicaStatus(
        node_id,
        role,
        term=3,
        index=9,
        leader="a",
        members=ALL,
        cluster_id="cafe",
        version="1.0",
        schema=4,
        time_ms=0,
        disk_free_bytes=2**34,
        disk_free_inodes=2**20,
        sync_p99_ms=2.0,
    )
    return msgspec.structs.replace(healthy, **changes)


def cluster(
    changes: Mapping[str, dict[str, object] | str | None],
    clocks_s: Mapping[str, float] | None = None,
) -> ClusterState:
    """Return three replicas; a text is the reason why one does not answer."""
    replicas = []
    for node_id in IDS:
        change, clock_s = changes.get(node_id), (clocks_s or {}).get(node_id, 0.0)
        is_silent = isinstance(change, str)
        replicas.append(
            Replica(
                node_id,
                f"http://{node_id}:8100",
                None if isinstance(change, str) else status(node_id, **(change or {})),
                reason=str(change) if is_silent else "",
                clock_ahead_s=clock_s,
                clock_error_s=0.1,
            )
        )
    return ClusterState(tuple(replicas))


def members(**changes: dict[str, object]) -> dict[str, object]:
    """Return the members as one replica sees them, with changes."""
    changed = (
        msgspec.structs.replace(member, **changes.get(member.node_id, {}))
        for member in ALL
    )
    return {"members": tuple(changed)}


CUT_OFF: dict[str, object] = {"connected": False}
