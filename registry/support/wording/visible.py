"""Escapes invisible characters, for terminals and for logs that people read.

Text from users can hold characters that move the cursor, break a line, reverse the
reading direction of what follows, or cannot be seen at all. Those are written as
escapes, such as ``\\x1b`` and ``\\u202e``. Letters of every language stay as they are,
and so do the joiners that Persian, Indic scripts and emoji need between two characters.

``registry/console/assets/page/dom.js`` does the same in the browser.
"""

import json
import re
from collections.abc import Callable

# The characters between which a zero-width joiner is legitimate. They are neither Latin
# letters nor invisible.
_JOINED = "[\u0600-\u1fff\u2100-\u2bff\ua000-\ud7ff\ufb50-\ufe0f\U00010000-\U0001ffff]"
_USEFUL = f"(?<={_JOINED})[\u200c\u200d](?={_JOINED})"
_HIDDEN = (
    "[\x00-\x1f\x7f-\x9f"  # Control characters.
    "\u200e\u200f\u061c\u202a-\u202e\u2066-\u2069"  # Reading direction.
    "\u2028\u2029"  # Line breaks.
    "\xad\u034f\u180e\u200b-\u200d\u2060-\u2065\u206a-\u206f\ufeff\ufff9-\ufffb"
    "\u115f\u1160\u3164\uffa0"  # Letters that are displayed as blanks.
    "\U000e0000-\U000e007f"
    "\ud800-\udfff]"  # Lone surrogates, which cannot be encoded.
)
_PATTERN = re.compile(f"({_USEFUL})|{_HIDDEN}")


def _escape(hidden: str) -> str:
    return ascii(hidden)[1:-1]


def visible(text: str, escape: Callable[[str], str] = _escape) -> str:
    """Return the text as one line, with its invisible characters escaped."""
    if text.isascii() and text.isprintable():
        return text
    return _PATTERN.sub(lambda found: found[1] or escape(found[0]), text)


def visible_json(line: str) -> str:
    """Like ``visible``, for a line of JSON. A parser still gets the same values."""
    return visible(line, _json_escape)


def _json_escape(hidden: str) -> str:
    return json.dumps(hidden)[1:-1]
