"""Pages show commands that exist."""

import re
import shlex

import pytest

from tests.docs.manual import CODE, PAGES
from tests.programs.simulation.run import main
from tests.support.pages import TOP


def test_make_knows_the_targets() -> None:
    """Of all pages, in code and in tables."""
    targets = re.findall(r"^([\w-]+):", (TOP / "Makefile").read_text(), re.MULTILINE)
    named = {
        target
        for page in [*PAGES, TOP / "CONTRIBUTING.md"]
        for target in re.findall(r"(?:`|^)make ([a-z][\w-]*)", page.read_text(), re.M)
    }

    assert named
    assert named - set(targets) == set()


def test_the_simulation_takes_the_arguments(capsys: pytest.CaptureFixture[str]) -> None:
    """With no seed to run, it only reads them."""
    page = (TOP / "docs/internals/development.md").read_text()
    shown = [code for code in CODE.findall(page) if code.startswith("--workload")]

    assert shown
    for arguments in shown:
        assert main([*shlex.split(arguments), "--seeds", "0"]) == 0
    assert "0 seeds" in capsys.readouterr().out
