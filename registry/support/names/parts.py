"""The set of services that some patterns match, for filtering long lists quickly."""

from bisect import bisect_right
from collections.abc import Iterable
from dataclasses import dataclass

from registry.support.names.prefix_patterns import prefix_of
from registry.support.names.remote_names import remote_name


@dataclass(frozen=True, slots=True)
class Part:
    """The set of service names that some patterns match.

    As in permissions, ``shop`` includes ``shop@west``.
    """

    # A name is in the set if it begins with one of these prefixes, once "@" is appended
    # to the name. The pattern `shop*` is stored as `shop`. The exact name `shop` is
    # stored as `shop@`, so it matches `shop` and `shop@west`, but not `shopping`. The
    # prefixes are sorted, and none begins with another.
    prefixes: tuple[str, ...]

    @classmethod
    def of(cls, patterns: Iterable[str]) -> Part:
        """Return the set of the names that these patterns match."""
        given = (
            remote_name(p, "") if prefix_of(p) is None else p[:-1] for p in patterns
        )
        kept: list[str] = []
        for prefix in sorted(given):
            if not kept or not prefix.startswith(kept[-1]):
                kept.append(prefix)
        return cls(tuple(kept))

    def has(self, name: str) -> bool:
        """True if a pattern matches ``name``. This is a binary search."""
        name = remote_name(name, "")
        place = bisect_right(self.prefixes, name)
        return place > 0 and name.startswith(self.prefixes[place - 1])
