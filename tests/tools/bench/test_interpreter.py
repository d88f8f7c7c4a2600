"""A run names its interpreter, and says truthfully whether it is profile-optimised."""

import sysconfig
from pathlib import Path

import msgspec
import pytest

from bench.runs import compare, interpreter, report
from bench.runs.results import Run, load
from tests.tools.bench import runs

PLAIN = "Python 3.11.7, profile-optimised: no"
OPTIMISED = "Python 3.11.7, profile-optimised: yes"


def run_on(described: str) -> Run:
    return msgspec.structs.replace(runs.run(), interpreter=described)


@pytest.mark.parametrize(
    ("configured", "flags", "expected"),
    [
        ("'--enable-optimizations' '--with-lto'", "-O3", "yes"),
        ("'--enable-shared'", "-O3 -fprofile-use -fprofile-correction", "yes"),
        ("'--enable-shared'", "-O3", "no"),
        ("'--enable-optimizations=no'", "-O3", "no"),
        (None, None, "unknown"),
    ],
)
def test_build_is_recognised_by_its_options(
    configured: str | None,
    flags: str | None,
    expected: str,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    variables = {"CONFIG_ARGS": configured, "PY_CORE_CFLAGS": flags}
    monkeypatch.setattr(sysconfig, "get_config_var", variables.get)
    monkeypatch.setattr(sysconfig, "get_scheme_names", tuple)

    assert interpreter.profile_optimised() == expected


def test_report_names_the_interpreter() -> None:
    assert PLAIN in report.page(run_on(PLAIN))


def test_comparison_says_when_the_interpreters_differ() -> None:
    said = compare.text(run_on(PLAIN), run_on(OPTIMISED))

    assert f"The interpreters differ. A: {PLAIN}. B: {OPTIMISED}." in said
    assert "differ" not in compare.text(run_on(PLAIN), run_on(PLAIN))


def test_file_without_an_interpreter_still_loads(tmp_path: Path) -> None:
    path = tmp_path / "run.json"
    path.write_text('{"at": "", "machine": "", "commit": "", "outcomes": []}')

    assert "A: interpreter not recorded" in compare.text(load(path), run_on(PLAIN))
