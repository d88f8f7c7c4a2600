"""The rows of docs/reference/benchmarks.md, and their figures in a run."""

from itertools import product
from typing import NamedTuple

from bench.peers.peer import SECURED
from bench.runs.results import Figure, Run


class Row(NamedTuple):
    """One comparison with a peer."""

    what: str
    scenario: str
    # The name of both figures, with {} for the side.
    figure: str
    # Our side, and the peer's.
    sides: tuple[str, str]

    @property
    def names(self) -> list[str]:
        """The names of our figure and of the peer's."""
        return [self.figure.format(side) for side in self.sides]


_CONSUL = (f"ours{SECURED}", f"consul{SECURED}")
_EUREKA = ("ours", "eureka")
_LOCK = ("Hand-over of a lock with 100 waiters", "locks", "100 waiting: {}, median")

# By peer, in the order of the page.
ROWS = {
    "Consul": (
        Row(
            "CPU for 2,400 instances and their callers",
            "platform-consul",
            "{}: CPU of all servers",
            _CONSUL,
        ),
        Row(
            "Memory per server under that load",
            "platform-consul",
            "{}: memory per server",
            _CONSUL,
        ),
        Row("Lookups a second", "beside-consul", "reads: {}", _CONSUL),
        Row(
            "Lookups a second, cached and uncompressed",
            "beside-consul",
            "cached reads, no gzip: {}",
            _CONSUL,
        ),
        Row("Heartbeats a second", "beside-consul", "TTL passes: {}", _CONSUL),
        Row("Registrations a second", "beside-consul", "catalog/register: {}", _CONSUL),
        Row(
            "Time until 5,000 watchers know of a change",
            "beside-consul",
            "5,000 blocking queries: {}",
            _CONSUL,
        ),
        Row(*_LOCK, ("our routes", "consul")),
    ),
    "etcd": (
        Row(
            "Registrations a second",
            "beside-etcd",
            "registrations: {}",
            (f"ours{SECURED}", "etcd with TLS"),
        ),
        Row(
            "Pause of writes after the leader is killed",
            "failover",
            "{}, p50",
            ("kill of the leader to the first write", "the same of etcd"),
        ),
        Row(*_LOCK, ("our routes", "etcd")),
    ),
    "Eureka": (
        Row("CPU per lookup", "beside-eureka", "reads: {}, CPU", _EUREKA),
        Row("CPU per heartbeat", "beside-eureka", "renewals: {}, CPU", _EUREKA),
    ),
    "CoreDNS": (Row("CPU per DNS answer", "dns", "{}, A: CPU", ("ours", "coredns")),),
    "Envoy": (
        Row(
            "CPU per call through the proxy, on its short path",
            "proxy",
            "{}: CPU, 16 connections",
            ("ours", "envoy"),
        ),
    ),
}
# The scenarios of `--published`.
PUBLISHED = tuple(dict.fromkeys(row.scenario for rows in ROWS.values() for row in rows))


class Measured(NamedTuple):
    """A row with its figures. A ratio above 1 means that ours is better."""

    what: str
    ours: Figure
    theirs: Figure

    @property
    def ratio(self) -> float:
        """The ratio of the two medians, so that a reader can check it."""
        return self._ratio(self.ours.value, self.theirs.value)

    @property
    def spread(self) -> tuple[float, float]:
        """The lowest and highest ratio in a turn, or of any two unpaired turns."""
        ours, theirs = self.ours.turns, self.theirs.turns
        is_paired = len(ours) == len(theirs)
        pairs = zip(ours, theirs, strict=True) if is_paired else product(ours, theirs)
        ratios = [self._ratio(*pair) for pair in pairs]
        return min(ratios), max(ratios)

    def _ratio(self, ours: float, theirs: float) -> float:
        return ours / theirs if self.ours.better == "higher" else theirs / ours


def gaps(run: Run) -> list[str]:
    """Say which scenarios and figures the run lacks, and why."""
    figures = _figures(run)
    absent = {one.scenario: one.absent for one in run.outcomes}
    return [f"{name} did not run" for name in PUBLISHED if name not in absent] + [
        "; ".join((f'{row.scenario} did not measure "{name}"', *absent[row.scenario]))
        for rows in ROWS.values()
        for row in rows
        for name in row.names
        if row.scenario in absent and (row.scenario, name) not in figures
    ]


def measured(run: Run) -> dict[str, list[Measured]]:
    """Return the rows by peer. The run must have no ``gaps``."""
    figures = _figures(run)
    return {
        peer: [
            Measured(row.what, *(figures[row.scenario, name] for name in row.names))
            for row in rows
        ]
        for peer, rows in ROWS.items()
    }


def _figures(run: Run) -> dict[tuple[str, str], Figure]:
    return {
        (outcome.scenario, one.name): one
        for outcome in run.outcomes
        for one in outcome.figures
        if min(one.turns, default=0) > 0
    }
