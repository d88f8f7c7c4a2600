"""Finds services by a DNS name, which has no letter case and may consist of labels."""

from collections.abc import Sequence

from registry.catalog.views import Catalog
from registry.pacer import Pacer
from registry.protocols.catalog_scan import CatalogScan
from registry.protocols.dns.dotted_names import DottedNames
from registry.protocols.spellings import Spellings


class ServiceNames:
    """Knows all services while ``scan.is_done``."""

    def __init__(self, catalog: Catalog, pacer: Pacer) -> None:
        self._catalog = catalog
        self._spellings = Spellings(catalog)
        self.dotted = DottedNames()
        self.scan = CatalogScan(self.follow, pacer.lane("DNS names"))

    def spellings(self, name: str) -> tuple[str, ...]:
        """Return the services that have this name in lower case."""
        return self._spellings.of(name)

    def meant_by(self, name: str) -> Sequence[str]:
        """Like ``spellings``, or else the vanished services of this name."""
        return self._spellings.of(name) or tuple(self._catalog.outages.spelled(name))

    def restored(self) -> None:
        """Begin again with a new catalog."""
        self._spellings = Spellings(self._catalog)
        self.dotted = DottedNames()
        self.scan.begin(self._catalog.names())

    def follow(self, name: str) -> None:
        """Note that this service may have come or gone."""
        self._spellings.follow(name)
        if "." in name:
            lower = name.lower()
            self.dotted.update(lower, exists=bool(self.spellings(lower)))
