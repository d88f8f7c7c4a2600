"""Finds the sections of the manual that are about some words."""

import math
import re
from collections.abc import Iterator
from dataclasses import dataclass

from registry.commands.manual.pages import LINK, Manual

MAX_WORDS = 20
# A word in a title counts as much as so many in the text.
TITLE_WEIGHT = 4
# Users look for the pages on internals least.
INTERNALS_WEIGHT = 0.5
# As in the ranking function BM25: so many mentions give half of a word's score, in a
# section of the usual length.
HALF_SCORE_MENTIONS = 1.2
USUAL_LENGTH_CHARS = 800
_ENDING = re.compile(r"(?<=\w{4})(?:ing|ed|es|[esy])$")


@dataclass(frozen=True)
class Hit:
    citation: str
    title: str
    text: str
    weight: float


def search(manual: Manual, question: str) -> list[Hit]:
    """Return the sections that have any of the words, the best one first.

    A rare word counts more than a common one. "restoring" also finds "restore".
    """
    words = dict.fromkeys(re.findall(r"\w+", question.lower())[:MAX_WORDS])
    sections = list(_sections(manual))
    scores = dict.fromkeys(sections, 0.0)
    for word in words:
        # A word may begin after an underscore, as in a setting's name.
        pattern = re.compile(rf"(?<![a-z0-9]){re.escape(_ENDING.sub('', word))}")
        mentions = {one: _mentions(pattern, one) for one in sections}
        found = {one: count for one, count in mentions.items() if count}
        for one, count in found.items():
            rarity = math.log(1 + len(sections) / len(found))
            scores[one] += one.weight * rarity * count / (count + HALF_SCORE_MENTIONS)
    return sorted(filter(scores.get, sections), key=lambda one: -scores[one])


def _mentions(pattern: re.Pattern[str], section: Hit) -> float:
    length = (1 + len(section.text) / USUAL_LENGTH_CHARS) / 2
    in_title = TITLE_WEIGHT * bool(pattern.search(section.title.lower()))
    return in_title + len(pattern.findall(section.text)) / length


def _sections(manual: Manual) -> Iterator[Hit]:
    for page in map(manual.page, manual.contents):
        weight = INTERNALS_WEIGHT if "/internals/" in page.path else 1.0
        for section in page.sections:
            text = LINK.sub(r"\1", section.text).lower()
            if section.level == 1:
                yield Hit(page.path, page.title, text, weight)
            else:
                title = f"{page.title}: {section.title}"
                yield Hit(f"{page.path}#{section.anchor}", title, text, weight)
