"""A platform of Consul's clients, here and at Consul: `platform-consul`."""

from contextlib import ExitStack
from functools import partial
from statistics import fmean

import msgspec

from bench.launchers.waiting import wait_until
from bench.load.fleet import Fleet, allow_all_files, fleet
from bench.load.meter import wait_quiet
from bench.peers import consul
from bench.peers.clients import ConsulClient
from bench.peers.ours import secured
from bench.peers.peer import NotHere, Peer
from bench.runs.results import Outcome, cost, figure, ratio
from bench.scenarios import beside, population
from bench.scenarios.filling import PER_SERVICE
from bench.scenarios.growth import rss_bytes
from bench.scenarios.sides import ALL_CORES, setting
from bench.scenarios.stage import Stage

NAME = "platform-consul"
WORKLOAD = (
    "2,400 instances of 480 services each pass a TTL check every 30 s, from their own "
    "address and connection; 19 reads of health/service with passing and stale come to "
    "each pass: 80 and 1,520 requests a second in an open loop. Both sides have three "
    "durable servers with a token and TLS, and get the same requests. Each server of "
    "Consul is also the agent of 800 instances. All share all cores"
)
# Consul's agents need minutes to register more, and its reads already need a core.
INSTANCES, QUICK_INSTANCES = 2_400, 30
TURNS = 3
CPU_LIMIT = 0.25
# For Consul's agents to write their services into its catalog.
LISTED_S = 180.0


def run(stage: Stage) -> Outcome:
    """Compare the CPU time and the resident memory of all servers."""
    if reason := beside.too_slow_for_quick(stage, consul.NAME):
        return Outcome(NAME, WORKLOAD, absent=reason)
    allow_all_files()
    shared = setting(stage, ALL_CORES)
    count = QUICK_INSTANCES if stage.quick else INSTANCES
    with ExitStack() as stack:
        stage.tell("the servers start")
        try:
            theirs = stack.enter_context(consul.cluster(shared, is_secured=True))
        except NotHere as error:
            return Outcome(NAME, WORKLOAD, absent=(str(error),))
        mine = stack.enter_context(secured(shared))
        # All are filled before any client connects, as idle connections get closed.
        filled = [(peer, _fill(stage, peer, count)) for peer in (theirs, mine)]
        sides: list[tuple[Peer, Fleet]] = []
        for peer, beats in filled:
            reads = population.polling(peer, partial(_read, peer), count // PER_SERVICE)
            opening = fleet(peer.urls, population.beating(beats), reads)
            sides.append((peer, stack.enter_context(opening)))
        population.introduce(stage, *(clients for _, clients in sides))
        turns: dict[str, list[population.Turn]] = {mine.name: [], theirs.name: []}
        memory_mb: dict[str, list[float]] = {side: [] for side in turns}
        for number in range(1 + (1 if stage.quick else stage.turns or TURNS)):
            for peer, clients in sides:
                stage.tell(
                    f"{peer.name}: {f'turn {number}' if number else 'warming up'}"
                )
                turn = population.day(stage, peer, clients, population.READS_PER_BEAT)
                if number:
                    turns[peer.name].append(turn)
                if number and turn.cores:  # Only Linux reports CPU time and memory.
                    memory_mb[peer.name].append(fmean(map(rss_bytes, peer.pids)) / 1e6)
        missing = sum(count - _listed(peer, count) for peer in (mine, theirs))
    figures = []
    if turns[mine.name][0].cores:
        used = [[turn.cpu_us for turn in taken] for taken in turns.values()]
        name = f"CPU / {theirs.name}"
        found = ratio(name, *used, floor=CPU_LIMIT, better="lower")
        note = population.kept_up(consul.NAME, turns[theirs.name])
        figures.append(msgspec.structs.replace(found, note=note))
        figures += [
            figure(f"{side}: memory per server", used_mb, "MB", better="lower")
            for side, used_mb in memory_mb.items()
        ]
    samples = []
    for side, taken in turns.items():
        figures.append(figure(side, [turn.rate_per_s for turn in taken], "requests/s"))
        figures += population.figures(side, taken)
        for number, turn in enumerate(taken):
            samples += turn.samples(side, number)
    figures.append(cost("instances that are not listed", missing, "", 0))
    return Outcome(NAME, WORKLOAD, tuple(samples), tuple(figures))


def _read(peer: Peer, service: str) -> bytes:
    # Without `stale`, Consul's followers would also pay for asking their leader.
    return ConsulClient(peer.token).read(service, "&stale=")


def _listed(peer: Peer, count: int) -> int:
    return population.count_listed(peer, partial(_read, peer), count // PER_SERVICE)


def _fill(stage: Stage, peer: Peer, count: int) -> list[bytes]:
    """Register with a lease that outlasts Consul's slow filling; return the passes."""
    stage.tell(f"{peer.name}: registering {count:,} instances")
    passes = population.register(peer, ConsulClient(peer.token), range(count))
    what = f"the instances at {peer.name}"
    wait_until(lambda: _listed(peer, count) == count, what, deadline_s=LISTED_S)
    wait_quiet(peer.pids)
    return passes
