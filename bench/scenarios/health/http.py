"""The CPU of an http check, beside Consul and a bare client: `check-http`."""

import os
import signal
import sys
from contextlib import ExitStack
from functools import partial

from bench.fakes.instances import FakeInstances, fake_instances, host
from bench.launchers.waiting import wait_until
from bench.load.fleet import allow_all_files
from bench.peers import consul
from bench.peers.peer import NotHere, Peer, Server
from bench.peers.processes import process
from bench.peers.words import RegistryWords
from bench.runs.results import Outcome
from bench.scenarios import beside, population
from bench.scenarios.filling import PER_SERVICE
from bench.scenarios.health import checking, costs
from bench.scenarios.sides import ALL_CORES, setting
from bench.scenarios.stage import Stage

NAME = "check-http"
WORKLOAD = (
    "Three durable replicas, three servers of Consul and two bare uvloop clients each "
    "check 5,000 instances every 10 s, on new connections and at the same time. Each "
    "server of Consul is the agent of a third. One bare client begins 50 checks every "
    "100 ms, the other each check alone. All processes count, less their idle use"
)
INSTANCES = 5_000
BARE = "bare client"
# The checks that each bare client begins together. The target is for the cheaper one.
GROUPS = {BARE: 50, "bare client without groups": 1}
LIMITS = {consul.NAME: 0.6, BARE: 3.0}


def run(stage: Stage) -> Outcome:
    """Compare the CPU time of all processes."""
    allow_all_files()
    count = checking.QUICK_INSTANCES if stage.quick else INSTANCES
    absent = beside.too_slow_for_quick(stage, consul.NAME)
    others = []
    with ExitStack() as stack:
        stage.tell("the servers start")
        try:
            if not absent:
                others.append(_consul(stage, stack, count))
        except NotHere as error:
            absent = (str(error),)
        others += [_bare(stage, stack, name, count) for name in GROUPS]
        mine = costs.our_side(stage, stack, count)
        details = costs.measure(stage, [*others, mine], count)
    figures = []
    for other in others:
        name, sides = f"CPU per check / {other.peer.name}", (mine, other)
        limit = LIMITS.get(other.peer.name)
        whole_us = [side.cpu_us(with_idle=True) for side in sides]
        figures += [
            costs.mean_ratio(name, mine.cpu_us(), other.cpu_us(), limit),
            costs.mean_ratio(f"{name}, with idle use", whole_us[0], whole_us[1]),
        ]
    return Outcome(NAME, WORKLOAD, figures=(*figures, *details), absent=absent)


def _bare(stage: Stage, stack: ExitStack, name: str, count: int) -> costs.Side:
    fakes = stack.enter_context(fake_instances())
    together = 1 if stage.quick else GROUPS[name]
    numbers = fakes.port, count, together, checking.interval_s(stage)
    command = [sys.executable, "-m", "bench.peers.bare_checker", *map(str, numbers)]
    folder = setting(stage).own_folder(name)
    pid = stack.enter_context(process(name, command, folder, ALL_CORES))
    wait_until(lambda: "ready" in (folder / "log").read_text(), name, deadline_s=60.0)
    peer = Peer(name, (Server("", (pid,)),), RegistryWords())
    return costs.Side(peer, fakes, partial(os.kill, pid, signal.SIGUSR1))


def _consul(stage: Stage, stack: ExitStack, count: int) -> costs.Side:
    shared = setting(stage, ALL_CORES)
    peer = stack.enter_context(consul.cluster(shared))
    fakes = stack.enter_context(fake_instances())
    services = [_service(stage, peer, fakes, number) for number in range(count)]
    load = partial(consul.load_services, shared, peer, services, stage.tell)
    return costs.Side(peer, fakes, load)


def _service(
    stage: Stage, peer: Peer, fakes: FakeInstances, number: int
) -> dict[str, object]:
    return {
        "id": f"instance-{number}",
        "name": population.service(peer, number // PER_SERVICE),
        "address": host(number),
        "port": fakes.port,
        "check": {
            "http": f"http://{host(number)}:{fakes.port}/health",
            "interval": f"{checking.interval_s(stage)}s",
            "timeout": f"{checking.TIMEOUT_S}s",
            "status": "passing",
        },
    }
