"""The table of docs/operations/sizing.md: `sizing`.

Two cores cannot play a large platform. So the checks are measured at each size without
clients, and the clients at two small sizes without checks. The rest is calculated.
"""

from collections.abc import Iterator
from contextlib import ExitStack
from math import ceil
from typing import NamedTuple

from bench.launchers.readers import read_replicas
from bench.runs.results import Figure, Outcome, cost
from bench.scenarios.health.scale import MAX_REAL, CheckedCluster, Roles
from bench.scenarios.read_replicas import play, secured_members
from bench.scenarios.sides import OURS
from bench.scenarios.stage import Stage

NAME = "sizing"
WORKLOAD = (
    "`registry bench` plays 2,000 and 6,000 instances through a read replica that is "
    "alone on a core. Then three members without clients check each size, as in "
    "`check-scale`. All have tokens and TLS. The advice is calculated from both"
)
SIZES, PLAYED = (1_000, 10_000, 20_000, 50_000, 100_000), (2_000, 6_000)
QUICK_SIZES, QUICK_PLAYED = (30,), (30, 60)
# How busy a process may be, and how much more memory than its use it gets.
USABLE_CORES, SPARE_MEMORY, MEMORY_STEP_MIB = 0.7, 1.5, 256


class Clients(NamedTuple):
    """What the clients of one more instance cost."""

    # At the replica that serves them.
    cores: float
    mb: float
    # At the leader, which commits their writes.
    leader_cores: float


class Advice(NamedTuple):
    """What a platform needs, so that any one replica may fail."""

    read_replicas: int
    member_cores: int
    member_mib: int
    read_replica_mib: int


def run(stage: Stage) -> Outcome:
    """Measure the clients and the checks, and calculate the advice."""
    clients, per_probe = _clients(stage), 0.0
    figures = [
        cost("clients of 1,000 instances", 1_000 * clients.cores, "cores"),
        cost("their connections", 1_000 * clients.mb, "MB"),
        cost("their writes at the leader", 1_000 * clients.leader_cores, "cores"),
    ]
    for count in sorted(stage.instances or (QUICK_SIZES if stage.quick else SIZES)):
        with ExitStack() as stack:
            cluster = CheckedCluster(stage, stack, OURS, count)
            list(cluster.costs())
        cores = cluster.cores
        if count <= MAX_REAL:
            per_probe = cores.workers / count
        else:  # A stand-in costs less than a probe.
            cores = cores._replace(workers=max(cores.workers, per_probe * count))
        figures += _row(count, cores, cluster.memory_mb, clients)
    return Outcome(NAME, WORKLOAD, figures=tuple(figures))


def advise(count: int, cores: Roles, memory_mb: Roles, clients: Clients) -> Advice:
    """Return what ``count`` instances need, from what their checks alone cost."""
    served, served_mb = count * clients.cores, count * clients.mb
    leader = cores.leader + count * clients.leader_cores
    member_mb = memory_mb.leader + memory_mb.workers
    readers = reader_mib = 0
    if leader + served / 2 <= USABLE_CORES:  # The two members that are left.
        leader, member_mb = leader + served / 2, member_mb + served_mb / 2
    else:
        needed = max(1, ceil(served / (USABLE_CORES - cores.follower)))
        readers = needed + 1
        reader_mib = _limit_mib(memory_mb.follower + served_mb / needed)
    # A leader with one core starts no worker, and probes by itself.
    is_one_enough = leader + cores.workers <= USABLE_CORES
    member_cores = 1 if is_one_enough else 1 + ceil(cores.workers / USABLE_CORES)
    return Advice(readers, member_cores, _limit_mib(member_mb), reader_mib)


def _limit_mib(used_mb: float) -> int:
    steps = SPARE_MEMORY * used_mb * 1e6 / 2**20 / MEMORY_STEP_MIB
    return MEMORY_STEP_MIB * ceil(steps)


def _clients(stage: Stage) -> Clients:
    few, many = QUICK_PLAYED if stage.quick else PLAYED
    found = []
    with secured_members(stage) as (cluster, token):
        for size in (few, many):
            with read_replicas(cluster) as readers:
                use, memory = play(stage, cluster, token, readers, readers[0], size)
            found.append((use.readers_s, memory / 1e6, use.leader_s))
    return Clients(*(max(0, b - a) / (many - few) for a, b in zip(*found, strict=True)))


def _row(count: int, cores: Roles, mb: Roles, clients: Clients) -> Iterator[Figure]:
    advice = advise(count, cores, mb, clients)
    workers = "workers, calculated" if count > MAX_REAL else "workers"
    for name, value, unit in (
        ("leader", cores.leader, "cores"),
        (workers, cores.workers, "cores"),
        ("follower", cores.follower, "cores"),
        ("memory of the leader and its workers", mb.leader + mb.workers, "MB"),
        ("memory of a follower", mb.follower, "MB"),
        ("advice, each member", advice.member_cores, "cores"),
        ("advice, a member's memory", advice.member_mib, "MiB"),
        ("advice, read replicas", advice.read_replicas, ""),
        ("advice, a read replica's memory", advice.read_replica_mib, "MiB"),
    ):
        yield cost(f"{count:,}: {name}", value, unit)
