"""Tokens are managed and used while real replicas suffer real faults."""

import sys

import pytest

from tests.programs.tokens import faults
from tests.support.seeds import run_seed

pytestmark = pytest.mark.e2e

PLANTED = (sys.executable, "-m", "tests.support.processes.planted")


@pytest.mark.parametrize(
    "steps",
    [
        pytest.param(faults.SHORT_PLAN, id="short"),
        pytest.param(
            None, id="seeded", marks=[pytest.mark.before_release, pytest.mark.real_disk]
        ),
    ],
)
def test_tokens_begin_and_end_everywhere_despite_faults(steps, tmp_path):
    violations, counts = faults.run(tmp_path, seed=run_seed(), seconds=90, steps=steps)

    assert violations == [], f"seed {run_seed()}"
    assert counts["tokens:valid:admitted"]
    assert counts["tokens:ended:unknown"]


@pytest.mark.before_release
def test_planted_defects_are_found(tmp_path):
    command = (*PLANTED, "refuse-new-tokens+keep-grants", "serve")

    violations, _ = faults.run(
        tmp_path, seed=1, seconds=90, steps=faults.SHORT_PLAN * 3, command=command
    )

    assert {"FALSE REFUSAL", "STILL WORKS"} <= {v.split(":")[0] for v in violations}
