"""Code blocks of README.md and docs/, and a shell that runs them on a test cluster."""

import os
import re
import stat
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path

TOP = Path(__file__).parents[2]
RUN_S = 120.0
_BLOCK = re.compile(r"^ *```(\w+)\n(.*?)^ *```$", re.MULTILINE | re.DOTALL)


def blocks(language: str, page: str = "README.md") -> list[str]:
    """Return the blocks of one language that a page such as cli.md shows."""
    found = _BLOCK.findall((TOP / page).read_text())
    return [text for kind, text in found if kind == language]


def block_with(language: str, words: str, page: str = "README.md") -> str:
    """Return the page's only block that contains ``words``."""
    (found,) = [text for text in blocks(language, page) if words in text]
    return found


def example(name: str) -> str:
    """Return the text of a file in docs/examples/."""
    return (TOP / "docs" / "examples" / name).read_text()


def steps(title: str, page: str, language: str = "bash") -> list[str]:
    """Return the blocks of one language below a heading of a page, in order."""
    return sections(page, language)[title]


def sections(page: str, language: str = "bash") -> dict[str, list[str]]:
    """Return the blocks of one language below each heading of a page."""
    parts = re.split(r"^#{2,3} ", (TOP / page).read_text(), flags=re.MULTILINE)
    return {
        part.partition("\n")[0]: [
            text for kind, text in _BLOCK.findall(part) if kind == language
        ]
        for part in parts
    }


def replaced(text: str, replacements: Mapping[str, str]) -> str:
    """Return the text with every word replaced; each must be there."""
    for old, new in replacements.items():
        assert old in text, f"the page no longer says {old!r}"
        text = text.replace(old, new)
    return text


class Shell:
    """bash with `registry` on its PATH, in a folder of its own."""

    def __init__(self, folder: Path, *, run_s: float = RUN_S) -> None:
        """``run_s``: how long a script may take."""
        self.folder = folder
        self._run_s = run_s
        self._bin = folder / "bin"
        self._bin.mkdir()
        command = self._bin / "registry"
        command.write_text(
            f'#!/bin/sh\nPYTHONPATH={TOP} exec {sys.executable} -m registry "$@"\n'
        )
        command.chmod(command.stat().st_mode | stat.S_IXUSR)

    def environment(self, **settings: str) -> dict[str, str]:
        """Return ours with the command on the PATH, and ``settings``."""
        path = f"{self._bin}{os.pathsep}{os.environ['PATH']}"
        return os.environ | {"PATH": path} | settings

    def run(self, script: str, **settings: str) -> str:
        """Run a script that must succeed; return what it printed."""
        done = subprocess.run(
            ["bash", "-euo", "pipefail", "-c", script],
            cwd=self.folder,
            env=self.environment(**settings),
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=self._run_s,
            check=False,
        )
        assert done.returncode == 0, f"{script}\n{done.stdout}\n{done.stderr}"
        return done.stdout

    def begin(self, script: str, log: Path, **settings: str) -> subprocess.Popen[bytes]:
        """Begin a script that goes on; the caller ends it."""
        with log.open("ab") as output:
            return subprocess.Popen(
                ["bash", "-euo", "pipefail", "-c", script],
                cwd=self.folder,
                env=self.environment(**settings),
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=subprocess.STDOUT,
            )
