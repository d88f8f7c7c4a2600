"""Chaos runs find planted defects: the checkers work.

The processes, clients, faults and checkers are those of every chaos run. test_chaos.py
shows that they find nothing in the product without a defect.
"""

import re
import sys
from functools import partial
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from tests.programs.chaos.beds.processes import process_bed
from tests.programs.chaos.episodes import Act, Episode, Scene
from tests.programs.chaos.findings import Finding
from tests.programs.chaos.nemesis import Step
from tests.programs.chaos.run import cluster_settings, run_chaos
from tests.programs.chaos.workload import record_endings
from tests.programs.keys.clients import KeyClients

pytestmark = [pytest.mark.e2e, pytest.mark.real_disk]

PLANTED = (sys.executable, "-m", "tests.support.processes.planted")
LONGEST_S = 60.0
# How long replicas may take until they are alike; some defects keep them apart.
ALIKE_S = 5.0
SEED = 1


def lose_a_leader_that_is_cut_off(scene: Scene) -> None:
    """What it acknowledges alone is lost with it."""
    leader = scene.leader()
    scene.bed.partition(leader, scene.others(leader))
    scene.wait(0.4)
    scene.bed.power_cut(leader)
    scene.wait(1.0)


def start_one_with_an_empty_disk(scene: Scene) -> None:
    """Its links stay slow until it has joined, so its clients ask before it knows."""
    wiped = scene.follower()
    scene.bed.kill(wiped)
    scene.bed.wipe(wiped)
    scene.bed.slow_link(wiped, delay_ms=300.0)
    scene.bed.start(wiped)
    scene.bed.wait_ready()
    scene.wait(1.0)  # With the defect, it is ready before it has caught up.


def set_the_clock_of_a_follower(scene: Scene) -> None:
    """By an hour: every lease is over by then."""
    scene.bed.step_clock(scene.follower(), seconds=3_600.0)
    scene.wait(3.0)


def cut_all_power(scene: Scene) -> None:
    """What was not synced is gone, everywhere."""
    for node_id in scene.bed.node_ids:
        scene.bed.power_cut(node_id)


def cut_off_a_follower(scene: Scene) -> None:
    """It answers from an old state, while the others go on."""
    follower = scene.follower()
    scene.bed.partition(follower, scene.others(follower))
    scene.wait(6.0)


def cut_off_a_read_replica(scene: Scene) -> None:
    """It misses what the other one writes, and then subscribes again."""
    scene.bed.partition(scene.reader(), scene.bed.node_ids)
    scene.wait(5.0)


def let_all_be_well(scene: Scene) -> None:
    """What shows without any fault."""
    scene.wait(2.0)


# By defect: what brings it to light, and the findings that must be there: patterns of
# "checker: text".
SCRIPTS: dict[str, tuple[Act, set[str]]] = {
    "acknowledge-before-commit": (
        lose_a_leader_that_is_cut_off,
        {"linearizable", "sessions", "writes", "availability"},
    ),
    "serve-before-catch-up": (start_one_with_an_empty_disk, {"answers"}),
    "evict-on-own-clock": (set_the_clock_of_a_follower, {"lives"}),
    "skip-syncs": (cut_all_power, {"writes", "lives"}),
    "skip-some-deregisters+break-at-some-reads": (
        let_all_be_well,
        {
            *("replicas", "content", "sessions", "writes", "watches"),
            "availability: .* with internal_error",
        },
    ),
    "take-the-plain-ttl+read-keys-without-barrier": (
        cut_off_a_follower,
        {"keys: EARLY END", "keys: NOT LINEARIZABLE"},
    ),
    "skip-missed-entries": (cut_off_a_read_replica, {"replicas", "content"}),
}


def findings(folder: Path, act: Act, *, command: tuple[str, ...]) -> list[Finding]:
    """Run a cluster under load with one episode, and judge."""
    steps = [Step(Episode(act.__name__, frozenset(), act), 1.0, SEED)]
    readers = 2 if act is cut_off_a_read_replica else 0
    bed = process_bed(
        folder, readers=readers, settings=lambda _: cluster_settings(), command=command
    )
    with bed as running:
        return run_chaos(
            running, seed=SEED, seconds=LONGEST_S, folder=folder / "run", steps=steps
        ).findings


@pytest.fixture(autouse=True)
def _wait_less_for_the_end(monkeypatch: pytest.MonkeyPatch) -> None:
    """Some will never be alike, or are gone."""
    soon = partial(record_endings, deadline_s=ALIKE_S)
    monkeypatch.setattr("tests.programs.chaos.run.record_endings", soon)


@pytest.mark.parametrize("defect", SCRIPTS)
def test_a_planted_defect_is_found(
    defect: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    act, expected = SCRIPTS[defect]
    if defect == "serve-before-catch-up":
        # An empty replica refuses keys, which would end the run before it is judged.
        monkeypatch.setattr(KeyClients, "run", AsyncMock())
        monkeypatch.setattr(KeyClients, "finish", AsyncMock())
    found = [
        f"{finding.checker}: {finding.text}"
        for finding in findings(tmp_path, act, command=(*PLANTED, defect, "serve"))
    ]

    missing = {e for e in expected if not any(re.match(e, text) for text in found)}
    assert missing == set(), found
