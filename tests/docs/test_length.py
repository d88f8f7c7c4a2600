"""Each guide stays short enough to be read at once."""

import re

import pytest

from tests.docs.manual import PAGES

GUIDES = [page for page in PAGES if page.parent.name in ("getting-started", "guides")]
MAX_WORDS = 1_500


@pytest.mark.parametrize("page", GUIDES, ids=lambda page: page.name)
def test_guide_is_short(page):
    """Code counts, too, but not the bars of tables or the dashes of lists."""
    words = sum(1 for piece in page.read_text().split() if re.search(r"\w", piece))

    assert 0 < words <= MAX_WORDS, "move rare cases to the reference"
