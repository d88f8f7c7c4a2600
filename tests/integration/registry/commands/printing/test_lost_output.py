"""Commands whose output reaches nobody do not end as if it had."""

import subprocess
import sys
from pathlib import Path

import pytest

REGISTRY = (sys.executable, "-m", "registry")
RUN_S = 60


@pytest.fixture
def full_disk() -> Path:
    """Return a file that takes nothing."""
    full = Path("/dev/full")
    if not full.exists():
        pytest.skip("only Linux has /dev/full")
    return full


def run(*arguments: object, to: str) -> subprocess.CompletedProcess[str]:
    """Run a command in a shell, with its stdout redirected."""
    command = [*REGISTRY, *map(str, arguments)]
    return subprocess.run(
        ["sh", "-c", f'exec "$@" {to}', "sh", *command],
        capture_output=True,
        text=True,
        timeout=RUN_S,
    )


def test_output_on_a_full_disk_is_one_line_of_error(full_disk: Path) -> None:
    done = run("config", "reference", to=f">{full_disk}")

    assert done.returncode == 1
    assert done.stderr.startswith("Error: the output could not be written: No space")
    assert len(done.stderr.splitlines()) == 1


def test_lost_token_is_told(tmp_path: Path, full_disk: Path) -> None:
    create = ("token", "create", tmp_path / "tokens", "--name", "a", "--admin")
    closed = run(*create, to=">&-")
    assert not (tmp_path / "tokens").exists()
    full = run(*create, to=f">{full_disk}")

    assert (closed.returncode, full.returncode) == (2, 1)
    assert "stdout is closed" in closed.stderr
    assert "the token is lost" in full.stderr


def test_key_without_a_place_is_refused() -> None:
    done = run("keygen", to=">&-")

    assert done.returncode == 1
    assert "stdout is closed" in done.stderr
