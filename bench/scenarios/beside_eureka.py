"""Deltas, reads and renewals of Eureka's clients, here and at Netflix's server."""

from collections.abc import Callable

import msgspec

from bench.load.meter import QUIET_SHARE, idle_share
from bench.peers import eureka
from bench.peers.clients import EurekaClient
from bench.peers.peer import TEAM, Peer
from bench.runs.results import Outcome, cost
from bench.scenarios import beside, workload
from bench.scenarios.sides import Pace, Side, Turns, load_of, pace, writing
from bench.scenarios.stage import Stage

WORKLOAD = (
    "64 connections read a delta of 25 instances, read an application of 5, and renew "
    "1,000 leases. Ours are three durable replicas, open and with a token and TLS. "
    "Netflix's is one open server with a warm JVM, which replicates nothing. The rate "
    "per core is the requests per CPU second of all servers of a side."
)
FLOOR = 1.0
CHANGED = tuple(f"{TEAM}changed-{number}" for number in range(5))
# A change stays in the delta for three minutes, which must also cover the warm-up.
MAX_DELTA_TURNS = 7
# With more connections, the JVM's compiler hardly gets a core.
WARM_UP = Pace(turns=18, seconds=5.0, connections=4)
# The JVM is warm when so many turns have not lowered its CPU time by a twentieth.
STEADY_TURNS = 3


def run(stage: Stage) -> Outcome:
    """Compare the requests per CPU second."""
    return beside.outcome(stage, eureka.NAME, WORKLOAD, [eureka.eureka], _compare)


def _compare(found: beside.Comparison) -> None:
    stage = found.stage
    cold = []

    def measure(
        what: str,
        prepare: Callable[[Peer], list[bytes]],
        how: Pace,
        floor: float | None = FLOOR,
    ) -> None:
        def side_of(peer: Peer) -> Side:
            side = writing(peer, prepare(peer))
            if peer in found.theirs and (stage.quick or not _warm_up(stage, side)):
                cold.append(what)
            return side

        found.measure(what, side_of, how, floor_per_core=floor)

    def deltas(peer: Peer) -> list[bytes]:
        for service in CHANGED:
            workload.read(peer, EurekaClient(peer.token), service)
        return [_checked_delta(peer)]

    def reads(peer: Peer) -> list[bytes]:
        return [workload.read(peer, EurekaClient(peer.token), f"{TEAM}web")]

    def renewals(peer: Peer) -> list[bytes]:
        client = EurekaClient(peer.token)
        return workload.heartbeats(stage, peer.urls[:1], client, f"{TEAM}web")

    wanted = pace(stage, seconds=1.0)
    fewer = msgspec.structs.replace(wanted, turns=min(wanted.turns, MAX_DELTA_TURNS))
    measure("deltas", deltas, fewer)
    for peer in (*found.ours, *found.theirs):
        _checked_delta(peer)
    measure("reads", reads, wanted)
    # No target: a majority syncs our renewals, and Netflix's server only notes them.
    measure("renewals", renewals, wanted, floor=None)
    found.figures.append(cost("kinds of request with a cold JVM", len(cold), "", 0))


def _checked_delta(peer: Peer) -> bytes:
    """Return the request for the delta, whose answer must have all the changes."""
    request = EurekaClient(peer.token).request("GET", "/eureka/apps/delta")
    workload.wait_listed(peer, request, CHANGED)
    return request


def _warm_up(stage: Stage, side: Side) -> bool:
    """Load the JVM until it no longer gets faster; False if the time ends first."""
    used_us: list[float] = []
    for turn in range(WARM_UP.turns):
        sample = Turns().take(side, load_of(side, WARM_UP), turn)
        used_us.append(sample.cpu_us_per_request or 0.0)
        stage.tell(f"the JVM warms up: {used_us[-1]:.0f} us of CPU per request")
        earlier, recent = used_us[:-STEADY_TURNS], used_us[-STEADY_TURNS:]
        is_steady = earlier and min(recent) >= 0.95 * min(earlier)
        # A JVM that is busy without requests is still compiling.
        if is_steady and (idle_share(side.pids) or 0.0) < QUIET_SHARE:
            return True
    return False
