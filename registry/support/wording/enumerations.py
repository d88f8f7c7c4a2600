"""Lists of names as parts of a sentence."""

from collections.abc import Sequence


def listed(names: Sequence[str], max_named: int | None = None) -> str:
    """Join names with commas. Names beyond ``max_named`` are only counted.

    >>> listed(["a", "b", "c"]), listed(["a", "b", "c"], 2)
    ('a, b, c', 'a, b and 1 more')
    """
    named = names[:max_named]
    more = len(names) - len(named)
    return ", ".join(named) + (f" and {more} more" if more else "")


def in_words(names: Sequence[str]) -> str:
    """Join one or more names as in "a, b and c"."""
    *others, last = names
    return f"{listed(others)} and {last}" if others else last
