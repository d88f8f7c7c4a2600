"""Replicas that run another version of this project, on this interpreter."""

import compileall
import subprocess
import sys
from pathlib import Path

from bench.launchers.replica import TOP

PACKAGES = ("registry", "cluster")
# The installed project would silently stand in for a package that the folder lacks, so
# each replica checks where its code comes from.
_SERVE = f"""
import runpy, sys
tree = sys.argv.pop(1)
sys.path.insert(0, tree)
for name in {PACKAGES}:
    found = __import__(name).__file__
    if found != f"{{tree}}/{{name}}/__init__.py":
        sys.exit(f"{{name}} comes from {{found}}, not from {{tree}}")
"""
_RUN = '\nrunpy.run_module("registry", run_name="__main__")'


class NoSuchVersion(Exception):
    """The code of a version is not here; the message says what to do."""


def unpack(commit: str, tree: Path) -> None:
    """Write the packages of a commit into a new folder. Raises NoSuchVersion."""
    archive = ("git", "archive", "--end-of-options", commit, *PACKAGES)
    try:
        packed = subprocess.run(archive, cwd=TOP, capture_output=True, check=False)
    except FileNotFoundError:
        raise NoSuchVersion(f"git is needed to unpack commit {commit}") from None
    if packed.returncode != 0:
        raise NoSuchVersion(
            f"this clone has no commit {commit} of the registry; a shallow clone needs "
            f"`git fetch --unshallow` (git: {packed.stderr.decode().strip()})"
        )
    tree.mkdir()
    subprocess.run(("tar", "-x"), cwd=tree, input=packed.stdout, check=True)


def compile_packages(tree: Path) -> None:
    """Write the bytecode, as an installation does. Raises NoSuchVersion."""
    for name in PACKAGES:
        if not (tree / name / "__init__.py").is_file():
            raise NoSuchVersion(f"{tree} has no package {name}")
        compileall.compile_dir(tree / name, quiet=1)


def registry_command(tree: Path, prelude: str = "") -> tuple[str, ...]:
    """Return the command `registry` of a folder's code. ``prelude`` runs first."""
    return (sys.executable, "-c", _SERVE + prelude + _RUN, str(tree.resolve()))


def serve_command(tree: Path, prelude: str = "") -> tuple[str, ...]:
    """Return `registry serve` of the code in a folder, for `ReplicaProcess.command`."""
    return (*registry_command(tree, prelude), "serve")
