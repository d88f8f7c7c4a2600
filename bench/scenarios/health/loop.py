"""What a check costs the leader's loop if a worker probes: `check-loop`."""

from contextlib import ExitStack

from bench.runs.results import Outcome
from bench.scenarios.health import checking, costs
from bench.scenarios.stage import Stage

NAME = "check-loop"
WORKLOAD = (
    "Three durable replicas with one worker check 10,000 instances every 10 s, on new "
    "connections. The leader's main thread counts, less its idle use"
)
INSTANCES = 10_000
ONE_WORKER = {"HEALTH_CHECK_WORKERS": "1"}


def run(stage: Stage) -> Outcome:
    """Measure the CPU time of the leader's main thread."""
    count = checking.QUICK_INSTANCES if stage.quick else INSTANCES
    with ExitStack() as stack:
        mine = costs.our_side(stage, stack, count, own_settings=ONE_WORKER)
        details = costs.measure(stage, [mine], count)
    loop = costs.mean_us(f"{mine.peer.name}: loop per check", mine.cpu_us("loop"))
    return Outcome(NAME, WORKLOAD, figures=(loop, *details))
