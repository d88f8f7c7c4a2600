"""A day of a platform: many instances that live by heartbeats, and far more reads.

Under the full load the versions take turns as A B A B. Each takes its calm turns in one
piece: a version that has just been read still writes down its callers, and these bursts
would count as the other's latency.
"""

import statistics
from collections.abc import Iterator, Sequence
from contextlib import ExitStack

import msgspec

from bench.load.cores import ALL, LOAD, SERVER, pin
from bench.load.fleet import Fleet, fleet
from bench.peers.clients import NativeClient
from bench.peers.peer import Peer
from bench.peers.versions import BASELINE
from bench.runs.results import Figure, Outcome, cost, figure, ratio
from bench.scenarios import population
from bench.scenarios.filling import PER_SERVICE
from bench.scenarios.population import READS_PER_BEAT, Turn, kept_up
from bench.scenarios.stage import Stage

NAME = "platform"
WORKLOAD = (
    "10,000 instances of 2,000 services with a lease of 300 s each send a heartbeat "
    "every 30 s, from their own address and connection, to one of three replicas; 19 "
    "reads come to each heartbeat, by 10,000 pairs of caller and service: 333 and "
    "6,333 requests a second in an open loop; all share all cores. Then, beside the "
    "release 0.3.0: all replicas on one core, and so few reads that the release needs "
    "at most 60 % of it"
)
INSTANCES, QUICK_INSTANCES = 10_000, 50
TURNS = 3
CPU_LIMIT, P99_LIMIT = 0.6, 0.4
# In calm turns the release should use the first share of a core, at most the second.
CALM_SHARE, BUSY_SHARE = 0.52, 0.62
# Calm turns that do not count: each instance is heard, and the other version rests.
WARM_UP_TURNS = 3
# A lease outlasts the turns of the other version.
TTL_S = 300


class _Side:
    """One version, and its turns."""

    def __init__(self, stage: Stage, peer: Peer, clients: Fleet) -> None:
        self.peer = peer
        self.clients = clients
        self.full: list[Turn] = []
        self.calm: list[Turn] = []
        self._stage = stage

    def take(self, what: str, reads_per_beat: float) -> Turn:
        self._stage.tell(f"{self.peer.name}: {what}")
        return population.day(self._stage, self.peer, self.clients, reads_per_beat)


def run(stage: Stage) -> Outcome:
    """Measure the full load, and then the calm one if there is a release beside it."""
    count = QUICK_INSTANCES if stage.quick else INSTANCES
    services = count // PER_SERVICE
    turns = 1 if stage.quick else stage.turns or TURNS
    client = NativeClient(ttl_s=TTL_S)
    with ExitStack() as stack:
        sides = []
        for peer in stack.enter_context(population.ours_and_baseline(stage, ALL)):
            stage.tell(f"{peer.name}: registering {count:,} instances")
            beats = population.beating(population.register(peer, client, range(count)))
            reads = population.polling(peer, client.read, services)
            clients = stack.enter_context(fleet(peer.urls, beats, reads, core=LOAD))
            sides.append(_Side(stage, peer, clients))
        population.introduce(stage, *(side.clients for side in sides))
        for side in sides:
            side.take("warming up", READS_PER_BEAT)
        for turn in range(turns):
            for side in sides:
                side.full.append(side.take(f"turn {turn + 1}", READS_PER_BEAT))
        if len(sides) > 1 and sides[1].full[0].cores:
            warm_up = 0 if stage.quick else WARM_UP_TURNS
            _take_calm_turns(*sides, turns=turns, warm_up=warm_up)
        ended = count - population.count_listed(sides[0].peer, client.read, services)
    samples = [
        sample
        for side in sides
        for what, taken in (("", side.full), (", calm", side.calm))
        for number, one in enumerate(taken)
        for sample in one.samples(side.peer.name + what, number)
    ]
    figures = (*_figures(sides), cost("instances that ended", ended, "", 0))
    absent = (*population.without_baseline(stage), *population.sharing(beats))
    return Outcome(NAME, WORKLOAD, tuple(samples), figures, absent)


def _take_calm_turns(mine: _Side, old: _Side, *, turns: int, warm_up: int) -> None:
    reads_per_beat = _calmer(READS_PER_BEAT, old.full[-1])
    for side, waiting in ((old, mine), (mine, old)):
        pin(waiting.peer.pids, [LOAD])
        pin(side.peer.pids, [SERVER])
        for number in range(warm_up + turns):
            what = f"calm turn, {reads_per_beat:.1f} reads for each heartbeat"
            turn = side.take(what, reads_per_beat)
            if number >= warm_up:
                side.calm.append(turn)
            elif side is old and _share(turn) > BUSY_SHARE:
                reads_per_beat = _calmer(reads_per_beat, turn)


def _share(turn: Turn) -> float:
    return max(sum(turn.cores), 1.0 if turn.fell_behind else 0.0)


def _calmer(reads_per_beat: float, turn: Turn) -> float:
    # Squared, because the heartbeats keep their part of the core.
    factor = min(1.0, CALM_SHARE / _share(turn)) ** 2
    return max(1.0, reads_per_beat * factor)


def _figures(sides: Sequence[_Side]) -> Iterator[Figure]:
    mine, old = sides[0], sides[-1]
    if old is not mine and mine.full[0].cores:
        used = [[turn.cpu_us for turn in side.full] for side in sides]
        found = ratio(f"CPU / {BASELINE}", *used, floor=CPU_LIMIT, better="lower")
        yield msgspec.structs.replace(found, note=kept_up(BASELINE, old.full))
    if mine.calm:
        yield _p99_ratio(mine.calm, old.calm)
        rates = [
            turn.results[1].requests / turn.results[1].seconds for turn in mine.calm
        ]
        yield figure("calm: reads", rates, "requests/s")
    for side in sides:
        yield from population.figures(side.peer.name, side.full)
        if side.calm:
            yield from population.figures(f"calm, {side.peer.name}", side.calm)


def _p99_ratio(mine: Sequence[Turn], old: Sequence[Turn]) -> Figure:
    """Return the ratio, which is judged only if the release had time to spare."""
    share = statistics.median(sum(turn.cores) for turn in old)
    is_fair = share <= BUSY_SHARE and not any(turn.fell_behind for turn in old)
    found = ratio(
        f"calm: p99 of reads / {BASELINE}",
        [turn.read_ms("p99") for turn in mine],
        [turn.read_ms("p99") for turn in old],
        floor=P99_LIMIT if is_fair else None,
        better="lower",
    )
    note = f"{kept_up(BASELINE, old)}, its core {100 * share:.0f} % busy"
    return msgspec.structs.replace(found, note=note)
