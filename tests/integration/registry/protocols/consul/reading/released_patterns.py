"""The engine that 0.3.0 has for ``matches``. Tests compare with it: do not change it.

A pattern is a function from the positions where a match may begin to the positions
where it ends, both as the bits of an integer.

The formula for ``*`` is MatchStar, from Cameron et al., "Bitwise Data Parallelism in
Regular Expression Matching" (2014).
"""

import re
from collections.abc import Callable

MAX_DEPTH = 8

# Takes a text and the start positions, and returns the end positions.
_Step = Callable[[str, int], int]

# One character: a class, an escape, or itself.
_ATOM = re.compile(
    r"\[\^?(?:\\[^A-Za-z0-9]|\\[dswDSWnt]|(?!--|&&|\|\||~~)[^][\\])+\]"
    r"|\\[^A-Za-z0-9]|\\[dswDSWnt]|[^][\\(){}|*+?^$]"
)
_IGNORE_CASE = "(?i)"


def compile_pattern(pattern: str) -> Callable[[str], bool]:
    """Return a test whether a text contains a match. Raises ValueError."""
    step = _Parser(pattern).whole()
    return lambda text: step(text, (2 << len(text)) - 1) != 0


class _Parser:
    def __init__(self, pattern: str) -> None:
        self._flags = re.IGNORECASE if pattern.startswith(_IGNORE_CASE) else re.NOFLAG
        self._rest = pattern.removeprefix(_IGNORE_CASE)

    def whole(self) -> _Step:
        step = self._choice(0)
        if self._rest:
            raise ValueError("a ) has no (")
        return step

    def _take(self, *texts: str) -> str:
        found = next((text for text in texts if self._rest.startswith(text)), "")
        self._rest = self._rest[len(found) :]
        return found

    def _choice(self, depth: int) -> _Step:
        if depth > MAX_DEPTH:
            raise ValueError(f"more than {MAX_DEPTH} groups are nested")
        branches: list[list[_Step]] = [[]]
        while self._rest and not self._rest.startswith(")"):
            if self._take("|"):
                branches.append([])
            else:
                branches[-1].append(self._part(depth))

        def step(text: str, starts: int) -> int:
            ends = 0
            for branch in branches:
                at = starts
                for part in branch:
                    at = at and part(text, at)
                ends |= at
            return ends

        return step

    def _part(self, depth: int) -> _Step:
        if self._take("^"):
            return lambda _text, at: at & 1
        if self._take("$"):
            return lambda text, at: at & (1 << len(text))
        if not self._take("(?:", "("):
            return self._characters()
        group = self._choice(depth + 1)
        if not self._take(")"):
            raise ValueError("a ( has no )")
        if self._take("*", "+"):
            raise ValueError("a group cannot be repeated here")
        if self._take("??", "?"):
            return lambda text, at: at | group(text, at)
        return group

    def _characters(self) -> _Step:
        found = _ATOM.match(self._rest)
        if found is None:
            raise ValueError(f"{self._rest[:2]!r} is not supported here")
        self._rest = self._rest[found.end() :]
        try:
            is_member = re.compile(found[0], self._flags | re.ASCII).match
        except re.error as error:
            raise ValueError(error.msg) from None
        times = self._take("*?", "+?", "??", "*", "+", "?")[:1]

        def step(text: str, at: int) -> int:
            bits = {ord(c): "1" if is_member(c) else "0" for c in set(text)}
            members = int(text[::-1].translate(bits) or "0", 2)
            if times != "*":
                at = (at & members) << 1 | (at if times == "?" else 0)
            if times in ("*", "+"):
                at |= ((at & members) + members) ^ members
            return at

        return step
