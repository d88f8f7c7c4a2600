"""The CPU of an https check: `check-https`."""

from contextlib import ExitStack

from bench.peers.processes import certificate
from bench.runs.results import Outcome
from bench.scenarios.health import checking, costs
from bench.scenarios.stage import Stage

NAME = "check-https"
WORKLOAD = (
    "Three durable replicas check 2,000 instances every 10 s, by https with "
    "tls_skip_verify. The instances keep connections. All processes count, less their "
    "idle use"
)
INSTANCES = 2_000
# A connection serves five checks, so each instance has one handshake in this time.
PERIODS = 5


def run(stage: Stage) -> Outcome:
    """Measure the CPU time of all processes, over the whole life of a connection."""
    count = checking.QUICK_INSTANCES if stage.quick else INSTANCES
    with ExitStack() as stack:
        mine = costs.our_side(stage, stack, count, tls=certificate(stage.folder))
        figures = costs.measure(stage, [mine], count, periods=PERIODS)
    return Outcome(NAME, WORKLOAD, figures=tuple(figures))
