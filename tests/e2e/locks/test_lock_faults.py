"""Five processes take turns under a lock, on three replicas with tokens and TLS."""

import sys
from collections.abc import Callable, Sequence
from pathlib import Path

import pytest

from tests.programs.locks import faults, judge
from tests.support.seeds import run_seed

pytestmark = [pytest.mark.e2e, pytest.mark.realtime]

Tell = Callable[[str], None]


def _expect_no_violation(
    folder: Path, workers: Sequence[str], kinds: Sequence[str], tell: Tell
) -> None:
    seed = run_seed()
    sys.stdout.write(f"faults of locks: seed {seed}\n")
    evidence = faults.run(folder, workers, kinds, seed)
    verbs = [event.verb for event in evidence.events]
    tell(
        f"seed {seed}: {len(evidence.faults)} faults,"
        f" {len(judge.first_writes(evidence.events))} turns,"
        f" {verbs.count('write')} writes, {verbs.count('refused')} refused,"
        f" {verbs.count('lost')} losses, {len(evidence.leaders)} lists"
    )
    assert judge.violations(evidence) == []
    if "leading" in workers:
        assert len({ports for ports in evidence.leaders if ports}) > 1


def test_turns_do_not_overlap_when_a_holder_is_cut_off_or_paused(
    tmp_path: Path, tell: Tell
) -> None:
    kinds = ["cut off holder and leader", "pause holder"]
    _expect_no_violation(tmp_path, ["lock"] * 5, kinds, tell)


@pytest.mark.before_release
@pytest.mark.parametrize(
    "workers",
    [["lock", "lock", "blocking", "blocking", "command"], ["leading"] * 5],
    ids=["locks", "elections"],
)
def test_turns_do_not_overlap_through_30_faults(
    tmp_path: Path, workers: list[str], tell: Tell
) -> None:
    _expect_no_violation(tmp_path, workers, faults.plan(30, run_seed()), tell)
