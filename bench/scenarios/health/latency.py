"""What checks do to the p99 of the leader's reads and writes: `check-latency`.

Checks cannot pause, so each round starts two clusters with the same instances, and only
one checks them. The other is also measured meanwhile. That control shows what it costs
merely to share the machine with the probes and the fake instances:

    without | the checks begin | with, control, control, with | they end | without
"""

import time
from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import chain, count, cycle

from msgspec.structs import replace

from bench.fakes.instances import fake_instances, host
from bench.load.arrivals import latencies_s
from bench.load.meter import wait_quiet
from bench.load.sockets import ask_all
from bench.peers.clients import NativeClient
from bench.peers.peer import Peer
from bench.runs.results import Figure, Outcome, figure, percentile, ratio
from bench.scenarios import population
from bench.scenarios.filling import PER_SERVICE
from bench.scenarios.health import checking
from bench.scenarios.stage import Stage

NAME = "check-latency"
WORKLOAD = (
    "The leader of three durable replicas gets 500 reads and 200 registrations a "
    "second, at random times in an open loop. It checks 10,000 instances every 10 s on "
    "new connections, or has them without checks. The control has no checks, but runs "
    "beside the cluster that checks. A p99 is that of all turns together"
)
INSTANCES = 10_000
READ_SERVICES = 100
RATES_PER_S = {"reads": 500.0, "writes": 200.0}
ROUNDS = 3
TURN_S, QUICK_TURN_S = 5.0, 0.2
WITH, WITHOUT, CONTROL = "with checks", "without", "control"
LIMIT = 1.3

# The latencies of one round, by the kind of request and the side.
Round = dict[tuple[str, str], list[float]]


def run(stage: Stage) -> Outcome:
    """Take the rounds, and compare the sides."""
    numbers = range(1 if stage.quick else stage.turns or ROUNDS)
    rounds, rates = zip(*[_round(stage, n + 1) for n in numbers], strict=True)
    figures = [one for kind in RATES_PER_S for one in _figures(kind, rounds)]
    return Outcome(NAME, WORKLOAD, figures=(*figures, figure("checks", rates, "/s")))


def _round(stage: Stage, number: int) -> tuple[Round, float]:
    """Return the latencies, and the checks a second."""
    instances = range(checking.QUICK_INSTANCES if stage.quick else INSTANCES)
    services = range(min(READ_SERVICES, len(instances) // PER_SERVICE))
    every_s, client = checking.interval_s(stage), NativeClient()
    writes = (client.register(f"new-{n // PER_SERVICE}", host(n)) for n in count())
    found: Round = defaultdict(list)

    def turn(side: str, peer: Peer) -> None:
        url = peer.urls[peer.pids.index(checking.leader_pid(peer))]
        reads = [client.read(population.service(peer, n)) for n in services]
        ask_all(url, reads)
        lanes = list(zip((cycle(reads), writes), RATES_PER_S.values(), strict=True))
        taken = latencies_s(url, lanes, QUICK_TURN_S if stage.quick else TURN_S)
        words = []
        for kind, took_s in zip(RATES_PER_S, taken, strict=True):
            found[kind, side] += took_s
            words.append(f"{kind} {percentile(took_s, 0.99) * 1e3:.2f} ms")
        stage.tell(f"round {number}, {side}: p99 of {', '.join(words)}")

    given = checking.settings(every_s)
    with checking.cluster(stage, f"calm-{number}", given) as calm:
        population.register(calm, client, instances, host_of=host)
        with (
            fake_instances() as fakes,
            checking.cluster(stage, f"busy-{number}", given) as busy,
        ):
            wait_quiet(calm.pids + busy.pids, within_s=every_s)
            turn(WITHOUT, calm)
            checking.register(busy, fakes, instances, every_s)
            time.sleep(1.1 * every_s)  # Until the checks are spread.
            meter = checking.Meter(busy, fakes, checking.leader_pid(busy))
            # Renewals come in waves, so the order changes from round to round.
            order = [(WITH, busy), (CONTROL, calm)][:: 1 if number % 2 else -1]
            for side, peer in (*order, *reversed(order)):
                turn(side, peer)
            period = meter.take()
            stage.tell(f"round {number}: {period}")
        time.sleep(0.1 * every_s)  # Until the workers have ended, too.
        turn(WITHOUT, calm)
    return found, period.rate_per_s


def _figures(kind: str, rounds: Sequence[Round]) -> Iterator[Figure]:
    each_ms, all_ms = {}, {}
    for side in (WITH, CONTROL, WITHOUT):
        taken = [one[kind, side] for one in rounds]
        each_ms[side] = [percentile(took_s, 0.99) * 1e3 for took_s in taken]
        all_ms[side] = percentile(list(chain(*taken)), 0.99) * 1e3
        found = figure(f"p99 of {kind}: {side}", each_ms[side], "ms", better="lower")
        yield replace(found, value=all_ms[side])
    pairs = (WITH, WITHOUT, LIMIT), (CONTROL, WITHOUT, None), (WITH, CONTROL, None)
    for over, under, limit in pairs:
        name = f"p99 of {kind}: {over} / {under}"
        found = ratio(name, each_ms[over], each_ms[under], floor=limit, better="lower")
        yield replace(found, value=all_ms[over] / all_ms[under])
