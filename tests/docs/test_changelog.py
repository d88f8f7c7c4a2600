"""The changelog tells a reader what each release brings, and when it came."""

import re

from tests.docs.manual import TOP

# The title of each release, and its text before the first subheading. Newest first.
RELEASES = re.findall(
    r"^## ([^\n]+)\n(.*?)(?=^#|\Z)", (TOP / "CHANGELOG.md").read_text(), re.M | re.S
)


def test_each_release_begins_with_a_summary_of_a_few_lines() -> None:
    assert RELEASES
    for title, summary in RELEASES:
        assert 10 <= len(summary.split()) <= 100, f"say briefly what {title} brings"


def test_only_the_newest_release_may_lack_a_date() -> None:
    version, date = r"\d+\.\d+\.\d+", r"\d{4}-\d\d-\d\d"
    newest, *older = (title for title, _ in RELEASES)

    assert re.fullmatch(rf"{version} \(({date}|not released)\)", newest)
    for title in older:
        assert re.fullmatch(rf"{version} \({date}\)", title)


def test_it_has_only_the_last_two_versions() -> None:
    assert len(RELEASES) == 2, "move the steps to docs/operations/older-versions.md"
