"""Finds services by name regardless of letter case, as Consul, DNS and Eureka do."""

from collections.abc import Callable, Sequence

from registry.model import MARK
from registry.state.catalog.instances.name_claims import SPELLING
from registry.state.catalog.views import Catalog
from registry.support.names.remote_names import is_remote, plain_name
from registry.wire.fields import NAME


def absent(
    catalog: Catalog, name: str, may_see: Callable[[str], bool]
) -> Sequence[str]:
    """Return the services that a lookup of ``name`` meant, if it found no instances.

    The result is used to record which services the caller looks up.

    If services with this name, in any letter case, have lost their instances, return
    those services. Otherwise return ``name`` itself, provided that it is a valid name.
    """
    if vanished := [*filter(may_see, vanished_as(catalog, name))]:
        return vanished
    return [name] if NAME.fullmatch(name) and may_see(name) else []


def vanished_as(catalog: Catalog, name: str, claim: str = SPELLING) -> list[str]:
    """Return the services with this name that have no listed instance now.

    The name is compared case-insensitively. Services that are blocked from the name are
    left out.
    """
    spelled, seniors_of = catalog.outages.spelled(name), catalog.claims.seniors_of
    return [one for one in spelled if not (seniors_of(one) or seniors_of(one, claim))]


class Spellings:
    """Finds all spellings of a lower-case service name.

    Only names with a capital letter are indexed here. The catalog itself can look up
    the lower-case name.
    """

    def __init__(self, catalog: Catalog) -> None:
        self._catalog = catalog
        # Maps a lower-case name to its spellings that contain a capital letter.
        self._capitalized: dict[str, tuple[str, ...]] = {}

    def of(self, lower: str) -> tuple[str, ...]:
        """Return the services whose name in lower case is ``lower``.

        The name may be that of a remote service, such as `shop@west`.
        """
        # This is `is_remote`, inlined because every unknown DNS name takes this path.
        if MARK in lower:
            found = self._catalog.failovers.remote_spellings(plain_name(lower))
            return tuple(sorted(name for name in found if name.lower() == lower))
        others = self._capitalized.get(lower, ())
        return (lower, *others) if self._catalog.counts(lower)[0] else others

    def unbarred(self, lower: str) -> tuple[str, ...]:
        """Like ``of``, but without the services that are blocked from this name."""
        senior_of = self._catalog.senior_of
        return tuple([name for name in self.of(lower) if not senior_of(name)])

    def follow(self, name: str) -> None:
        """Update the spellings after a service may have appeared or disappeared."""
        lower = name.lower()
        if name == lower or is_remote(name):
            return
        known = set(self._capitalized.pop(lower, ())) - {name}
        if self._catalog.counts(name)[0]:
            known.add(name)
        if known:
            self._capitalized[lower] = tuple(sorted(known))
