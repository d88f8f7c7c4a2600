"""The commands of README.md, run for real."""

import subprocess

import pytest

from bench.launchers.cluster import ProcessCluster
from bench.launchers.http import ask
from tests.support.page_runs import block_counts, documents, run_lines
from tests.support.pages import TOP, Shell, block_with, blocks

pytestmark = pytest.mark.e2e


@pytest.mark.parametrize("target", ["run", "test"])
def test_the_readme_names_targets_of_make(target: str) -> None:
    assert f"make {target}" in (TOP / "README.md").read_text()
    command = ["make", target, "--dry-run"]
    plan = subprocess.run(command, cwd=TOP, capture_output=True, text=True, check=True)

    assert {"run": "registry dev", "test": "pytest"}[target] in plan.stdout


def test_the_readme_registers_at_one_replica_and_finds_at_another(
    cluster: ProcessCluster, shell: Shell
) -> None:
    script = block_with("bash", "curl http://localhost:8100/register")
    registration, found = documents(run_lines(cluster, shell, script))
    service_id = registration["service_id"]
    ask(cluster.urls[0], f"/deregister/{service_id}", method="DELETE")

    assert [one["service_id"] for one in found["instances"]] == [service_id]
    (shown,) = blocks("json")
    first, second = documents(shown.split("\n\n"))
    assert (first.keys(), second.keys()) == (registration.keys(), found.keys())
    assert second["instances"][0].keys() == found["instances"][0].keys()


def test_every_block_has_a_test() -> None:
    assert block_counts("README.md") == {"bash": 2, "python": 0}
