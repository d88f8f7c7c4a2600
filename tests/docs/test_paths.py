"""Pages name files, pages and headings that exist."""

import re
from pathlib import Path

import pytest

from registry.commands.get_started.manual.pages import Page
from tests.docs.manual import CODE, PAGES
from tests.support.pages import TOP

FOLDERS = ("bench", "cluster", "deploy", "docs", "k8s", "registry", "tests")
# They exist once something was measured or found.
WRITTEN = ("bench/results", "tests/programs/fuzz/found")
LINK = re.compile(r"\]\(([^)\s]+)\)")


def missing_files(text: str) -> list[str]:
    """Return the project's files and folders that a page names and that are missing.

    ``registry/http/``, ``tests/e2e/pages/*.py`` and ``test_votes.py`` are such
    names, ``registry dev`` is none.
    """
    names = [name.rstrip("/") for name in CODE.findall(text)]
    paths = [name for name in names if name.startswith(tuple(f"{f}/" for f in FOLDERS))]
    paths = [path for path in paths if re.fullmatch(r"[\w./*-]+", path)]
    tests = [name for name in names if re.fullmatch(r"test_\w+\.py", name)]
    return [
        *(p for p in paths if not any(TOP.glob(p)) and not p.startswith(WRITTEN)),
        *(name for name in tests if not any((TOP / "tests").rglob(name))),
    ]


def leads_somewhere(page: Path, link: str) -> bool:
    """Tell if a link to a file, or to a heading of a page, has a target."""
    name, _, wanted = link.partition("#")
    target = page.parent / name if name else page
    if not wanted or not target.exists():
        return target.exists()
    return Page(name, target.read_text()).part(wanted) is not None


@pytest.mark.slow
@pytest.mark.parametrize("page", PAGES, ids=lambda page: page.name)
def test_named_files_exist(page: Path) -> None:
    """A renamed file is renamed in the docs, too."""
    assert missing_files(page.read_text()) == []


@pytest.mark.slow
@pytest.mark.parametrize(
    "page", [*sorted(TOP.glob("*.md")), *PAGES], ids=lambda p: p.name
)
def test_links_lead_somewhere(page: Path) -> None:
    """Between pages, and from a page to another file."""
    links = [link for link in LINK.findall(page.read_text()) if "://" not in link]

    assert [link for link in links if not leads_somewhere(page, link)] == []


@pytest.mark.parametrize("page", PAGES, ids=lambda page: page.name)
def test_links_stay_within_the_manual(page: Path) -> None:
    """The site and the installed package have no other files."""
    shown = Page(str(page.relative_to(TOP)), page.read_text())
    allowed = ("docs/", "CHANGELOG.md", "https://")

    assert [t for t in shown.targets(shown.text) if not t.startswith(allowed)] == []


def test_every_page_is_in_the_table_of_contents() -> None:
    contents = TOP / "docs" / "index.md"
    listed = {contents.parent / link for link in LINK.findall(contents.read_text())}

    assert [p for p in PAGES if p.parent != contents.parent and p not in listed] == []


def test_a_missing_file_is_found() -> None:
    """Commands and folders that exist are not taken for missing files."""
    text = "`registry/no.py`, `registry/`, `registry dev`, `tests/*/*.py`, `test_no.py`"

    assert missing_files(text) == ["registry/no.py", "test_no.py"]
