"""What the comparisons with Consul, Eureka and etcd have in common."""

from collections.abc import Callable, Sequence
from contextlib import ExitStack

import msgspec

from bench.load.meter import wait_quiet
from bench.peers.ours import open_and_secured
from bench.peers.peer import NotHere, Opening, Peer
from bench.runs.results import Figure, Outcome, Sample, figure
from bench.scenarios.ratios import disturbances, per_core, rates
from bench.scenarios.sides import (
    ALL_CORES,
    Pace,
    Side,
    cpu,
    interleaved,
    rate,
    setting,
)
from bench.scenarios.stage import Stage


class Comparison:
    """Our clusters and the peer's, each first open and then secured; the results."""

    def __init__(
        self, stage: Stage, ours: Sequence[Peer], theirs: Sequence[Peer]
    ) -> None:
        self.stage = stage
        self.ours = ours
        self.theirs = theirs
        # A peer with one cluster is compared with both of ours.
        self.pairs = ((ours[0], theirs[0]), (ours[1], theirs[-1]))
        self.samples: list[Sample] = []
        self.figures: list[Figure] = []

    def measure(
        self,
        what: str,
        side_of: Callable[[Peer], Side],
        pace: Pace,
        *,
        floor: float | None = None,
        floor_per_core: float | None = None,
    ) -> None:
        """Let all clusters take turns at full load; a side has its cluster's name."""
        stage = msgspec.structs.replace(
            self.stage, tell=lambda line: self.stage.tell(f"{what}: {line}")
        )
        stage.tell("preparing")
        first, second = self.ours
        sides = [side_of(peer) for peer in (first, *self.theirs, second)]
        # Slow writes would be measured mostly by their handshakes. Reads are so cheap
        # that they need wrk, which opens its connections within the turn.
        sides = [
            msgspec.structs.replace(one, is_warm=not one.requests[0].startswith(b"GET"))
            for one in sides
        ]
        wait_quiet([pid for peer in self.theirs for pid in peer.pids])
        turns = interleaved(stage, sides, pace)
        self.samples += [
            msgspec.structs.replace(one, side=f"{what}: {one.side}")
            for one in turns.samples
        ]
        for mine, other in self.pairs:
            names = f"{what}: {mine.name}", mine.name, other.name
            self.figures.append(rates(turns, *names, (None, floor)))
            self.figures += per_core(turns, *names, (None, floor_per_core))
        for side in turns.sides:
            name = f"{what}: {side}"
            self.figures.append(figure(name, turns.values(side, rate), "requests/s"))
            if used := turns.values(side, cpu):
                self.figures.append(figure(f"{name}, CPU", used, "us", better="lower"))
        self.figures += disturbances(turns, f", {what}")


def too_slow_for_quick(stage: Stage, peer: str) -> tuple[str, ...]:
    """Return a line for the results if a quick run leaves this peer out."""
    reason = f"{peer} starts slowly, so --quick needs --peer {peer}=PROGRAM"
    return (reason,) if stage.quick and peer not in stage.peers else ()


def outcome(
    stage: Stage,
    peer: str,
    workload: str,
    openings: Sequence[Opening],
    compare: Callable[[Comparison], None],
    name: str = "",
) -> Outcome:
    """Start the peer's clusters and ours on all cores, and compare them."""
    name = name or f"beside-{peer}"
    if reason := too_slow_for_quick(stage, peer):
        return Outcome(name, workload, absent=reason)
    shared = setting(stage, ALL_CORES)
    with ExitStack() as stack:
        stage.tell("the servers start")
        try:
            theirs = [stack.enter_context(opening(shared)) for opening in openings]
        except NotHere as error:
            return Outcome(name, workload, absent=(str(error),))
        found = Comparison(stage, stack.enter_context(open_and_secured(shared)), theirs)
        compare(found)
    return Outcome(name, workload, tuple(found.samples), tuple(found.figures))
