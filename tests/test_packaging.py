"""The version, the lock files and the package data say the same everywhere."""

import re
import tomllib
from pathlib import Path

import pytest

from deploy.version import VERSION, changes

TOP = Path(__file__).parent.parent
LOCKS = sorted((TOP / "deploy" / "locks").glob("*.lock"))


def pins(lock: Path) -> dict[str, str]:
    """Read name and version of each pinned package."""
    return dict(re.findall(r"^([a-z0-9._-]+)==(\S+)", lock.read_text(), re.MULTILINE))


@pytest.mark.parametrize("lock", LOCKS, ids=lambda lock: lock.name)
def test_a_lock_pins_by_hash_and_names_no_index(lock: Path) -> None:
    text = lock.read_text()
    packages = re.split(r"^(?=[a-z0-9._-]+==)", text, flags=re.MULTILINE)[1:]

    assert packages
    assert all("--hash=sha256:" in package for package in packages)
    assert "://" not in text
    assert not re.search(r"--(index-url|find-links|trusted-host)", text)


def test_every_copy_of_the_version_is_current() -> None:
    assert list(changes(VERSION)) == [], "run `make version`"


def test_a_new_version_reaches_every_tag_label_and_file_name() -> None:
    changed = changes("99.0.0")
    copy = re.compile(rf'(?:registry[:-]|[tT]ag: |ersion: |="){re.escape(VERSION)}')
    places = ("README.md", "deploy/Dockerfile", "docs/**/*.md")
    places += ("deploy/*.yaml", "docs/**/*.yaml", "k8s/**/*.yaml")
    files = [file for place in places for file in TOP.glob(place)]
    missed = [f for f in files if copy.search(changed.get(f) or f.read_text())]

    assert missed == [], "add them to COPIES in deploy/version.py"


def test_the_locks_agree() -> None:
    locked: dict[str, set[str]] = {}
    for lock in LOCKS:
        if lock.name == "sbom.lock":
            continue
        for name, version in pins(lock).items():
            locked.setdefault(name, set()).add(version)

    assert {name for name, versions in locked.items() if len(versions) > 1} == set()


def test_pysyncobj_is_the_release_that_is_mended() -> None:
    assert pins(TOP / "deploy" / "locks" / "runtime.lock")["pysyncobj"] == "0.3.17"


def test_the_base_is_the_client_library_alone() -> None:
    project = tomllib.loads((TOP / "pyproject.toml").read_text())["project"]
    base = {re.split(r"[<>=]", line)[0] for line in project["dependencies"]}

    assert base == {"aiohttp", "msgspec"}
