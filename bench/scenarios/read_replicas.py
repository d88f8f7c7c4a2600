"""What read replicas serve, and what they cost the leader: `read-replicas`."""

import asyncio
import os
import re
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import NamedTuple
from unittest.mock import patch

import uvloop

from bench.launchers.cluster import ProcessCluster
from bench.launchers.http import ask
from bench.launchers.readers import read_replicas
from bench.launchers.replica import ReplicaProcess
from bench.load import cores
from bench.load.meter import cpu_s
from bench.peers.ours import starting, tokens_file
from bench.peers.peer import SERVICE, Peer, Server
from bench.peers.processes import certificate
from bench.peers.words import RegistryWords
from bench.runs.results import Figure, Outcome, figure, ratio
from bench.scenarios.growth import rss_bytes
from bench.scenarios.ratios import disturbances, per_core, rates
from bench.scenarios.sides import Turns, fill, interleaved, pace, reading
from bench.scenarios.stage import Stage
from registry.commands.module_command import module_command
from registry.loadtest.bench import worker
from registry.loadtest.bench.mix import Mix
from registry.loadtest.bench.results import Period
from registry.loadtest.bench.run import Bench, Plan
from registry.loadtest.connection import Target
from registry.loadtest.instances import PREFIX

NAME = "read-replicas"
WORKLOAD = (
    "With tokens and TLS, 64 connections read one service of 5 instances from a read "
    "replica and from a follower, each alone on a core. Then `registry bench` plays "
    "1,000 instances, without checks, through 1 and through 8 read replicas, while the "
    "leader is alone on a core"
)
READER, FOLLOWER = "read replica", "follower"
FEW, MANY = 1, 8
INSTANCES, SECONDS, TURNS = 1_000, 20.0, 2
QUICK_MANY, QUICK_INSTANCES, QUICK_SECONDS = 2, 30, 2.0
# The load shares a core with ten replicas, so its latency is not judged.
P99_MS = 5_000.0
MAX_LEADER_RATIO, MIN_LOOKUP_RATIO = 1.2, 0.95
MESSAGES = re.compile(rb"^registry_raft_link_messages_sent_total (\S+)", re.MULTILINE)


class Use(NamedTuple):
    """Totals so far, or rates per second."""

    seconds: float
    leader_s: float
    messages: float
    entries: float
    followers_s: float
    readers_s: float


def run(stage: Stage) -> Outcome:
    """Compare a read replica with a follower, and many read replicas with one."""
    many = QUICK_MANY if stage.quick else MANY
    uses: dict[int, list[Use]] = {FEW: [], many: []}
    with secured_members(stage) as (cluster, token):
        turns, memory = _lookups(stage, cluster, token)
        for turn in range(1 if stage.quick else stage.turns or TURNS):
            for count in (many, FEW) if turn % 2 else (FEW, many):
                with read_replicas(cluster, count) as readers:
                    alone = cluster.leader()
                    uses[count].append(play(stage, cluster, token, readers, alone)[0])
    figures = [
        rates(turns, "lookups", READER, FOLLOWER, (MIN_LOOKUP_RATIO, None)),
        *per_core(turns, "lookups", READER, FOLLOWER, (MIN_LOOKUP_RATIO, None)),
        figure("memory of an idle read replica", [memory / 1e6], "MB", better="lower"),
        *_costs(uses, many),
        *disturbances(turns),
    ]
    return Outcome(NAME, WORKLOAD, tuple(turns.samples), tuple(figures))


@contextmanager
def secured_members(stage: Stage) -> Iterator[tuple[ProcessCluster, str]]:
    """Run three members with TLS; yield them and a token for everything."""
    folder = stage.folder / NAME
    folder.mkdir()
    (tokens, token), files = tokens_file(folder, "*"), certificate(folder)
    settings = tokens | {
        "SERVICE_REGISTRY_TLS_CERT_FILE": str(files.cert_file),
        "SERVICE_REGISTRY_TLS_KEY_FILE": str(files.key_file),
        "SERVICE_REGISTRY_OPEN_METRICS": "1",
    }
    with (
        patch.dict(os.environ, SSL_CERT_FILE=str(folder / "ca.pem")),
        starting(folder, settings=settings) as cluster,
    ):
        for replica in cluster:
            replica.url = replica.url.replace("http:", "https:")
            replica.headers = {"Authorization": f"Bearer {token}"}
        cluster.wait_ready()
        yield cluster, token


def _lookups(stage: Stage, cluster: ProcessCluster, token: str) -> tuple[Turns, int]:
    follower, words = cluster.others(cluster.leader())[0], RegistryWords(token=token)
    with read_replicas(cluster) as (reader,):
        memory = rss_bytes(reader.pid)
        peers = [
            Peer(name, (Server(one.url, (one.pid,)),), words)
            for name, one in ((READER, reader), (FOLLOWER, follower))
        ]
        fill(peers[0], {SERVICE: 5})
        cluster.wait_caught_up()
        cores.pin([one.pid for one in cluster], [cores.LOAD])
        cores.pin([reader.pid, follower.pid], [cores.SERVER])
        sides = [reading(peer, [words.read(SERVICE)]) for peer in peers]
        return interleaved(stage, sides, pace(stage)), memory


def play(
    stage: Stage,
    cluster: ProcessCluster,
    token: str,
    readers: list[ReplicaProcess],
    alone: ReplicaProcess,
    size: int | None = None,
) -> tuple[Use, int]:
    """Play a platform through ``readers``, while ``alone`` has a core to itself.

    Return what a second costs, and the bytes of ``alone`` at the end.
    """
    size = size or (QUICK_INSTANCES if stage.quick else INSTANCES)
    seconds = QUICK_SECONDS if stage.quick else SECONDS
    plan = Plan(Mix(), [size], seconds, P99_MS, PREFIX, module_command(worker.MODULE))
    leader, totals, memory, count = cluster.leader(), [], [], len(readers)
    with cores.on_core(cores.LOAD):
        cores.pin([one.pid for one in (*cluster, *readers)], [cores.LOAD])
        cores.pin([alone.pid], [cores.SERVER])

        def show(period: Period, is_step: bool) -> None:
            if is_step or (period.instances == size and not totals):
                totals.append(_totals(cluster, leader, readers))
                memory.append(rss_bytes(alone.pid))

        logins = {one.url: f"Bearer {token}" for one in readers}
        target = Target(logins, os.environ["SSL_CERT_FILE"])
        result = uvloop.run(Bench(target, plan, asyncio.Event(), show).run())
    if result.carries < size or cluster.leader() is not leader:
        raise RuntimeError(f"with {count} read replicas: {result.summary}")
    before, after = totals
    took_s = after.seconds - before.seconds
    use = Use(*((b - a) / took_s for a, b in zip(before, after, strict=True)))
    stage.tell(f"{count} read replicas: {use}")
    return use, memory[-1]


def _totals(
    cluster: ProcessCluster, leader: ReplicaProcess, readers: list[ReplicaProcess]
) -> Use:
    metrics = ask(leader.url, "/metrics", headers=leader.headers).body
    sent = MESSAGES.search(metrics)
    assert sent is not None
    return Use(
        time.monotonic(),
        cpu_s([leader.pid]),
        float(sent[1]),
        float(str(leader.told("index"))),
        cpu_s([one.pid for one in cluster.others(leader)]),
        cpu_s([one.pid for one in readers]),
    )


def _costs(uses: dict[int, list[Use]], many: int) -> Iterator[Figure]:
    for field, name, unit, aim in (
        ("leader_s", "the leader's CPU", "cores", MAX_LEADER_RATIO),
        ("messages", "the leader's messages", "1/s", MAX_LEADER_RATIO),
        ("entries", "log entries", "1/s", None),
        ("followers_s", "both followers' CPU", "cores", None),
        ("readers_s", "all read replicas' CPU", "cores", None),
    ):
        values = {
            n: [getattr(one, field) for one in found] for n, found in uses.items()
        }
        compared = f"{name}, {many} read replicas / {FEW}"
        yield ratio(compared, values[many], values[FEW], aim=aim, better="lower")
        for count, found in values.items():
            yield figure(f"{name} with {count}", found, unit, better="lower")
