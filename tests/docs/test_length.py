"""The manual stays short enough to be read."""

import re
from collections.abc import Iterable
from pathlib import Path

from tests.docs.manual import PAGES


def words(pages: Iterable[Path]) -> int:
    """Count code, too, but not the bars of tables or the dashes of lists."""
    pieces = (piece for page in pages for piece in page.read_text().split())
    return sum(1 for piece in pieces if re.search(r"\w", piece))


def test_getting_started_and_the_guides_are_short() -> None:
    folders = ("getting-started", "guides")

    assert 0 < words(p for p in PAGES if p.parent.name in folders) <= 25_000


def test_the_whole_manual_is_short() -> None:
    assert words(PAGES) <= 92_912
