r"""Makes the patterns that release 0.3.0 accepted match the same texts under RE2.

These *simple* patterns consist of characters, classes, ``* + ? ^ $ |``, a leading
``(?i)``, and groups that are not repeated. Each character or class in them means what
it does in Python's ``re`` with ``re.ASCII``. RE2 would differ:

- Its ``\s`` lacks the vertical tab.
- Its ``(?i)`` also ignores the case of letters outside ASCII.
- It refuses a backslash before a character outside ASCII.

So we ask ``re`` which characters each class has, and list them for RE2.
"""

import re
import sys
from functools import cache

_IGNORE_CASE = "(?i)"
# An atom matches one character. It is a character class, an escape sequence, or a
# literal character.
_PART = re.compile(
    r"""(?P<atom>
        \[\^?(?:\\[^A-Za-z0-9]|\\[dswDSWnt]|(?!--|&&|\|\||~~)[^][\\])+\]
        |\\[^A-Za-z0-9]|\\[dswDSWnt]|[^][\\(){}|*+?^$]
    )(?P<times>(?:[*+?]\??)?)
    |[$^|]|\((?:\?:)?|\)\?{0,2}""",
    re.VERBOSE,
)
_END = sys.maxunicode + 1
_NO_CHARACTER = r"^\s\S"
# An empty group keeps RE2 from merging alternatives into one class. Without it, RE2
# would treat the merged class [Kk] as (?i:k), which also matches the Kelvin sign.
_APART = "(?:)"


def for_re2(pattern: str) -> str:
    """Translate a simple pattern for RE2. Return any other pattern unchanged."""
    body = pattern.removeprefix(_IGNORE_CASE)
    flags = re.ASCII if body == pattern else re.ASCII | re.IGNORECASE
    parts = list(_PART.finditer(body))
    if "".join(part[0] for part in parts) != body:
        return pattern
    try:
        return "".join(
            _listed(part["atom"], flags) + part["times"] + _APART
            if part["atom"]
            else part[0]
            for part in parts
        )
    except re.error:
        return pattern


def _listed(atom: str, flags: re.RegexFlag) -> str:
    """Return an RE2 character class that explicitly lists what ``atom`` matches."""
    # `atom` is a pattern for one character, such as `[a-z]`. Instead of testing it on
    # all of Unicode, split the code points into ranges that match either completely or
    # not at all, and test the first character of each range. `edges` has the starts of
    # these ranges: each ASCII character, and each character in the atom's text together
    # with its successor.
    edges = {*range(129), *(ord(c) + step for c in atom for step in (0, 1)), _END}
    if re.IGNORECASE in flags and "-" in atom and max(atom) > "\uffff":
        edges |= _edges_of_small_letters()
    starts = sorted(edges)
    samples = "".join(map(chr, starts[:-1]))
    ranges = "".join(
        rf"\x{{{starts[run.start()]:x}}}-\x{{{starts[run.end()] - 1:x}}}"
        for run in re.finditer(f"{atom}+", samples, flags)
    )
    return f"[{ranges or _NO_CHARACTER}]"


@cache
def _edges_of_small_letters() -> set[int]:
    """Return the code point of each lowercase letter, and the code point after it.

    These code points are needed for a range that extends beyond U+FFFF: with
    IGNORECASE, some Python versions let such a range match lowercase letters.
    """
    letters = (c for c in map(chr, range(0x1F000)) if c != c.upper())
    return {ord(c) + step for c in letters for step in (0, 1)}
