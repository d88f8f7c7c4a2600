"""Lets faults happen to a site, one after another, and returns the evidence.

A fault begins while a worker is in the middle of its turn, and lasts until another turn
has begun. The seed decides the order of the faults and the lengths of the turns.
"""

import math
import signal
import time
from collections.abc import Callable, Iterable, Sequence
from contextlib import ExitStack, suppress
from itertools import cycle
from pathlib import Path
from random import Random

from bench.launchers.cluster import ProcessCluster
from bench.launchers.replica import ReplicaProcess
from bench.launchers.waiting import wait_until
from tests.programs.chaos.beds.relay import Relays
from tests.programs.locks.judge import Evidence, Fault, violations
from tests.programs.locks.site import NODE_IDS, Site, running
from tests.programs.locks.worker import SERVICE, TTL_S
from tests.support.processes.background import Background

# A fault ends at the latest after this time. The judge then misses the next turn.
PROGRESS_S = 30.0
LOOK_S = 0.05

# Begins a fault for a site, its leader and the name of the holder. Returns its remedy.
Harm = Callable[[Site, ReplicaProcess, str], Callable[[], None]]


def _kill_leader(_site: Site, leader: ReplicaProcess, _holder: str):
    leader.kill()
    return leader.start


def _pause_leader(_site: Site, leader: ReplicaProcess, _holder: str):
    leader.send(signal.SIGSTOP)
    return lambda: leader.send(signal.SIGCONT)


def _cut_off_leader(site: Site, leader: ReplicaProcess, _holder: str):
    """All workers still reach it."""
    _cut(site.raft_links, leader.node_id, set(NODE_IDS) - {leader.node_id})
    return site.raft_links.heal


def _kill_holder(site: Site, _leader: ReplicaProcess, holder: str):
    site.workers[holder].kill()
    return site.workers[holder].start


def _pause_holder(site: Site, _leader: ReplicaProcess, holder: str):
    site.workers[holder].send(signal.SIGSTOP)
    return lambda: site.workers[holder].send(signal.SIGCONT)


def _cut_off_holder(site: Site, _leader: ReplicaProcess, holder: str):
    _cut(site.client_links, holder, NODE_IDS)
    return site.client_links.heal


def _cut_off_both(site: Site, leader: ReplicaProcess, holder: str):
    """The holder reaches only a leader that has lost its majority."""
    _cut(site.client_links, holder, set(NODE_IDS) - {leader.node_id})
    _cut_off_leader(site, leader, holder)

    def heal() -> None:
        site.raft_links.heal()
        site.client_links.heal()

    return heal


def _cut(links: Relays, one: str, others: Iterable[str]) -> None:
    for other in others:
        links.cut(one, other)
        links.cut(other, one)


HARMS: dict[str, Harm] = {
    "kill leader": _kill_leader,
    "pause leader": _pause_leader,
    "cut off leader": _cut_off_leader,
    "kill holder": _kill_holder,
    "pause holder": _pause_holder,
    "cut off holder": _cut_off_holder,
    "cut off holder and leader": _cut_off_both,
}


def plan(count: int, seed: int) -> list[str]:
    """Return the kinds of so many faults. All kinds are about equally frequent."""
    kinds = [*HARMS] * math.ceil(count / len(HARMS))
    return Random(seed).sample(kinds[:count], count)


def run(
    folder: Path, workers: Sequence[str], faults: Sequence[str], seed: int
) -> Evidence:
    """Stop at the first violation. Logs and ``events.txt`` stay in ``folder``."""
    random = Random(seed)
    # Each kind of fault hits each kind of worker in turn.
    victims = {kind: cycle(dict.fromkeys(workers)) for kind in HARMS}
    with running(folder, workers, seed) as site:
        evidence = Evidence(site.resource.events)
        try:
            with ExitStack() as readers:
                for replica in site.cluster if "leading" in workers else ():
                    readers.enter_context(_TagReader(replica, evidence))
                for kind in faults:
                    evidence.faults.append(
                        _happen(site, kind, next(victims[kind]), random)
                    )
                    if violations(evidence):
                        return evidence
            _last_turns(site)
        finally:
            lines = map(str, [*evidence.faults, *evidence.events])
            (folder / "events.txt").write_text("\n".join(lines))
    return evidence


def _happen(site: Site, kind: str, victim: str, random: Random) -> Fault:
    cluster, resource = site.cluster, site.resource
    leader = cluster.leader()
    others = ProcessCluster({one.node_id: one for one in cluster.others(leader)})
    term = _term(leader)
    # Some holders release during an election, and some renew across it.
    stays_s = math.inf if "holder" in kind else random.uniform(0, 1.5 * TTL_S)
    with resource.holder(victim, stays_s=stays_s) as hit:
        remedy = HARMS[kind](site, leader, hit.worker)
    terms = _term(others.leader()) - term if "leader" in kind else 0
    _wait(lambda: resource.fence > hit.fence)
    if "leader" in kind:  # That turn may have been granted before the fault.
        _wait_for_next_turn(site)
    healed_s = time.monotonic()
    remedy()
    if "holder" in kind and kind != "kill holder" and victim != "command":
        lost = ("lost", hit.worker, hit.fence)
        _wait(lambda: any(event[1:] == lost for event in resource.events), 5 * TTL_S)
    cluster.wait_ready()
    _wait_for_next_turn(site)
    return Fault(kind, hit.worker, hit.fence, hit.at_s, healed_s, terms)


def _term(replica: ReplicaProcess) -> int:
    return int(str(replica.told("term")))


def _wait_for_next_turn(site: Site) -> None:
    fence = site.resource.fence
    wait_until(lambda: site.resource.fence > fence, "a turn", deadline_s=PROGRESS_S)


def _wait(condition: Callable[[], bool], deadline_s: float = PROGRESS_S) -> None:
    with suppress(AssertionError):  # The judge says what is missing.
        wait_until(condition, "", deadline_s=deadline_s)


def _last_turns(site: Site) -> None:
    """Every worker must get one more turn, whatever has happened to it."""
    site.resource.is_closing = True
    for worker in site.workers.values():
        assert worker.process.wait(PROGRESS_S) == 0, worker.log.read_text()


class _TagReader(Background):
    """Reads the service's list at one replica, also while that is cut off."""

    def __init__(self, replica: ReplicaProcess, evidence: Evidence) -> None:
        super().__init__("tags")
        self._replica = replica
        self._leaders = evidence.leaders

    def run(self) -> None:
        while not self.is_over:
            reply = self._replica.get(f"/services/{SERVICE}?status=all&stale=true")
            if reply is not None and reply.status == 200:
                listed = reply["instances"]
                ports = [i["port"] for i in listed if "leader" in i.get("tags", ())]
                self._leaders.append(tuple(ports))
            self.pause(LOOK_S)
