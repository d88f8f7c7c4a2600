"""The number of workers follows the load, within the cores and the memory."""

import random
from math import inf

import pytest

from registry.health.workers.count import WORKER_BYTES, WorkerCount


def counts(loads, setting="auto", cores=8.0, rooms=None) -> list[int]:
    """Take a sample each second. ``rooms`` is the memory for workers, in workers."""
    rule, found = WorkerCount(setting, cores), [0]
    for now_s, load in enumerate(loads):
        spare_bytes = (rooms[now_s] - found[-1]) * WORKER_BYTES if rooms else inf
        found.append(rule.wanted(now_s, load, found[-1], spare_bytes))
    return found[1:]


@pytest.mark.parametrize(
    ("setting", "cores", "load", "expected"),
    [
        ("auto", 64, 0.04, 0),
        ("auto", 64, 0.06, 1),
        ("auto", 64, 1.0, 2),
        ("auto", 64, 50, 16),
        ("auto", 2, 1.0, 1),
        ("auto", 1.5, 1.0, 0),
        ("auto", 0.5, 1.0, 0),
        (0, 64, 1.0, 0),
        (3, 1, 0.001, 3),
        (3, 8, 0, 0),
    ],
)
def test_a_steady_load(setting, cores, load, expected) -> None:
    assert counts([load] * 3, setting, cores)[-1] == expected


def test_bursts_start_no_worker() -> None:
    assert not any(counts([0.2, 0.2, 0.01] * 50))


def test_a_new_leader_of_a_platform_starts_workers_at_once() -> None:
    assert counts([0.75]) == [2]


def test_a_load_around_the_threshold_keeps_its_worker() -> None:
    assert set(counts(([0.06] * 3 + [0.03] * 100) * 2)[2:]) == {1}


def test_workers_give_way_at_once_and_return_after_a_minute() -> None:
    rooms = [9, 1.5] + [9] * 60

    assert counts([1] * 62, setting=3, rooms=rooms) == [3] + [1] * 60 + [3]


def naive_counts(loads, cores, rooms) -> list[int]:
    """Keep the whole history, and add or remove one worker at a time."""

    def needed(load):
        enough = [n for n in range(cores) if load <= (0.6 * n or 0.05)]
        return min(enough, default=cores - 1)

    target, since_change, was_short, found = 0, [], [], [0]
    for load, room in zip(loads, rooms, strict=True):
        since_change.append(load)
        if target == 0 and load > 0.3:
            target, since_change = needed(load), []
        if len(since_change) >= 3 and needed(min(since_change[-3:])) > target:
            target, since_change = needed(load), []
        if len(since_change) >= 61 and needed(2 * max(since_change[-61:])) < target:
            target, since_change = needed(2 * load), []
        running, spare = found[-1], room - found[-1]
        was_short.append(spare < 0)
        while running > max(0, min(target, room)):
            running -= 1
        while running < target and spare >= 2 and not any(was_short[-60:]):
            running, spare = running + 1, spare - 2
        found.append(running)
    return found[1:]


def test_the_rule_agrees_with_a_naive_model() -> None:
    for seed in range(10):
        rng, loads, rooms = random.Random(seed), [], []
        for _ in range(15):
            level, length = rng.choice([0, 0.02, 0.05, 0.6, 3]), rng.choice([2, 5, 70])
            loads += [level * rng.uniform(0.7, 1.3) for _ in range(length)]
            rooms += [rng.uniform(-1, 9)] * length
        cores = 1 + seed

        assert counts(loads, "auto", cores, rooms) == naive_counts(loads, cores, rooms)
