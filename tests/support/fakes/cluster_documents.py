"""Answers of `GET /cluster`, for the commands that judge them."""

from collections.abc import Mapping

import msgspec

from registry.commands.asking.all_replicas import ClusterState, Replica
from registry.commands.asking.older_sentences import add_codes
from registry.wire.cluster import Cluster
from registry.wire.reading import read

IDS = ("a", "b", "c")


def status(node_id: str, **changes: object) -> Cluster:
    """Return the status of a replica in a healthy cluster, with changes.

    It is read as commands read it, so a sentence without codes is an older replica's.
    """
    healthy = {
        "node_id": node_id,
        "role": "leader" if node_id == "a" else "follower",
        "term": 3,
        "index": 9,
        "leader": "a",
        **members(),
        "cluster_id": "cafe",
        "version": "1.0",
        "schema": 4,
        "time_ms": 0,
        "disk_free_bytes": 2**34,
        "disk_free_inodes": 2**20,
        "sync_p99_ms": 2.0,
    }
    found = read(msgspec.json.decode(msgspec.json.encode(healthy | changes)), Cluster)
    add_codes(found)
    return found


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
    well = {"connected": True, "index": 9, "lag": 0}
    changed = (
        {"node_id": one, "http": f"http://{one}:8100", **well, **changes.get(one, {})}
        for one in IDS
    )
    return {"members": tuple(changed)}


CUT_OFF: dict[str, object] = {"connected": False}
