"""Which services a query covers: Consul ignores the letter case of a name."""

from collections.abc import Iterable

from registry.catalog.views import Catalog
from registry.protocols.consul.reading.queries import Query
from registry.protocols.spellings import Spellings

# Of one name.
MAX_SPELLINGS = 100


class CoveredServices:
    """It follows the names only after a query has asked for one that no service has."""

    def __init__(self, catalog: Catalog) -> None:
        self._catalog = catalog
        self._spellings: Spellings | None = None

    def of(self, query: Query) -> tuple[str, ...] | None:
        """Return the services that a query covers; None: all.

        That is the one with exactly its name. Without one, it is those in another case
        that the client may see.
        """
        name = query.service
        if not name:
            return None
        if self._catalog.counts(name)[0]:
            return (name,)
        if self._spellings is None:
            self._spellings = Spellings(self._catalog)
            self.changed(self._catalog.names())
        found = sorted(filter(query.may_see, self._spellings.of(name.lower())))
        return tuple(found[:MAX_SPELLINGS]) or (name,)

    def changed(self, names: Iterable[str]) -> None:
        """These services may have come or gone."""
        if self._spellings is not None:
            for name in names:
                self._spellings.follow(name)

    def forget(self) -> None:
        """Any service may have come or gone."""
        self._spellings = None
