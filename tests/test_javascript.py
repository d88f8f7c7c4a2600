"""`make check` lints all our JavaScript files, and formats all but the listed ones."""

import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow

TOP = Path(__file__).parent.parent
LIBRARIES = "registry/console/assets/libraries"
UNFORMATTED = re.findall(r'"(\w.+\.js)"', (TOP / "biome.jsonc").read_text())
BADLY_FORMATTED = "export const one  =  1\n"


@pytest.fixture
def project(tmp_path: Path) -> Path:
    for name in ("Makefile", "biome.jsonc", ".gitignore"):
        shutil.copy(TOP / name, tmp_path)
    write(tmp_path / ".venv/.created", "")
    return tmp_path


@pytest.fixture
def with_biome(project: Path) -> Path:
    installed = [mark.parent for mark in TOP.glob(".venv/biome-*/.installed")]
    if not installed and os.environ.get("CI") != "true":
        pytest.skip("Biome is missing: `make check` installs it")
    assert installed
    for folder in installed:
        (project / ".venv" / folder.name).symlink_to(folder)
    return project


def write(file: Path, text: str) -> Path:
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(text)
    return file


def make(project: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        ["make", *arguments], cwd=project, capture_output=True, text=True, check=False
    )


@pytest.mark.parametrize(
    ("path", "text", "complaint"),
    [
        ("registry/console/assets/page/new.js", BADLY_FORMATTED, "format"),
        ("any/where/page.mjs", "export const a = 1;\na = 2;\n", "noConstAssign"),
        (UNFORMATTED[0], "const unused = 1;\n", "noUnusedVariables"),
        (".ci/new.cjs", "const unused = 1;\n", "noUnusedVariables"),
    ],
)
def test_a_bad_file_fails(
    with_biome: Path, path: str, text: str, complaint: str
) -> None:
    write(with_biome / path, text)

    done = make(with_biome, "check", "--old-file=.venv/.installed-dev")

    assert "check-js] Error" in done.stderr
    assert re.search(f"{path}.*{complaint}", done.stderr)


def test_formatting_changes_only_new_files(with_biome: Path) -> None:
    paths = ("new.js", UNFORMATTED[-1], f"{LIBRARIES}/new.js", ".venv/lib/new.js")
    new, *others = [write(with_biome / path, BADLY_FORMATTED) for path in paths]

    assert make(with_biome, "format-js", "check-js").returncode == 0
    assert new.read_text() == "export const one = 1;\n"
    assert {file.read_text() for file in others} == {BADLY_FORMATTED}


def test_the_list_names_only_files_that_exist() -> None:
    assert [path for path in UNFORMATTED if not (TOP / path).is_file()] == []


def test_make_says_that_npm_is_missing(project: Path) -> None:
    done = make(project, "check-js", f"PATH={project}")

    assert done.returncode != 0
    assert "make: npm is missing" in done.stderr
