"""The CPU per check of several sides.

Checks cannot pause, so the sides take no turns. They run at the same time, each with
its own instances. A figure is the mean of all periods, because renewals and handshakes
come in waves, which a median would leave out.
"""

import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field
from functools import partial
from statistics import fmean

from msgspec.structs import replace

from bench.fakes.instances import FakeInstances, fake_instances
from bench.peers.peer import Peer
from bench.runs.results import Figure, cost, figure, ratio
from bench.scenarios.health import checking
from bench.scenarios.health.checking import Meter, Period, Use
from bench.scenarios.sides import OURS
from bench.scenarios.stage import Stage
from cluster.transport.settings import Tls

# Each period lasts one interval, so six cover two rounds of renewals.
PERIODS = 6
NOTHING = Use(0.0, 0.0, 0.0)


@dataclass
class Side:
    """A checker, its instances, and what was measured."""

    peer: Peer
    fakes: FakeInstances
    # Makes it check its instances.
    begin: Callable[[], object]
    leader: Callable[[Peer], int] = lambda peer: peer.pids[0]
    idle: Use = NOTHING
    periods: list[Period] = field(default_factory=list)

    def cpu_us(self, part: str = "total", *, with_idle: bool = False) -> list[float]:
        """Return the CPU per check in each period, of one field of ``Use``."""
        idle = 0.0 if with_idle else getattr(self.idle, part)
        return [
            (getattr(one.cores, part) - idle) / one.rate_per_s * 1e6
            for one in self.periods
        ]


def our_side(
    stage: Stage,
    stack: ExitStack,
    count: int,
    *,
    tls: Tls | None = None,
    own_settings: Mapping[str, str] | None = None,
) -> Side:
    """Start our cluster. Only instances with TLS keep connections."""
    every_s = checking.interval_s(stage)
    given = checking.settings(every_s) | dict(own_settings or {})
    peer = stack.enter_context(checking.cluster(stage, OURS, given))
    fakes = stack.enter_context(
        fake_instances(keeps_connections=tls is not None, tls=tls)
    )
    begin = partial(checking.register, peer, fakes, range(count), every_s)
    return Side(peer, fakes, begin, checking.leader_pid)


def measure(
    stage: Stage, sides: Sequence[Side], count: int, periods: int = PERIODS
) -> list[Figure]:
    """Measure the sides idle and then checking; return the figures of each."""
    every_s = checking.interval_s(stage)

    def meters() -> list[tuple[Side, Meter]]:
        return [(s, Meter(s.peer, s.fakes, s.leader(s.peer))) for s in sides]

    stage.tell("measuring the idle use")
    time.sleep(every_s / 2)  # Until the work of the start is over.
    running = meters()
    time.sleep(every_s)
    for side, meter in running:
        side.idle = meter.take().cores
    for side in sides:
        stage.tell(f"{side.peer.name} gets {count:,} instances")
        side.begin()
    stage.tell("waiting until the checks are spread")
    time.sleep(1.5 * every_s)
    running = meters()
    for number in range(1 if stage.quick else stage.turns or periods):
        time.sleep(every_s)
        for side, meter in running:
            side.periods.append(period := meter.take())
            stage.tell(f"period {number + 1}, {side.peer.name}: {period}")
            if not period.seen.checks:
                raise RuntimeError(f"{side.peer.name} has checked nothing")
    return [one for side in sides for one in _figures(side, count, every_s)]


def mean_us(name: str, values: Sequence[float]) -> Figure:
    """Return the mean CPU per check, with the spread of the periods."""
    return replace(figure(name, values, "us", better="lower"), value=fmean(values))


def mean_ratio(
    name: str, over: Sequence[float], under: Sequence[float], limit: float | None = None
) -> Figure:
    """Return the ratio of two means, with the spread of the periods."""
    found = ratio(name, over, under, floor=limit, better="lower")
    return replace(found, value=fmean(over) / fmean(under))


def _figures(side: Side, count: int, every_s: float) -> Iterator[Figure]:
    name, seen = side.peer.name, [one.seen for one in side.periods]
    yield mean_us(f"{name}: CPU per check", side.cpu_us())
    if any(workers_us := side.cpu_us("workers")):
        yield mean_us(f"{name}: of that in workers", workers_us)
    yield cost(f"{name}: idle use", 100 * side.idle.total, "% of a core")
    yield figure(f"{name}: checks", [one.rate_per_s for one in side.periods], "/s")
    new = sum(one.connections for one in seen) / sum(one.checks for one in seen)
    yield cost(f"{name}: checks on a new connection", 100 * new, "%")
    late = fmean(checking.late_share(one, count, every_s) for one in seen)
    yield cost(f"{name}: late checks", 100 * late, "%")
