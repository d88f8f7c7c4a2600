"""Questions of new readers, which the site's search and `registry docs` must answer."""

import re
from collections.abc import Mapping
from pathlib import Path


def _read(name: str) -> dict[str, str]:
    lines = Path(__file__).with_name(name).read_text().splitlines()
    return dict(line.split(" | ") for line in lines if not line.startswith("#"))


QUESTIONS = _read("questions.txt")
EVERYDAY_QUESTIONS = _read("everyday_questions.txt")
# Rewording a page moves some hits, which must not fail a test.
MAX_EVERYDAY_MISSES = 3


def unanswered(found: Mapping[str, list[str]]) -> dict[str, list[str]]:
    """Return the questions whose hits lack the section that has the answer."""
    return {
        question: found[question]
        for question, sections in QUESTIONS.items()
        if set(map(_section, found[question])).isdisjoint(sections.split())
    }


def everyday_misses(found: Mapping[str, list[str]]) -> dict[str, list[str]]:
    """Return the everyday questions whose hits lack a page that has the answer."""
    return {
        question: found[question]
        for question, pages in EVERYDAY_QUESTIONS.items()
        if {_section(hit).partition("#")[0] for hit in found[question]}.isdisjoint(
            pages.split()
        )
    }


def _section(hit: str) -> str:
    return re.sub(r"^docs/|\.md|\.html", "", hit)
