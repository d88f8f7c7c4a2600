"""Finds empty non-terminals: names that exist only as parents of others (RFC 8020)."""

from bisect import bisect_left


class DottedNames:
    def __init__(self) -> None:
        # The names, each spelled backwards, and sorted. The subdomains of a name are
        # then adjacent.
        self._names: list[str] = []

    def is_parent(self, name: str) -> bool:
        """True if some stored name is a subdomain of ``name``."""
        ending = f".{name}"[::-1]
        at = bisect_left(self._names, ending)
        return at < len(self._names) and self._names[at].startswith(ending)

    def update(self, name: str, *, exists: bool) -> None:
        """Add or remove a name. A name without a dot is ignored."""
        if "." in name:
            backwards = name[::-1]
            at = bisect_left(self._names, backwards)
            was_there = self._names[at : at + 1] == [backwards]
            self._names[at : at + was_there] = [backwards] if exists else []
