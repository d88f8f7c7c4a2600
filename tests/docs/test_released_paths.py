"""The paths that released messages, alerts and charts cite lead to today's pages."""

import subprocess
from pathlib import Path

import pytest

from bench.launchers.releases import RELEASES
from registry.commands.get_started.manual.moved import MOVED
from registry.commands.get_started.manual.pages import Manual
from tests.support.pages import TOP

CITED = Path(__file__).with_name("released_citations.txt").read_text().split()


@pytest.mark.parametrize("citation", CITED)
def test_a_released_citation_leads_to_a_page(citation: str) -> None:
    manual = Manual(TOP)
    path, _, anchor = citation.partition("#")
    page, text = manual.find(citation)

    assert manual.page(MOVED.get(path, path)).part(anchor), "the site needs the heading"
    assert page.path in ("docs/index.md", *manual.contents)
    assert text.startswith("##" if anchor else "# ")


@pytest.mark.parametrize("version", ["020", "030", "040", "050", "060"])
@pytest.mark.parametrize("step", ["before-you-upgrade-to", "when-you-finalize"])
def test_upgrade_steps_are_found_under_the_changelog(step: str, version: str) -> None:
    _, text = Manual(TOP).find(f"CHANGELOG.md#{step}-{version}")

    assert ".".join(version) in text.splitlines()[0]


@pytest.mark.slow
@pytest.mark.parametrize("release", list(RELEASES)[list(RELEASES).index("0.4.0") :])
def test_each_heading_of_a_release_leads_to_a_page(release, tmp_path):
    """`registry docs` has accepted them since 0.4.0."""
    archive = ("git", "archive", RELEASES[release], "docs", "CHANGELOG.md")
    packed = subprocess.check_output(archive, cwd=TOP)
    subprocess.run(("tar", "-x"), cwd=tmp_path, input=packed, check=True)
    then, today = Manual(tmp_path), Manual(TOP)
    paths = [str(file.relative_to(tmp_path)) for file in tmp_path.rglob("*.md")]

    assert paths
    for page in map(then.page, paths):
        for section in page.sections:
            assert today.find(f"{page.path}#{section.anchor}")[1].startswith("#")
