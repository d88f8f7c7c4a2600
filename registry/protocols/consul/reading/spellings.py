"""Finds services by a name in any letter case, as Consul does."""

from collections.abc import Iterable

from registry.catalog.views import Catalog
from registry.protocols.consul.reading.queries import Query

# Of one name.
MOST_SPELLINGS = 100


class Spellings:
    """Invariant: ``_by_lower`` is None, or has all names with an upper-case letter."""

    def __init__(self, catalog: Catalog) -> None:
        self._catalog = catalog
        self._by_lower: dict[str, set[str]] | None = None

    def meant(self, query: Query) -> tuple[str, ...] | None:
        """Return the services that a query covers; None: all.

        That is the one with exactly its name. Without one, it is those in another case
        that the client may see.
        """
        name = query.service
        if not name:
            return None
        if self._exists(name):
            return (name,)
        if self._by_lower is None:
            self._by_lower = {}
            self.changed(self._catalog.names())
        lower = name.lower()
        others = sorted({lower, *self._by_lower.get(lower, ())})
        found = [n for n in others if self._exists(n) and query.may_see(n)]
        return tuple(found[:MOST_SPELLINGS]) or (name,)

    def changed(self, names: Iterable[str]) -> None:
        """These services may have come or gone."""
        if self._by_lower is None:
            return
        for name in names:
            if (lower := name.lower()) == name:
                continue
            known = self._by_lower.setdefault(lower, set())
            if self._exists(name):
                known.add(name)
            else:
                known.discard(name)
            if not known:
                del self._by_lower[lower]

    def forget(self) -> None:
        """Any service may have come or gone."""
        self._by_lower = None

    def _exists(self, name: str) -> bool:
        return self._catalog.counts(name)[0] > 0
