"""Notes on older versions belong in the changelog, and on the page about upgrades."""

import re

import pytest

from registry.commands.get_started.manual.pages import CODE_BLOCK, Page
from tests.docs.manual import PAGES
from tests.support.pages import TOP

# A bare "0.4" is usually a measurement, and "0.3.17" another program's version.
NOTE = re.compile(
    r"(?<![\d.])0\.[1-9]\d?\.0(?!\.?\d)|version 0\.\d|schemas? \d"
    r"|finaliz|upgrade (from|to) \d",
    re.IGNORECASE,
)
# Pages or sections whose subject is versions.
HOMES = {
    "operations/upgrades.md",
    "internals/catalog.md#schemas",
    "internals/raft.md#upgrades",
    "internals/development.md#the-manual",
    # Measurements name the versions that they compare.
    "reference/benchmarks.md",
    "internals/benchmarking.md",
    "internals/canary.md#simulated-releases",
    "internals/speed.md#where-the-time-goes",
    "operations/sizing.md#method",
}
# The reference's entries for upgrades themselves.
ENTRIES = (
    "`POST /upgrade/finalize`",
    "| `upgrade_pending` |",
    "| schema |",
    "| `Spellings of addresses merged`",
    "change the members, or finalize an upgrade",
)


def notes(page: Page) -> list[str]:
    """Leave out code blocks, which name the present wheel and image."""
    return [
        f"{page.path}: {line}"
        for section in page.sections
        if HOMES.isdisjoint({page.path, f"{page.path}#{section.anchor}"})
        for line in CODE_BLOCK.sub("", section.text).splitlines()
        if NOTE.search(line) and not any(entry in line for entry in ENTRIES)
    ]


def test_other_pages_describe_only_the_present_version() -> None:
    pages = (Page(str(p.relative_to(TOP / "docs")), p.read_text()) for p in PAGES)
    found = [note for page in pages for note in notes(page)]

    assert found == [], "move these notes to CHANGELOG.md"


@pytest.mark.parametrize(
    "line",
    [
        "Finalize any upgrade first.",
        "There are no workers before 0.5.0.",
        "It works after the upgrade to 0.4.",
        "Both need schema 12.",
    ],
)
def test_a_note_in_a_guide_is_found(line: str) -> None:
    text = f"# Keys\n\n{line}\nA call to 10.0.1.0 takes 0.4 s.\n"

    assert notes(Page("guides/keys.md", text)) == [f"guides/keys.md: {line}"]
