"""Checks whether an instance has the tags that a caller asks for."""

from collections.abc import Collection, Iterable


def has_tags(tags: Collection[str], wanted: Iterable[str]) -> bool:
    """Return True if ``tags`` has all the wanted tags.

    A wanted tag ``a,b`` matches a tag with exactly that name. It also matches if
    ``tags`` has both ``a`` and ``b``, because people write lists that way.
    """
    return not wanted or all(
        tag in tags or ("," in tag and all(p.strip() in tags for p in tag.split(",")))
        for tag in wanted
    )
