"""The patterns with which permissions and links select services, locks and keys.

    shop     only this name
    shop*    every name that begins with `shop`
    *        every name

A star is special only at the end. These rules must never change, because the result of
applying a Raft log entry depends on them.
"""

from collections.abc import Collection, Iterable


def prefix_of(pattern: str) -> str | None:
    """Return the text before the star, or None if the pattern is a single name."""
    return pattern[:-1] if pattern[-1:] == "*" else None


def matches(patterns: Iterable[str], name: str) -> bool:
    """True if one of the patterns matches ``name``.

    ``name`` may itself be a pattern. The result is then True only if every name that it
    covers matches.
    """
    for one in patterns:  # ``any`` with a generator would take three times as long.
        if one in ("*", name) or (one[-1:] == "*" and name.startswith(one[:-1])):
            return True
    return False


def matches_tree(patterns: Iterable[str], prefix: str) -> bool:
    """True if a pattern matches every name that begins with the prefix."""
    return any(one[-1:] == "*" and prefix.startswith(one[:-1]) for one in patterns)


def overlaps(patterns: Collection[str], other: str) -> bool:
    """True if some name matches both ``other`` and one of the patterns."""
    return matches(patterns, other) or any(matches((other,), one) for one in patterns)
