"""What picking an instance costs, by each policy, and what a changed service costs.

In process, over pools of weights from 1 to 10. Each pick is a call; so many are under
way at once that each candidate has about one, and another of them ends at each pick,
so that policies that go by loads have to find their way.

CPU time of the thread, in turns; a turn picks with one policy after the other, and of
all turns the median counts.
"""

import gc
import time
from collections import Counter
from random import Random

from bench.runs.results import Figure, Outcome, figure
from bench.scenarios.stage import Stage
from registry.selection.balancing import POLICIES
from registry.selection.balancing.policy import Candidate, Pool

WORKLOAD = "Each policy picks among 10 and among 1,000 candidates, in process."
CANDIDATES = (10, 1_000)
PICK_US = 20.0
# Until the first pick of a pool of 1,000 is made; 3 is the aim.
CHANGE_MS = 10.0
# A turn has this many picks for each request of a sequential measurement.
PICKS_A_REQUEST = 5


def run(stage: Stage) -> Outcome:
    """Pick from pools of few and of many."""
    size = stage.size
    figures = [
        one
        for count in CANDIDATES
        for one in _figures(count, size.turns, PICKS_A_REQUEST * size.requests)
    ]
    return Outcome("picks", WORKLOAD, figures=tuple(figures))


def _figures(count: int, turns: int, picks: int) -> list[Figure]:
    took: dict[str, list[tuple[float, float]]] = {name: [] for name in POLICIES}
    gc.collect()
    for turn in range(turns):
        for name in POLICIES:
            took[name].append(_turn(name, _candidates(count, turn), picks))
    figures = []
    for name, found in took.items():
        pick_us, change_ms = zip(*found, strict=True)
        what = f"{name}, {count:,} candidates"
        first = f"{what}: the first pick of a new pool"
        figures += [
            figure(f"{what}: a pick", pick_us, "us CPU", floor=PICK_US, better="lower"),
            figure(first, change_ms, "ms CPU", floor=CHANGE_MS, better="lower"),
        ]
    return figures


def _candidates(count: int, seed: int) -> list[Candidate]:
    random = Random(seed)
    return [
        Candidate(f"10.0.{n // 250}.{n % 250}:8080", float(random.randint(1, 10)))
        for n in range(count)
    ]


def _turn(name: str, candidates: list[Candidate], picks: int) -> tuple[float, float]:
    """Return the CPU time of a pick in us, and that of a change of the pool in ms."""
    random = Random(len(candidates))
    policy = POLICIES[name](random.random)
    loads: Counter[str] = Counter()
    load = loads.__getitem__
    policy.pick(Pool(candidates[1:]), key="", load=load)
    began_s = time.thread_time()
    pool = Pool(candidates)
    policy.pick(pool, key="", load=load)
    change_s = time.thread_time() - began_s
    ids = [one.id for one in candidates]
    under_way = [random.choice(ids) for _ in ids]
    loads.update(under_way)
    ends = [random.randrange(len(ids)) for _ in range(picks)]
    used_s = 0.0
    for number, end in enumerate(ends):
        loads[under_way[end]] -= 1
        key = f"user-{number}"
        began_s = time.thread_time()
        policy.released(under_way[end])
        place = policy.pick(pool, key=key, load=load)
        used_s += time.thread_time() - began_s
        under_way[end] = ids[place]
        loads[ids[place]] += 1
    if sum(loads.values()) != len(ids):
        raise RuntimeError(f"{name} picked an instance that is not in the pool")
    return used_s / picks * 1e6, change_s * 1e3
