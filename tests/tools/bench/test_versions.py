"""Another version as a peer: its own code runs, and a comparison with it is fair."""

import subprocess
from pathlib import Path

import pytest

from bench.__main__ import main
from bench.launchers.other_version import serve_command
from bench.launchers.replica import TOP
from bench.load.run import as_sample
from bench.load.spec import Result
from bench.peers import versions


def serve(tree: Path, *packages: str) -> subprocess.CompletedProcess[str]:
    for name in packages:
        (tree / name).mkdir()
        (tree / name / "__init__.py").touch()
    (tree / "registry" / "__main__.py").write_text("import sys; print(sys.argv[1:])")
    return subprocess.run(
        serve_command(tree), cwd=TOP, capture_output=True, text=True, check=False
    )


def test_replica_runs_the_code_in_the_folder(tmp_path: Path) -> None:
    assert serve(tmp_path, "registry", "cluster").stdout == "['serve']\n"


def test_replica_refuses_to_mix_in_the_installed_code(tmp_path: Path) -> None:
    ended = serve(tmp_path, "registry")

    assert (ended.returncode, ended.stdout) == (1, "")
    assert f"cluster comes from {TOP}" in ended.stderr


def test_urls_and_programs_are_not_versions() -> None:
    named = {"old": "abc123", "other": "http://127.0.0.1:1", "etcd": "/opt/etcd"}

    assert versions.among(named) == {"old": "abc123"}


def test_missing_commit_ends_the_run_before_it_measures(
    capsys: pytest.CaptureFixture[str],
) -> None:
    assert main(["--quick", "heartbeats", "--peer", "released=no-such-commit"]) == 2
    assert "commit no-such-commit" in capsys.readouterr().out


def test_refused_requests_do_not_lower_the_cpu_per_request() -> None:
    result = Result(1_000, 9_000, 1.0, {}, (), "wrk")

    assert as_sample("ours", 0, result, 0.1).cpu_us_per_request == pytest.approx(100)
