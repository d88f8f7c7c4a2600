"""Full-text search in the sections of the manual.

The website ranks its results in the same way, in ``docs/generators/site/search.js``.
"""

import math
import re
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import pairwise

from registry.commands.get_started.manual import vocabulary
from registry.commands.get_started.manual.pages import LINK, Manual

MAX_WORDS = 20
# A match in a heading counts as much as this many matches in the text.
HEADING_WEIGHT = 4
PAGE_TITLE_WEIGHT = 1
# The bonus if two neighbouring words of the question are also neighbours in the
# section, in the same order.
PAIR_WEIGHT = 0.5
# Pages whose path contains one of these texts rank lower. Most questions are about a
# task, and few are about the internals or a former version.
PART_WEIGHTS = {
    "/internals/": 0.5,
    "changelog": 0.5,
    "older-versions": 0.5,
    "/reference/": 0.85,
}
# The more often a section mentions a word, the closer it gets to the full score for
# that word. A section of the usual length gets half of the full score with this many
# mentions. The ranking function BM25 calls this number k1.
HALF_SCORE_MENTIONS = 1.2
USUAL_LENGTH_WORDS = 100
VAGUE_WORD_WEIGHT = 0.3
# The bonus for a match of the typed word itself, rather than of one of its synonyms.
TYPED_WORD_WEIGHT = 0.3
# A section fits well if it contains more than this fraction of the query's words. Rare
# words count more.
GOOD_FIT = 0.5
# A word may begin after an underscore, as in a setting's name.
_WORD = re.compile(r"[^\W_]+(?:\.\d+)*")
_ENDING = re.compile(
    r"(?<=\w\w([gmnpt]))\1(?:ing|ed)$|(?<=\w{4})(?:ing|i?e[ds]|[ey])$|(?<=\w{3})s$"
)


@dataclass(frozen=True)
class Hit:
    citation: str
    title: str
    fits_well: bool


@dataclass(frozen=True, eq=False)
class _Section:
    citation: str
    title: str
    weight: float
    # These fields hold the words in lower case, without stop words
    # (``vocabulary.FILLERS``). Every word is preceded by a space.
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
        words, bonuses = _terms(question)
        scores = dict.fromkeys(self._sections, 0.0)
        covered, asked = scores.copy(), 0.0
        for term, weight in (bonuses | words).items():
            pattern = re.compile(term)
            mentions = {one: _mentions(pattern, one) for one in scores}
            found = {one: count for one, count in mentions.items() if count}
            worth = weight * math.log(1 + len(scores) / (len(found) or 1))
            for one, count in found.items():
                share = count / (count + HALF_SCORE_MENTIONS)
                scores[one] += worth * one.weight * share
            if term in words:
                asked += worth
                for one in found:
                    covered[one] += worth
        return [
            Hit(one.citation, one.title, covered[one] > GOOD_FIT * asked)
            for one in sorted(filter(scores.get, scores), key=lambda one: -scores[one])
        ]


def _terms(question: str) -> tuple[dict[str, float], dict[str, float]]:
    """Turn a query into two dicts that map regular expressions to weights.

    The first dict has a pattern for each word. The second has patterns that only earn a
    bonus.
    """
    # A query with an underscore is the name of a setting, a metric or an error code.
    # Search for it literally, without synonyms.
    is_name = "_" in question
    words, bonuses, topics = {}, {}, []
    for word in _words(question).split()[:MAX_WORDS]:
        term = f" {re.escape(_stem(word))}"
        if word in vocabulary.VAGUE_WORDS and not is_name:
            words[term] = VAGUE_WORD_WEIGHT
            continue
        if (synonyms := _synonyms(word)) and not is_name:
            bonuses[term] = TYPED_WORD_WEIGHT
            term = f" (?:{'|'.join([term[1:], *synonyms])})"
        words[term] = 1.0
        topics.append(term)
    pairs = {rf"{one}\S*{other}": PAIR_WEIGHT for one, other in pairwise(topics)}
    return words, bonuses | pairs


def _synonyms(word: str) -> list[str]:
    """Return a regular expression for each synonym of a word.

    A short synonym matches only a whole word, so that "go" does not find "gone".
    """
    return [
        _stem(synonym) if len(synonym) > 3 else rf"{synonym}s?\b"
        for typed, synonyms in vocabulary.SYNONYMS.items()
        if _stem(word) in map(_stem, typed.split())
        for synonym in synonyms.split(", ")
    ]


def _stem(word: str) -> str:
    return _ENDING.sub("", word)


def _words(text: str) -> str:
    return "".join(
        f" {w}" for w in _WORD.findall(text.lower()) if w not in vocabulary.FILLERS
    )


def _mentions(term: re.Pattern[str], section: _Section) -> float:
    length = (1 + section.text.count(" ") / USUAL_LENGTH_WORDS) / 2
    return (
        HEADING_WEIGHT * bool(term.search(section.heading))
        + PAGE_TITLE_WEIGHT * bool(term.search(section.page_title))
        + len(term.findall(section.text)) / length
    )


def _sections(manual: Manual) -> Iterator[_Section]:
    for page in map(manual.page, manual.contents):
        weights = (w for part, w in PART_WEIGHTS.items() if part in page.path.lower())
        weight = next(weights, 1.0)
        for section in page.sections:
            is_top = section.level == 1
            yield _Section(
                citation=page.path if is_top else f"{page.path}#{section.anchor}",
                title=page.title if is_top else f"{page.title}: {section.title}",
                weight=weight,
                page_title=_words(page.title),
                heading=_words(section.title),
                text=_words(LINK.sub(r"\1", section.text.partition("\n")[2])),
            )
