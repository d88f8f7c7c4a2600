"""What a check costs the leader's loop if a worker probes: `check-loop`."""

from contextlib import ExitStack

from bench.runs.results import Outcome
from bench.scenarios.health import checking, costs
from bench.scenarios.stage import Stage

NAME = "check-loop"
WORKLOAD = (
    "Three durable replicas of each version check 10,000 instances every 10 s, on new "
    "connections and at the same time. Ours have one worker. The leader's main thread "
    "counts, less its idle use"
)
INSTANCES = 10_000
LIMIT = 0.1


def run(stage: Stage) -> Outcome:
    """Compare the CPU time of the leaders' main threads."""
    count = checking.QUICK_INSTANCES if stage.quick else INSTANCES
    trees, worker = checking.both_versions(stage), {"HEALTH_CHECK_WORKERS": "1"}
    with ExitStack() as stack:
        mine, former = costs.our_sides(stage, stack, trees, count, own_settings=worker)
        details = costs.measure(stage, [former, mine], count)
    name, mine_us, former_us = (
        "loop per check",
        mine.cpu_us("loop"),
        former.cpu_us("loop"),
    )
    figures = (
        costs.mean_ratio(f"{name} / {former.peer.name}", mine_us, former_us, LIMIT),
        costs.mean_us(f"{mine.peer.name}: {name}", mine_us),
        costs.mean_us(f"{former.peer.name}: {name}", former_us),
    )
    return Outcome(NAME, WORKLOAD, figures=(*figures, *details))
