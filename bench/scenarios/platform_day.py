"""A day of a platform: many instances that live by heartbeats, and far more reads."""

from collections.abc import Iterator, Sequence
from contextlib import ExitStack

import msgspec

from bench.load.cores import ALL, LOAD
from bench.load.fleet import Fleet, fleet
from bench.peers.clients import NativeClient
from bench.peers.peer import Peer, marked
from bench.peers.versions import LAST
from bench.runs.results import Figure, Outcome, cost, ratio
from bench.scenarios import population
from bench.scenarios.filling import PER_SERVICE
from bench.scenarios.population import READS_PER_BEAT, Turn, kept_up
from bench.scenarios.stage import Stage

NAME = "platform"
WORKLOAD = (
    "10,000 instances of 2,000 services with a lease of 300 s each send a heartbeat "
    "every 30 s, from their own address and connection, to one of three replicas; 19 "
    "reads come to each heartbeat, by 10,000 pairs of caller and service: 333 and "
    "6,333 requests a second in an open loop; all share all cores"
)
INSTANCES, QUICK_INSTANCES = 10_000, 50
TURNS = 3
# A lease outlasts the turns of the other version.
TTL_S = 300


class _Side:
    """One version, and its turns."""

    def __init__(self, stage: Stage, peer: Peer, clients: Fleet) -> None:
        self.peer = peer
        self.clients = clients
        self.turns: list[Turn] = []
        self._stage = stage

    def take(self, what: str) -> Turn:
        self._stage.tell(f"{self.peer.name}: {what}")
        return population.day(self._stage, self.peer, self.clients, READS_PER_BEAT)


def run(stage: Stage) -> Outcome:
    """Measure our cluster, in turns with the last release if `--peer` names it."""
    count = QUICK_INSTANCES if stage.quick else INSTANCES
    services = count // PER_SERVICE
    turns = 1 if stage.quick else stage.turns or TURNS
    with ExitStack() as stack:
        sides = []
        for peer in stack.enter_context(population.ours_and_last(stage, ALL)):
            client = NativeClient(peer.token, TTL_S, marked(peer.marks))
            stage.tell(f"{peer.name}: registering {count:,} instances")
            beats = population.beating(population.register(peer, client, range(count)))
            reads = population.polling(peer, client.read, services)
            clients = stack.enter_context(fleet(peer.urls, beats, reads, core=LOAD))
            sides.append(_Side(stage, peer, clients))
        population.introduce(stage, *(side.clients for side in sides))
        for side in sides:
            side.take("warming up")
        for turn in range(turns):
            for side in sides:
                side.turns.append(side.take(f"turn {turn + 1}"))
        ended = count - population.count_listed(sides[0].peer, client.read, services)
    samples = [
        sample
        for side in sides
        for number, one in enumerate(side.turns)
        for sample in one.samples(side.peer.name, number)
    ]
    figures = (*_figures(sides), cost("instances that ended", ended, "", 0))
    return Outcome(NAME, WORKLOAD, tuple(samples), figures, population.sharing(beats))


def _figures(sides: Sequence[_Side]) -> Iterator[Figure]:
    mine, old = sides[0], sides[-1]
    if old is not mine and mine.turns[0].cores:
        used = [[turn.cpu_us for turn in side.turns] for side in sides]
        found = ratio(f"CPU / {LAST}", *used, better="lower")
        yield msgspec.structs.replace(found, note=kept_up(LAST, old.turns))
    for side in sides:
        yield from population.figures(side.peer.name, side.turns)
