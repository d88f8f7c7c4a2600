"""Memory per instance, beside other versions of this project: `memory`."""

from pathlib import Path

from bench.load.cores import ALL
from bench.peers.ours import as_peer, starting
from bench.peers.versions import LAST, LAST_LIMITS
from bench.runs.results import Outcome, figure, ratio
from bench.scenarios.filling import fill
from bench.scenarios.growth import rss_bytes
from bench.scenarios.sides import OURS
from bench.scenarios.stage import Stage

NAME = "memory"
WORKLOAD = (
    "A new replica of each version is filled with 100,000 instances that have metadata "
    "and a lease. Memory is what its process has taken since it was empty."
)
TURNS = 3


def run(stage: Stage) -> Outcome:
    """Fill a replica of each version, in turns."""
    count = stage.size.registrations
    trees = {OURS: None, **stage.trees}
    taken_kb: dict[str, list[float]] = {name: [] for name in trees}
    for turn in range(1 if stage.quick else stage.turns or TURNS):
        for number, (name, tree) in enumerate(trees.items()):
            stage.tell(f"filling {name}, turn {turn + 1}")
            folder = stage.folder / f"{number}-{turn}"
            taken_kb[name].append(_taken_bytes(folder, tree, count) / count / 1e3)
    ours = taken_kb.pop(OURS)
    figures = [figure("memory per instance", ours, "kB", better="lower")]
    for name, theirs in taken_kb.items():
        aim, floor = LAST_LIMITS if name == LAST else (None, None)
        title = f"memory per instance / {name}"
        figures.append(ratio(title, ours, theirs, aim=aim, floor=floor, better="lower"))
    return Outcome(NAME, WORKLOAD, (), tuple(figures), absent=())


def _taken_bytes(folder: Path, tree: Path | None, count: int) -> int:
    with starting(folder, tree, size=1) as cluster:
        as_peer(NAME, cluster, frozenset(ALL))
        (replica,) = cluster
        empty_bytes = rss_bytes(replica.pid)
        fill([replica.url], 0, count)
        return rss_bytes(replica.pid) - empty_bytes
