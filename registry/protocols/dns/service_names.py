"""Finds services by a DNS name, which has no letter case and may consist of labels."""

from bisect import bisect_left

from registry.catalog.views import Catalog
from registry.pacer import Pacer
from registry.protocols.catalog_scan import CatalogScan
from registry.protocols.spellings import Spellings


class ServiceNames:
    """Knows all services while ``scan.is_done``."""

    def __init__(self, catalog: Catalog, pacer: Pacer) -> None:
        self._catalog = catalog
        self._spellings = Spellings(catalog)
        # Names with dots: in lower case, written backwards, and sorted.
        self._dotted: list[str] = []
        self.scan = CatalogScan(self.follow, pacer.lane("DNS names"))

    def spellings(self, name: str) -> tuple[str, ...]:
        """Return the services that have this name in lower case."""
        return self._spellings.of(name)

    def is_parent(self, name: str) -> bool:
        """True if the name of a service ends in a dot and this name."""
        ending = f".{name}"[::-1]
        at = bisect_left(self._dotted, ending)
        return at < len(self._dotted) and self._dotted[at].startswith(ending)

    def restored(self) -> None:
        """Begin again with a new catalog."""
        self._spellings = Spellings(self._catalog)
        self._dotted.clear()
        self.scan.begin(self._catalog.names())

    def follow(self, name: str) -> None:
        """Note that this service may have come or gone."""
        self._spellings.follow(name)
        if "." in name:
            lower = name.lower()
            backwards = lower[::-1]
            at = bisect_left(self._dotted, backwards)
            was_there = self._dotted[at : at + 1] == [backwards]
            self._dotted[at : at + was_there] = (
                [backwards] if self.spellings(lower) else []
            )
