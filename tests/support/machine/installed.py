"""The distribution as its users get it: from a wheel, or from a repository of git.

No index is asked, and nothing is installed twice: what the wheel requires, and that
alone, is linked from here. So a requirement that it does not name is missing.
"""

import re
import subprocess
import sys
import venv
from importlib.metadata import distribution
from pathlib import Path

from packaging.requirements import Requirement

from bench.launchers.replica import TOP

SOURCES = (
    *("registry", "cluster", "docs"),
    *("pyproject.toml", "README.md", "CHANGELOG.md", "LICENSE"),
)
PIP = (sys.executable, "-m", "pip", "--disable-pip-version-check", "--quiet")
BUILD_S = 120.0


def copy_sources(folder: Path) -> Path:
    """Copy what a distribution is built from, as a build leaves things behind."""
    sources = folder / "sources"
    sources.mkdir()
    subprocess.run(["cp", "-r", *(TOP / name for name in SOURCES), sources], check=True)
    return sources


def build_wheel(folder: Path) -> Path:
    """Build it as `make wheel` does; return its path."""
    sources = copy_sources(folder)
    build = ["wheel", "--no-deps", "--no-build-isolation", "--wheel-dir", str(folder)]
    subprocess.run(
        [*PIP, *build, str(sources)], check=True, timeout=BUILD_S, cwd=folder
    )
    (wheel,) = folder.glob("*.whl")
    return wheel


def install(distribution: str, folder: Path, *, extra: str = "") -> Path:
    """Make an environment with a wheel or what else pip takes; return its programs."""
    venv.create(folder / "venv", symlinks=True)
    programs = folder / "venv" / "bin"
    (packages,) = (folder / "venv/lib").glob("python*/site-packages")
    _link(["setuptools"], packages, "")  # Builds what is no wheel.
    options = ["--no-deps", "--no-index", "--no-compile", "--no-build-isolation"]
    options.append("--no-cache-dir")
    subprocess.run(
        [*PIP, "--python", str(programs / "python"), "install", *options, distribution],
        check=True,
        timeout=BUILD_S,
    )
    (metadata,) = packages.glob("raft_service_registry-*.dist-info/METADATA")
    required = re.findall(r"^Requires-Dist: (.*)$", metadata.read_text(), re.MULTILINE)
    _link(required, packages, extra)
    return programs


def _link(required: list[str], packages: Path, extra: str) -> None:
    """Put packages, and what they require, where a new environment finds them."""
    waiting = [(Requirement(line), extra) for line in required]
    seen = set()
    while waiting:
        one, wanted = waiting.pop()
        is_left_out = one.marker and not one.marker.evaluate({"extra": wanted})
        if one.name in seen or is_left_out:
            continue
        seen.add(one.name)
        found = distribution(one.name)
        waiting += [(Requirement(line), "") for line in found.requires or []]
        for top in {
            file.parts[0] for file in found.files or [] if file.parts[0] != ".."
        }:
            if not (packages / top).exists():
                (packages / top).symlink_to(str(found.locate_file(top)))
