"""Finds the sections of the manual that are about some words.

The site ranks in the same way, in ``docs/generators/site/search.js``.
"""

import math
import re
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import pairwise

from registry.commands.get_started.manual.pages import LINK, Manual

MAX_WORDS = 20
# A word in a heading counts as this many words in the text.
HEADING_WEIGHT = 4
PAGE_TITLE_WEIGHT = 1
# Two words in the question's order count this much, beside each of them alone.
PAIR_WEIGHT = 0.5
# Most questions are about a task, and few about the internals or a former version.
PART_WEIGHTS = {"/internals/": 0.5, "changelog": 0.5, "/reference/": 0.85}
# As in the ranking function BM25: so many mentions give half of a word's score, in a
# section of the usual length.
HALF_SCORE_MENTIONS = 1.2
USUAL_LENGTH_WORDS = 100
_FILLERS = frozenset(
    re.findall(
        r"\w+",
        """a an and are at be but by can do does for from has have how i if in into is
        it me my of on or our s the them to we what when why with""",
    )
)
# A word may begin after an underscore, as in a setting's name.
_WORD = re.compile(r"[^\W_]+(?:\.\d+)*")
_ENDING = re.compile(r"(?<=\w{4})(?:ing|ed|es|[esy])$")


@dataclass(frozen=True)
class Hit:
    citation: str
    title: str
    weight: float
    # These fields hold words without fillers. Every word follows a space.
    page_title: str
    heading: str
    text: str


class Search:
    def __init__(self, manual: Manual) -> None:
        self._sections = list(_sections(manual))

    def hits(self, question: str) -> list[Hit]:
        """Return the sections that have any of the words, the best one first.

        A rare word counts more than a common one. "restoring" also finds "restore".
        """
        scores = dict.fromkeys(self._sections, 0.0)
        for term, weight in _terms(question).items():
            mentions = {one: _mentions(term, one) for one in scores}
            found = {one: count for one, count in mentions.items() if count}
            for one, count in found.items():
                rarity = math.log(1 + len(scores) / len(found))
                share = count / (count + HALF_SCORE_MENTIONS)
                scores[one] += weight * one.weight * rarity * share
        return sorted(filter(scores.get, scores), key=lambda one: -scores[one])


def _terms(question: str) -> dict[re.Pattern[str], float]:
    """Return a pattern and a weight for each word, and for each pair of words."""
    words = _words(question).split()[:MAX_WORDS]
    stems = [f" {re.escape(_ENDING.sub('', word))}" for word in words]
    return {re.compile(stem): 1.0 for stem in stems} | {
        re.compile(rf"{one}\S*{other}"): PAIR_WEIGHT for one, other in pairwise(stems)
    }


def _words(text: str) -> str:
    return "".join(f" {w}" for w in _WORD.findall(text.lower()) if w not in _FILLERS)


def _mentions(term: re.Pattern[str], section: Hit) -> float:
    length = (1 + section.text.count(" ") / USUAL_LENGTH_WORDS) / 2
    return (
        HEADING_WEIGHT * bool(term.search(section.heading))
        + PAGE_TITLE_WEIGHT * bool(term.search(section.page_title))
        + len(term.findall(section.text)) / length
    )


def _sections(manual: Manual) -> Iterator[Hit]:
    for page in map(manual.page, manual.contents):
        weights = (w for part, w in PART_WEIGHTS.items() if part in page.path.lower())
        weight = next(weights, 1.0)
        for section in page.sections:
            is_top = section.level == 1
            yield Hit(
                citation=page.path if is_top else f"{page.path}#{section.anchor}",
                title=page.title if is_top else f"{page.title}: {section.title}",
                weight=weight,
                page_title=_words(page.title),
                heading=_words(section.title),
                text=_words(LINK.sub(r"\1", section.text.partition("\n")[2])),
            )
