"""Questions to the replicas of a bed, for tests of every kind of bed."""

import time
from collections.abc import Iterable

from bench.launchers.http import Reply, ask
from bench.launchers.load import Load
from bench.launchers.waiting import MAX_WAIT_S, wait_for
from tests.programs.chaos.bed import Bed

TRIED = "10.9.9.9"
BODY = {"name": "tried", "host": TRIED, "port": 80, "ttl_seconds": 0}


def leader_of(bed: Bed) -> str:
    """Wait until there is one that all agree on."""
    return wait_for(bed.leader, "a leader")


def others(bed: Bed, but: str) -> list[str]:
    """Return all replicas but this one."""
    return [node_id for node_id in bed.node_ids if node_id != but]


def urls(bed: Bed, node_ids: Iterable[str]) -> list[str]:
    """Return where those answer."""
    return [bed.url(node_id) for node_id in node_ids]


def write(bed: Bed, node_id: str) -> Reply:
    """Try to register TRIED."""
    return ask(bed.url(node_id), "/register", method="POST", body=BODY)


def fastest_write_s(bed: Bed, node_id: str) -> float:
    """Return how long the fastest of some writes took."""
    took_s = []
    for _ in range(4):
        began_s = time.monotonic()
        reply = write(bed, node_id)
        took_s.append(time.monotonic() - began_s)
        assert reply.status == 200, (took_s, reply.status, reply.body)
    return min(took_s)


def hears(bed: Bed, node_id: str, leader: str) -> bool:
    """Whether it comes to know, soon, of a write that is made at the leader."""
    written = write(bed, leader)
    assert written.status == 200
    path = f"/services?limit=1&min_index={written.index}"
    return ask(bed.url(node_id), path).status == 200


def judge(load: Load, bed: Bed, *, ready_s: float = MAX_WAIT_S) -> None:
    """All come back, and all that the load was told is true there."""
    bed.wait_ready(deadline_s=ready_s)
    for node_id in bed.node_ids:
        load.verify(bed.url(node_id))
