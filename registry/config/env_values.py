"""Cleans up environment values that come from env files or templates. Does no I/O.

``docker --env-file`` and Kubernetes keep the quotes around a value. These two and
systemd also treat a trailing comment as part of the value, and they do not expand
variables.
"""

import re

from registry.support.parsing.placeholders import placeholder_in

# Invisible characters that str.strip() does not remove. (It does remove no-break
# spaces.)
_INVISIBLE = "\u200b\u200e\u200f\u2060\ufeff"
_QUOTED = re.compile(
    r"""(?:"([^"]*)"|'([^']*)'|[\u201c\u201e]([^\u201c\u201d]*)[\u201c\u201d])"""
    r"(?:\s+#.*)?"
)
_COMMENT = re.compile(r"(?:^|\s)#.*")


def plain_value(text: str, *, may_hold_marks: bool = False) -> str:
    """Strip the surrounding quotes and blanks from a value, and any comment.

    ``may_hold_marks`` means that a ``#`` can be part of the value, as in a folder's
    name. Raises ValueError if the value is ambiguous.

    >>> plain_value("'30'  # seconds"), plain_value("30 # seconds"), plain_value('""')
    ('30', '30', '')
    """
    text = text.strip().strip(_INVISIBLE).strip()
    if quoted := _QUOTED.fullmatch(text):
        text = next(group for group in quoted.groups() if group is not None).strip()
    elif may_hold_marks and _COMMENT.search(text):
        raise ValueError(
            "has a # behind a blank: give a comment a line of its own, or put the"
            " value in quotes if it belongs to it"
        )
    else:
        text = _COMMENT.sub("", text).strip()
    refuse_placeholder(text)
    return text


def refuse_placeholder(text: str) -> None:
    """Raise ValueError if the text contains an unexpanded variable."""
    if left := placeholder_in(text):
        raise ValueError(
            f"still holds {left}, which should have been replaced by a value"
        )


def is_quoted(text: str) -> bool:
    """True if the text is in quotes.

    This is for secrets, whose quotes we do not remove: they may be part of the secret.
    """
    return len(text) > 1 and _QUOTED.fullmatch(text) is not None
