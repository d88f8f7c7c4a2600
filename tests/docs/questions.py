"""Questions of new readers, which the site's search and `registry docs` must answer."""

import re
from collections.abc import Mapping
from pathlib import Path

_LINES = Path(__file__).with_suffix(".txt").read_text().splitlines()
QUESTIONS = dict(line.split(" | ") for line in _LINES if not line.startswith("#"))


def unanswered(found: Mapping[str, list[str]]) -> dict[str, list[str]]:
    """Return the questions whose hits lack the section that has the answer."""
    return {
        question: found[question]
        for question, sections in QUESTIONS.items()
        if set(map(_section, found[question])).isdisjoint(sections.split())
    }


def _section(hit: str) -> str:
    return re.sub(r"^docs/|\.md|\.html", "", hit)
