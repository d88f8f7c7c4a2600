"""What checked instances cost each role, and a change of leader: `check-scale`."""

import os
import re
import signal
import time
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from typing import NamedTuple

import msgspec
import orjson

from bench.fakes.instances import fake_instances
from bench.launchers.cluster import READY_S
from bench.launchers.waiting import wait_for
from bench.load.answers import body_of
from bench.load.meter import children, children_cpu_s, cpu_s
from bench.load.sockets import ask, try_ask
from bench.peers.clients import NativeClient
from bench.peers.ours import secured
from bench.peers.peer import Peer, Server
from bench.peers.versions import LAST
from bench.runs.results import Figure, Outcome, cost, figure, ratio
from bench.scenarios import population
from bench.scenarios.filling import PER_SERVICE
from bench.scenarios.growth import rss_bytes
from bench.scenarios.health import checking
from bench.scenarios.sides import ALL_CORES, OURS, setting
from bench.scenarios.stage import Stage

NAME = "check-scale"
# Two cores cannot probe many more. Above it, a stand-in replaces the probe.
MAX_REAL = 10_000
WORKLOAD = (
    "Three durable replicas with tokens and TLS check instances by http every 10 s, "
    "and have no clients. Then the leader of the largest cluster is killed. Above "
    f"{MAX_REAL:,} instances each probe is a stand-in that passes after 1 ms"
)
INSTANCES = (100_000,)
# Each period lasts one interval, so three cover a round of renewals.
PERIODS = 3
LEADER_SHARE = 1 / 3
# Checks are on time while none has waited so long, and they must be within a minute.
LAG_S, ON_TIME_WITHIN_S = 1.0, 60.0

_STAND_IN = """
import asyncio
from registry.health.probes.prober import ProbeResult, TableProber
async def probe(self, target, passed=ProbeResult(True, "200")):
    await asyncio.sleep(0.001)
    return passed
TableProber.probe = probe
"""
# For a replica, which passes it on to its workers.
STAND_IN = f"""{_STAND_IN}
from registry.node import check_worker
check_worker._START = check_worker._START.replace("; main()", {_STAND_IN!r} + "main()")
"""


class Roles(NamedTuple):
    """One figure for each role."""

    leader: float
    follower: float
    workers: float


def run(stage: Stage) -> Outcome:
    """Measure each size; beside the last release if `--peer` names it."""
    usual = (checking.QUICK_INSTANCES,) if stage.quick else INSTANCES
    sizes, figures = sorted(set(stage.instances or usual)), list[Figure]()
    for count in sizes:
        found, per_check_us = [], {}
        for side in (LAST, OURS) if LAST in stage.trees else (OURS,):
            with ExitStack() as stack:
                cluster = CheckedCluster(stage, stack, side, count)
                found += cluster.costs()
                per_check_us[side] = [cluster.per_check_us]
                if side == OURS and count == sizes[-1]:
                    found += cluster.failover()
        if LAST in per_check_us:
            name = f"leader's CPU per check, against {LAST}"
            sides = per_check_us[OURS], per_check_us[LAST]
            found.append(ratio(name, *sides, aim=LEADER_SHARE, better="lower"))
        at = f"{count:,}" + (" (stand-in)" if count > MAX_REAL else "")
        figures += [msgspec.structs.replace(f, name=f"{at}: {f.name}") for f in found]
    return Outcome(NAME, WORKLOAD, figures=tuple(figures))


class CheckedCluster:
    """One side at one size."""

    def __init__(self, stage: Stage, stack: ExitStack, side: str, count: int) -> None:
        self._stage, self._side, self._count = stage, side, count
        self._every_s = checking.interval_s(stage)
        folder = stage.folder / f"{side}-{count}"
        folder.mkdir()
        self._peer: Peer = stack.enter_context(
            secured(
                msgspec.structs.replace(setting(stage, ALL_CORES), folder=folder),
                names="*",
                settings=checking.settings(self._every_s),
                tree=stage.trees.get(side),
                prelude=STAND_IN if count > MAX_REAL else "",
            )
        )
        self._fakes = stack.enter_context(fake_instances(keeps_connections=False))
        self._client = NativeClient(self._peer.token)
        self._living = list(self._peer.servers)
        # What ``costs`` has found.
        self.per_check_us = 0.0
        self.cores = self.memory_mb = Roles(0.0, 0.0, 0.0)

    def costs(self) -> Iterator[Figure]:
        """Register the instances, and yield what each role uses."""
        stage, every_s, side = self._stage, self._every_s, self._side
        time.sleep(every_s / 4)  # Until the work of the start is over.
        idle = self._cores(self._leader(), every_s / 2)
        stage.tell(f"{side} gets {self._count:,} instances")
        checking.register(self._peer, self._fakes, range(self._count), every_s)
        stage.tell("waiting until the checks are spread")
        time.sleep(1.5 * every_s)
        leader = self._leader()
        before, began_s = self._metrics(leader), time.monotonic()
        cores = self.cores = self._cores(leader, every_s * (stage.turns or PERIODS))
        took_s, after = time.monotonic() - began_s, self._metrics(leader)
        made = after["health_checks_total"] - before["health_checks_total"]
        rate_per_s = made / took_s
        if after["raft_term"] != before["raft_term"] or not rate_per_s:
            raise RuntimeError(f"{side} has lost its leader, or checked nothing")
        self.per_check_us = (cores.leader - idle.leader) / rate_per_s * 1e6
        yield cost(f"{side}: leader's CPU per check", self.per_check_us, "us")
        stage.tell(
            f"{side}: {self.per_check_us:.1f} us for each of {rate_per_s:,.0f}/s"
        )
        yield figure(f"{side}: checks", [rate_per_s], "/s")
        follower = next(one for one in self._living if one is not leader)
        pids = leader.pids, follower.pids, children(leader.pids[0])
        self.memory_mb = Roles(*(sum(map(_mb, own)) for own in pids))
        for role, used, mb in zip(Roles._fields, cores, self.memory_mb, strict=True):
            yield cost(f"{side}: CPU, {role}", used, "cores")
            yield cost(f"{side}: memory, {role}", mb, "MB")

    def failover(self) -> Iterator[Figure]:
        """Kill the leader, and watch the next one for longer than a lease lasts."""
        self._living.remove(killed := self._leader())
        os.kill(killed.pids[0], signal.SIGKILL)
        killed_s = on_time_s = time.monotonic()
        term = self._metrics(self._leader())["raft_term"]
        ends_s = killed_s + (checking.TTL_INTERVALS + 1) * self._every_s
        longest_lag_s, was_late = 0.0, True
        while time.monotonic() < ends_s:
            time.sleep(self._every_s / 2)  # Reading the metrics is costly.
            now = self._metrics(self._leader())
            lag_s, made = now["health_check_lag_seconds"], now["health_checks_total"]
            longest_lag_s = max(longest_lag_s, lag_s)
            self._stage.tell(f"new leader: {made:,.0f} checks, lag {lag_s:.1f} s")
            is_late = lag_s > LAG_S or now["health_checks_scheduled"] < self._count
            if is_late or was_late:
                on_time_s = time.monotonic()
            was_late = is_late
        last = [self._metrics(one) for one in self._living]
        peer = msgspec.structs.replace(self._peer, servers=tuple(self._living))
        services = -(-self._count // PER_SERVICE)
        unlisted = self._count - population.count_listed(
            peer, self._client.read, services
        )
        ended = sum(one.get("evictions_total", 0.0) for one in last)
        elections = max(one["raft_term"] for one in last) - term
        yield cost("leader killed: leases lost", max(ended, unlisted), "", 0)
        yield cost("leader killed: further elections", elections, "", 0)
        yield cost("leader killed: longest lag", longest_lag_s, "s")
        name = "leader killed: checks stay on time after"
        yield cost(name, on_time_s - killed_s, "s", ON_TIME_WITHIN_S)

    def _leader(self) -> Server:
        def leading() -> Server | None:
            for server in self._living:
                answer = try_ask(server.url, self._client.request("GET", "/cluster"))
                if answer and orjson.loads(body_of(answer))["role"] == "leader":
                    return server
            return None

        return wait_for(leading, "a leader", deadline_s=READY_S)

    def _metrics(self, server: Server) -> dict[str, float]:
        """Return the sum of each metric's samples, by its name without the prefix."""
        text = body_of(ask(server.url, self._client.request("GET", "/metrics")))
        sums: dict[str, float] = {}
        for name, value in re.findall(r"(?m)^registry_(\w+).* (\S+)$", text.decode()):
            sums[name] = sums.get(name, 0.0) + float(value)
        return sums

    def _cores(self, leader: Server, seconds: float) -> Roles:
        others = [one.pids[0] for one in self._living if one is not leader]

        def read() -> tuple[float, ...]:
            workers_s = children_cpu_s(leader.pids[0])
            return cpu_s(leader.pids), cpu_s(others) / len(others), workers_s

        before, began_s = read(), time.monotonic()
        time.sleep(seconds)
        after, took_s = read(), time.monotonic() - began_s
        return Roles(*((a - b) / took_s for a, b in zip(after, before, strict=True)))


def _mb(pid: int) -> float:
    with suppress(OSError, RuntimeError):  # It has just ended.
        return rss_bytes(pid) / 1e6
    return 0.0
