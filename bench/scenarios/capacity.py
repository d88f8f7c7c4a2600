"""How many instances a cluster carries on this machine: `capacity`."""

import time
from collections.abc import Iterator, Sequence

import msgspec

from bench.load import cores
from bench.load.fleet import Fleet, fleet
from bench.load.meter import wait_quiet
from bench.load.sockets import ask_all
from bench.peers.clients import NativeClient
from bench.peers.peer import Peer
from bench.peers.table import opened_one
from bench.runs.results import Figure, Outcome, Sample, cost, figure
from bench.scenarios import population
from bench.scenarios.filling import PER_SERVICE
from bench.scenarios.growth import rss_bytes
from bench.scenarios.sides import ALL_CORES, OURS, setting
from bench.scenarios.stage import Stage

NAME = "capacity"
WORKLOAD = (
    "Three durable replicas get more and more instances, five for each service, until "
    "the p99 of reads passes 100 ms or a request fails, twice at one size. Each "
    "instance sends a heartbeat every 30 s. To each heartbeat come 19 reads (polling) "
    "or one (few reads), in an open loop; no client watches. Replicas and load share "
    "all cores"
)
SIZES = (5_000, 10_000, 15_000, 20_000, 30_000, 40_000, 60_000, 100_000, 150_000)
QUICK_SIZES = (30, 60)
# Reads for each heartbeat. The lighter load is first, as overload leaves work behind.
LOADS = {"few reads": 1, "polling": population.READS_PER_BEAT}
P99_MS = 100.0
# A step that fails is repeated, as a shared machine can stand still for a moment.
TRIES = 2
# A core, or the whole machine, counts as busy from this share.
BUSY = 0.85
# Other programs that use more than this have spoilt a step.
OTHERS_CORES = 0.3
# No further step begins after this time.
LONGEST_S = 400.0


class Step(msgspec.Struct, frozen=True):
    """One load at one size."""

    instances: int
    turn: population.Turn
    # The memory of the replica that uses most.
    memory_bytes: int

    @property
    def is_carried(self) -> bool:
        """Whether all requests succeeded, and the reads were fast enough."""
        return not self.turn.errors and self.turn.read_ms("p99") <= P99_MS


def run(stage: Stage) -> Outcome:
    """Grow one cluster, and measure at each size the loads that it still carries."""
    client = NativeClient()
    steps: dict[str, list[Step]] = {load: [] for load in LOADS}
    beats: list[bytes] = []
    absent: list[str] = []
    until_s = time.monotonic() + LONGEST_S
    with opened_one(OURS, setting(stage, ALL_CORES)) as mine:
        for size in QUICK_SIZES if stage.quick else SIZES:
            left = [load for load in LOADS if all(s.is_carried for s in steps[load])]
            if not left or time.monotonic() > until_s:
                break
            stage.tell(f"growing to {size:,} instances")
            beats += _grow(mine, client, range(len(beats), size))
            beating = population.beating(beats)
            absent += population.sharing(beating)
            reads = population.polling(mine, client.read, size // PER_SERVICE)
            with fleet(mine.urls, beating, reads) as clients:
                population.introduce(stage, clients)
                for load in left:
                    steps[load].append(_step(stage, mine, clients, load))
    samples: list[Sample] = []
    figures = [_carried(load, taken) for load, taken in steps.items()]
    for load, taken in steps.items():
        for step in taken:
            samples += step.turn.samples(f"{load} at {step.instances:,}", 0)
            figures += _figures(load, step)
    return Outcome(NAME, WORKLOAD, tuple(samples), tuple(figures), tuple(absent))


def _grow(mine: Peer, client: NativeClient, numbers: range) -> list[bytes]:
    """Register instances, and read their services once at each replica."""
    beats = population.register(mine, client, numbers)
    services = range(numbers.start // PER_SERVICE, numbers.stop // PER_SERVICE)
    reads = [client.read(population.service(mine, number)) for number in services]
    for url in mine.urls:
        ask_all(url, reads)
    return beats


def _step(stage: Stage, mine: Peer, clients: Fleet, load: str) -> Step:
    instances = len(clients.groups[0].requests)
    for _ in range(TRIES):
        if not stage.quick:
            wait_quiet(mine.pids, within_s=2.0)
        turn = population.day(stage, mine, clients, LOADS[load])
        step = Step(instances, turn, max(map(rss_bytes, mine.pids)))
        stage.tell(
            f"{load} at {instances:,} instances: p99 {turn.read_ms('p99'):,.1f} ms, "
            f"{turn.errors} failed; {_usage(turn)}"
        )
        if step.is_carried:
            break
    return step


def _carried(load: str, steps: Sequence[Step]) -> Figure:
    most = max((step.instances for step in steps if step.is_carried), default=0)
    found = figure(f"{load}: instances that are carried", [most], "")
    return msgspec.structs.replace(found, note=limit_of(steps[-1], cores.count()))


def limit_of(step: Step, core_count: int) -> str:
    """Say what ended a series, of which this is the last step."""
    if step.is_carried:
        return "no limit was reached: this was the last step"
    turn = step.turn
    if turn.read_ms("p99") <= P99_MS:
        cause = f"{turn.errors:,} failed requests"
    elif turn.load_cores > BUSY:
        cause = "the load generator, not the replicas"
    elif max(turn.cores) > BUSY:
        cause = "a replica's core"
    elif turn.idle_cores < (1 - BUSY) * core_count:
        others = core_count - turn.idle_cores - turn.load_cores - sum(turn.cores)
        sharing = "other programs" if others > OTHERS_CORES else "the load"
        cause = f"the machine's {core_count} cores, shared with {sharing}"
    elif turn.late_ms > P99_MS / 2:
        cause = "delays in the load generator, not the replicas"
    else:
        cause = "pauses of the replicas, with cores to spare"
    return f"the limit at {step.instances:,} was {cause}; {_usage(turn)}"


def _usage(turn: population.Turn) -> str:
    return (
        f"replicas used {sum(turn.cores):.2f} cores, the load "
        f"{turn.load_cores:.2f}, {turn.idle_cores:.2f} were idle; the load was "
        f"{turn.late_ms:,.0f} ms late at p99"
    )


def _figures(load: str, step: Step) -> Iterator[Figure]:
    def name(what: str) -> str:
        return f"{load}: {what} at {step.instances:,} instances"

    turn = step.turn
    *others, busiest = sorted(turn.cores)
    yield figure(name("requests"), [turn.rate_per_s], "requests/s")
    yield cost(name("p99 of reads"), turn.read_ms("p99"), "ms")
    yield cost(name("busiest replica"), busiest, "cores")
    yield figure(name("each other replica"), others, "cores", better="lower")
    yield cost(name("memory of a replica"), step.memory_bytes / 1e6, "MB")
    yield cost(name("load generator"), turn.load_cores, "cores")
    yield cost(name("delay in the load generator, p99"), turn.late_ms, "ms")
    if turn.errors:
        yield cost(name("requests that failed"), turn.errors, "")
