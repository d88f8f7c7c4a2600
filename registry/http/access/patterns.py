"""Finds the patterns that match a text, without trying each one. No I/O.

Only ``*`` is special: it stands for any characters. The pieces between the stars form a
tree, in which patterns with the same beginning share a path:

    repo:*/shop:*    "repo:" -> "/shop:" -> end ""
    repo:*:main      "repo:" -> end ":main"

A search looks up substrings of the text as candidates for the next piece. So its cost
depends on the text and on the number of distinct piece lengths, not on the number of
patterns.
"""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field


@dataclass(slots=True)
class _Node:
    """A node of the tree. It holds the pieces of text that may follow one star.

    The root holds the pieces that come before the first star.
    """

    # Maps a piece of text, up to the next star, to the node after that star.
    children: dict[str, _Node] = field(default_factory=dict)
    # Maps the last piece of a pattern to the numbers of the patterns that end with this
    # piece at this node.
    ends: dict[str, list[int]] = field(default_factory=dict)
    # The lengths of the keys of ``children`` and ``ends``.
    lengths: set[int] = field(default_factory=set)

    def children_in(self, text: str, start: int) -> Iterable[tuple[_Node, int]]:
        """Find the children whose pieces occur in ``text`` at or after ``start``.

        Return each child with the position at which its piece ends. The first
        occurrence of a piece is enough, as it leaves the most text for the next pieces.
        """
        found: dict[str, tuple[_Node, int]] = {}
        for length in self.lengths if self.children else ():
            for end in range(start + length, len(text) + 1):
                if (piece := text[end - length : end]) in self.children:
                    found.setdefault(piece, (self.children[piece], end))
        return found.values()


class Patterns:
    """Patterns, each with a number. Several patterns may have the same number."""

    def __init__(self) -> None:
        self._root = _Node()

    def add(self, pattern: str, number: int) -> None:
        *pieces, last = pattern.split("*")
        node = self._root
        for piece in pieces:
            node.lengths.add(len(piece))
            if piece not in node.children:
                node.children[piece] = _Node()
            node = node.children[piece]
        node.lengths.add(len(last))
        node.ends.setdefault(last, []).append(number)

    def matching(self, text: str) -> Iterator[int]:
        """Yield the numbers of the patterns that match the whole text, in any order."""
        root = self._root
        yield from root.ends.get(text, ())
        waiting = [
            (root.children[text[:length]], length)
            for length in root.lengths
            if length <= len(text) and text[:length] in root.children
        ]
        while waiting:
            node, start = waiting.pop()
            for length in node.lengths:
                if start + length <= len(text):
                    yield from node.ends.get(text[len(text) - length :], ())
            waiting += node.children_in(text, start)
