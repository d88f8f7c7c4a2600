"""Notes on older versions belong in the changelog, and on the pages about upgrades."""

import pytest

from registry.commands.get_started.manual.pages import CODE_BLOCK, Page
from registry.protocols.native.api import description
from registry.wire.advice import ADVICE
from tests.docs.manual import PAGES
from tests.support.pages import TOP
from tests.support.version_notes import VERSION_NOTE

# Pages or sections whose subject is versions.
HOMES = {
    "operations/upgrades.md",
    "operations/older-versions.md",
    "internals/catalog.md#schemas",
    "internals/raft.md#upgrades",
    "internals/development.md#the-manual",
    # Measurements name the versions that they compare.
    "reference/benchmarks.md",
    "internals/benchmarking.md",
    "operations/sizing.md#method",
}
# The reference's entries for upgrades themselves.
ENTRIES = (
    "`POST /upgrade/finalize`",
    "| `upgrade_pending` |",
    "| schema |",
    "Change the members, or finalize an upgrade",
)


def notes(page: Page) -> list[str]:
    """Leave out code blocks, which name the present wheel and image."""
    return [
        f"{page.path}: {line}"
        for section in page.sections
        if HOMES.isdisjoint({page.path, f"{page.path}#{section.anchor}"})
        for line in CODE_BLOCK.sub("", section.text).splitlines()
        if VERSION_NOTE.search(line) and not any(entry in line for entry in ENTRIES)
    ]


def test_other_pages_describe_only_the_present_version() -> None:
    pages = (Page(str(p.relative_to(TOP / "docs")), p.read_text()) for p in PAGES)
    found = [note for page in pages for note in notes(page)]

    assert found == [], "move these notes to CHANGELOG.md"


def test_only_advice_about_an_upgrade_speaks_of_versions() -> None:
    found = {code for code, text in ADVICE.items() if VERSION_NOTE.search(text)}

    assert found == {"mixed_versions", "read_replica_version", "upgrade_pending"}


def test_the_schemas_of_the_api_describe_only_the_present_version() -> None:
    schemas = description()["components"]["schemas"]

    assert [name for name in schemas if VERSION_NOTE.search(str(schemas[name]))] == []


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
