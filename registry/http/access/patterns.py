"""Finds the patterns that match a text, without trying each one. Pure.

Only ``*`` is special: it stands for any characters. The pieces between the stars form a
tree, in which patterns with the same beginning share a path:

    repo:*/shop:*    "repo:" -> "/shop:" -> end ""
    repo:*:main      "repo:" -> end ":main"

A search cuts candidates for the next piece out of the text, and looks them up. So its
work depends on the text and on how many lengths the pieces have, not on their number.
"""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field


@dataclass(slots=True)
class _Node:
    """What may follow a star; at the root, what may stand before the first one."""

    # The next nodes, by the piece up to the next star.
    children: dict[str, _Node] = field(default_factory=dict)
    # By the piece up to the end: the numbers of these patterns.
    ends: dict[str, list[int]] = field(default_factory=dict)
    # The lengths of the keys of ``children`` and ``ends``.
    lengths: set[int] = field(default_factory=set)

    def children_in(self, text: str, start: int) -> Iterable[tuple[_Node, int]]:
        """Return the children whose pieces occur from ``start`` on, and where they end.

        The first occurrence is enough, as it leaves the most text for the next pieces.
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
        """Add a pattern."""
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
