"""The CPU of an https check, beside 0.4.0: `check-https`."""

from contextlib import ExitStack

from bench.peers.processes import certificate
from bench.runs.results import Outcome
from bench.scenarios.health import checking, costs
from bench.scenarios.stage import Stage

NAME = "check-https"
WORKLOAD = (
    "Three durable replicas of each version check 2,000 instances every 10 s, at the "
    "same time, by https with tls_skip_verify. The instances keep connections. All "
    "processes count, less their idle use"
)
INSTANCES = 2_000
LIMIT = 0.3
# A connection serves five checks, so each instance has one handshake in this time.
PERIODS = 5


def run(stage: Stage) -> Outcome:
    """Compare the CPU time of all processes, over the whole life of a connection."""
    count = checking.QUICK_INSTANCES if stage.quick else INSTANCES
    trees, tls = checking.both_versions(stage), certificate(stage.folder)
    with ExitStack() as stack:
        mine, former = costs.our_sides(stage, stack, trees, count, tls=tls)
        details = costs.measure(stage, [former, mine], count, periods=PERIODS)
    name = f"CPU per check / {checking.FORMER}"
    found = costs.mean_ratio(name, mine.cpu_us(), former.cpu_us(), LIMIT)
    return Outcome(NAME, WORKLOAD, figures=(found, *details))
