"""How many instances a cluster carries on this machine: `capacity`."""

import time
from collections.abc import Iterator, Sequence
from contextlib import suppress

import msgspec

from bench.fakes.instances import FakeInstances, fake_instances
from bench.load import cores
from bench.load.fleet import Fleet, Group, fleet
from bench.load.meter import children, wait_quiet
from bench.load.sockets import RequestFailed, ask_all
from bench.peers.clients import NativeClient
from bench.peers.ours import secured
from bench.peers.peer import Peer
from bench.runs.results import Figure, Outcome, Sample, cost, figure
from bench.scenarios import population
from bench.scenarios.filling import PER_SERVICE
from bench.scenarios.growth import rss_bytes
from bench.scenarios.health import checking
from bench.scenarios.sides import ALL_CORES, setting
from bench.scenarios.stage import Stage

NAME = "capacity"
WORKLOAD = (
    "Three durable replicas with tokens and TLS get more and more instances, five for "
    "each service, until the p99 of reads passes 100 ms, a request fails, or over 1 % "
    "of the checks are over 1 s late, twice at one size. Each instance is checked by "
    "http every 10 s on a new connection, and sends a heartbeat every 30 s. To each "
    "heartbeat come 19 reads (polling) or one (few reads), in an open loop; no client "
    "watches. Replicas, instances and load share all cores"
)
SIZES = (5_000, 10_000, 15_000, 20_000, 30_000, 40_000, 60_000, 100_000, 150_000)
QUICK_SIZES = (30, 60)
# Further instances share their connections, as the handshakes would take minutes.
MOST_CLIENTS = 15_000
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
LONGEST_S = 370.0


class Step(msgspec.Struct, frozen=True):
    """One load at one size."""

    instances: int
    turn: population.Turn
    checks: checking.Period
    late_share: float
    # The memory of the replica that uses most, and that of each worker.
    memory_bytes: int
    workers_bytes: tuple[int, ...] = ()

    @property
    def is_on_time(self) -> bool:
        """Whether the reads were fast enough, and the checks on time."""
        is_fast = self.turn.read_ms("p99") <= P99_MS
        return is_fast and self.late_share <= checking.LATE_SHARE

    @property
    def is_carried(self) -> bool:
        """Whether all was on time, and no request failed."""
        return self.is_on_time and not self.turn.errors


def run(stage: Stage) -> Outcome:
    """Grow one cluster, and measure at each size the loads that it still carries."""
    given = checking.settings(checking.interval_s(stage))
    steps: dict[str, list[Step]] = {load: [] for load in LOADS}
    beats: list[bytes] = []
    absent: list[str] = []
    until_s = time.monotonic() + LONGEST_S
    with (
        fake_instances() as fakes,
        secured(setting(stage, ALL_CORES), settings=given) as mine,
        fleet(mine.urls) as clients,
    ):
        client = NativeClient(mine.token)
        for size in QUICK_SIZES if stage.quick else SIZES:
            left = [load for load in LOADS if all(s.is_carried for s in steps[load])]
            if not left or time.monotonic() > until_s:
                break
            stage.tell(f"growing to {size:,} instances")
            try:
                beats += _grow(stage, mine, fakes, range(len(beats), size))
            except (RequestFailed, OSError) as error:
                if not beats:
                    raise
                absent.append(f"{size:,} instances: growing failed: {error}")
                break
            beating = Group(
                tuple(beats), min(size, MOST_CLIENTS, population.allowed_clients())
            )
            absent += population.sharing(beating)
            reads = population.polling(mine, client.read, size // PER_SERVICE)
            stage.tell(f"connecting {beating.clients:,} clients")
            clients.grow(beating, reads)
            population.introduce(stage, clients)
            for load in left:
                steps[load].append(_step(stage, mine, fakes, clients, load))
        absent += checking.full_tracking()
    samples: list[Sample] = []
    figures = [_carried(load, taken) for load, taken in steps.items()]
    for load, taken in steps.items():
        for step in taken:
            samples += step.turn.samples(f"{load} at {step.instances:,}", 0)
            figures += _figures(load, step)
    return Outcome(NAME, WORKLOAD, tuple(samples), tuple(figures), tuple(absent))


def _grow(
    stage: Stage, mine: Peer, fakes: FakeInstances, numbers: range
) -> list[bytes]:
    """Register instances, and read their services once at each replica."""
    beats = checking.register(mine, fakes, numbers, checking.interval_s(stage))
    client = NativeClient(mine.token)
    services = range(numbers.start // PER_SERVICE, numbers.stop // PER_SERVICE)
    reads = [client.read(population.service(mine, number)) for number in services]
    for url in mine.urls:
        ask_all(url, reads)
    return beats


def _step(
    stage: Stage, mine: Peer, fakes: FakeInstances, clients: Fleet, load: str
) -> Step:
    instances = len(clients.groups[0].requests)
    for _ in range(TRIES):
        if not stage.quick:
            wait_quiet(mine.pids, within_s=2.0)
        meter = checking.Meter(mine, fakes, checking.leader_pid(mine))
        turn = population.day(stage, mine, clients, LOADS[load])
        checks = meter.take()
        late = checking.late_share(checks.seen, instances, checking.interval_s(stage))
        memory_bytes = max(map(rss_bytes, mine.pids))
        step = Step(
            instances, turn, checks, late, memory_bytes, (*_workers_bytes(mine),)
        )
        stage.tell(
            f"{load} at {instances:,} instances: p99 {turn.read_ms('p99'):,.1f} ms, "
            f"{turn.errors} failed; {_usage(step)}"
        )
        if step.is_carried:
            break
    return step


def _workers_bytes(mine: Peer) -> Iterator[int]:
    for pid in mine.pids:
        for worker in children(pid):
            with suppress(OSError, RuntimeError):  # It has just ended.
                yield rss_bytes(worker)


def _carried(load: str, steps: Sequence[Step]) -> Figure:
    most = max((step.instances for step in steps if step.is_carried), default=0)
    found = figure(f"{load}: instances that are carried", [most], "")
    return msgspec.structs.replace(found, note=limit_of(steps[-1], cores.count()))


def limit_of(step: Step, core_count: int) -> str:
    """Say what ended a series, of which this is the last step."""
    if step.is_carried:
        return "no limit was reached: this was the last step"
    turn, checks = step.turn, step.checks
    if step.is_on_time:
        cause = f"{turn.errors:,} failed requests"
    elif turn.load_cores > BUSY:
        cause = "the load generator, not the replicas"
    elif checks.fakes_cores > BUSY:
        cause = "the fake instances, not the replicas"
    elif max(turn.cores) > BUSY:
        cause = "a replica's core"
    elif checks.cores.workers > BUSY * max(1, len(step.workers_bytes)):
        cause = "the workers' cores"
    elif turn.idle_cores < (1 - BUSY) * core_count:
        others = core_count - turn.idle_cores - turn.load_cores - sum(turn.cores)
        others -= checks.cores.workers + checks.fakes_cores
        sharing = "other programs" if others > OTHERS_CORES else "the load"
        cause = f"the machine's {core_count} cores, shared with {sharing}"
    elif turn.late_ms > P99_MS / 2:
        cause = "delays in the load generator, not the replicas"
    else:
        cause = "pauses of the replicas, with cores to spare"
    return f"the limit at {step.instances:,} was {cause}; {_usage(step)}"


def _usage(step: Step) -> str:
    turn = step.turn
    return (
        f"{step.late_share:.1%} late of {step.checks}, the load "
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
    yield figure(name("checks"), [step.checks.rate_per_s], "/s")
    yield cost(name("late checks"), 100 * step.late_share, "%")
    yield cost(name("leader's loop"), step.checks.cores.loop, "cores")
    yield cost(name("workers"), len(step.workers_bytes), "")
    yield cost(name("CPU of all workers"), step.checks.cores.workers, "cores")
    yield cost(name("memory of all workers"), sum(step.workers_bytes) / 1e6, "MB")
    yield cost(name("fake instances"), step.checks.fakes_cores, "cores")
    yield cost(name("load generator"), turn.load_cores, "cores")
    yield cost(name("delay in the load generator, p99"), turn.late_ms, "ms")
    if turn.errors:
        yield cost(name("requests that failed"), turn.errors, "")
