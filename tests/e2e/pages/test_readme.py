"""The commands of README.md, run for real."""

import os
import signal
import subprocess
import sys
from contextlib import closing, suppress
from pathlib import Path

import pytest

from bench.launchers.cluster import ProcessCluster
from bench.launchers.ports import ReservedPorts
from tests.support.page_runs import END_S, block_counts, documents, run_lines
from tests.support.pages import TOP, Shell, block_with, replaced

pytestmark = pytest.mark.e2e

FIRST_SCREEN = "".join((TOP / "README.md").read_text().splitlines(keepends=True)[:40])


@pytest.mark.parametrize(
    ("command", "runs"),
    [
        ("make run\n", "registry dev"),
        ("make run ARGS=--demo\n", "registry dev --demo"),
        ("make test", "pytest"),
    ],
)
def test_the_first_screen_names_targets_of_make(
    command: str, runs: str, tmp_path: Path
) -> None:
    assert command in FIRST_SCREEN
    words = [*command.split(), "--dry-run", f"VENV={tmp_path}/venv"]
    plan = subprocess.run(words, cwd=TOP, capture_output=True, text=True, check=True)

    assert f"{runs} " in plan.stdout.replace("\n", " ")


def paste_in_a_clone(shell: Shell, script: str, **settings: str) -> str:
    """Return what the script prints. It must end its own background jobs."""
    (shell.folder / "docs").symlink_to(TOP / "docs")
    (shell.folder / ".venv").symlink_to(sys.prefix)
    with subprocess.Popen(
        ["bash", "-ec", script],
        cwd=shell.folder,
        env=os.environ | settings,
        stdout=subprocess.PIPE,
        text=True,
        start_new_session=True,
    ) as bash:
        try:
            printed, _ = bash.communicate(timeout=END_S)
        finally:
            with suppress(ProcessLookupError):
                os.killpg(bash.pid, signal.SIGKILL)
    assert bash.returncode == 0
    return printed


def test_the_first_screen_registers_a_service_and_calls_it_by_name(
    cluster: ProcessCluster, shell: Shell
) -> None:
    register = block_with("bash", "curl http://localhost:8100/register")
    call = block_with("bash", "registry proxy")
    assert call in FIRST_SCREEN
    with closing(ReservedPorts()) as ports:
        service, proxy = ports.take(), ports.take()
        here = {" 8190": f" {service}"}
        answers = run_lines(cluster, shell, replaced(register, here))
        here |= {":8180": f":{proxy}", "proxy &": f"proxy --listen {proxy} &"}
        printed = paste_in_a_clone(
            shell, replaced(call, here), SERVICE_REGISTRY_URL=cluster.urls[0]
        )

    registration, found = documents(answers)
    (instance,) = found["instances"]
    assert instance["service_id"] == registration["service_id"]
    assert (TOP / "docs/index.md").read_text() in printed


def test_every_block_has_a_test() -> None:
    assert block_counts("README.md") == {"bash": 4, "python": 0}
