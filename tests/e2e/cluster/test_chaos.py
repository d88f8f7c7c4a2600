"""Real replicas, real faults, real clients: every promise holds, as every checker says.

The short form of `make chaos`; its seed is printed when it fails.
"""

from pathlib import Path

import pytest

from tests.programs.chaos.beds.processes import process_bed
from tests.programs.chaos.evidence import Call, Ending, Fault
from tests.programs.chaos.run import PAGE, cluster_settings, run_chaos
from tests.programs.keys.calls import KeyCall
from tests.support.seeds import run_seed

pytestmark = [pytest.mark.e2e, pytest.mark.realtime, pytest.mark.real_disk]

FAULTS_S = 25.0
LEAST_FAULTS = 2
LEAST_CALLS = 1_000


@pytest.mark.parametrize(
    "readers", [0, pytest.param(2, marks=pytest.mark.before_release)]
)
def test_a_seeded_run_of_faults_breaks_no_promise(tmp_path: Path, readers: int) -> None:
    bed = process_bed(tmp_path, readers=readers, settings=lambda _: cluster_settings())
    with bed as running:
        outcome = run_chaos(
            running,
            seed=run_seed(),
            seconds=FAULTS_S,
            least_faults=LEAST_FAULTS,
            folder=tmp_path / "run",
        )

    outcome.expect_no_findings()
    faults = [f for f in outcome.evidence.of(Fault) if not f.is_over]
    assert len(faults) >= LEAST_FAULTS
    assert len(outcome.evidence.of(Call)) >= LEAST_CALLS
    assert any(c.op == "lock" and c.result for c in outcome.evidence.of(KeyCall))
    assert len(outcome.evidence.of(Ending)) == len(running.node_ids) + readers
    assert (tmp_path / "run" / PAGE).stat().st_size > 0
