"""Finds services by a DNS name, which is case-insensitive and may contain dots."""

from collections.abc import Callable, Iterator, Sequence
from string import ascii_lowercase, digits

from registry.limits.budgets.pacer import Pacer
from registry.model import MARK
from registry.protocols.catalog_scan import CatalogScan
from registry.protocols.dns.dotted_names import DottedNames
from registry.protocols.spellings import Spellings, vanished_as
from registry.state.catalog.instances.name_claims import is_claimed, possible_rivals
from registry.state.catalog.views import Catalog
from registry.support.names.remote_names import is_remote

# Limits the searches for similar service names, because each takes 1 to 2 ms.
MAX_SEARCHES_PER_S = 20
MAX_SEARCHED_CHARS = 40
_LETTERS = f"{ascii_lowercase}{digits}-_"


class ServiceNames:
    """An index of all services. It is complete while ``scan.is_done``."""

    def __init__(
        self, catalog: Catalog, pacer: Pacer, now_s: Callable[[], float]
    ) -> None:
        self._now_s = now_s
        # `_second` is the current second. `_similar` caches this second's searches for
        # similar names. The size of that cache is the number of searches made, and is
        # used to enforce the rate limit.
        self._second = 0
        self._similar: dict[str, tuple[str, ...]] = {}
        self._catalog = catalog
        self._spellings = Spellings(catalog)
        self.dotted = DottedNames()
        self.scan = CatalogScan(self.follow, pacer.lane("DNS names"))

    def has_link(self, datacenter: str) -> bool:
        """True if a link copies the services of this datacenter."""
        return self._catalog.failovers.has_link(datacenter)

    def spellings(self, name: str, link: str = "") -> tuple[str, ...]:
        """Return the services that a lower-case name resolves to.

        ``link`` is `@west` for the services of the datacenter west, and empty for local
        ones.
        """
        if MARK in name:
            return ()
        name += link
        # For most nonexistent names, the cheaper first call already returns nothing.
        return self._spellings.of(name) and self._spellings.unbarred(name)

    def have_claim(self, names: Sequence[str], tag: str, sources: set[str]) -> bool:
        """True if these services are entitled to the DNS name with this tag.

        One DNS name can match two services. For example, ``primary.db`` can be a
        service of that name, or the tag ``primary`` of the service ``db``. Return False
        if another service had the DNS name first.

        During a failover, a service's instances come from another datacenter. They get
        the DNS name only if no local service has it. A local service could still take
        the name later. So in this case, the names of the services that could take it
        are added to ``sources``. The cached result is then dropped when one of them
        changes.
        """
        catalog, claims = self._catalog, self._catalog.claims
        if not is_claimed(names[0], tag) or is_remote(names[0]):
            return True
        if any(claims.is_registered(name, tag) for name in names):
            return True
        failed_over = list(filter(catalog.failovers.get, names))
        if failed_over:
            sources.update(possible_rivals(names[0], tag))
        return any(claims.is_free_for(name, tag) for name in failed_over)

    def has_bars(self, name: str) -> bool:
        """True if a service with this lower-case name is blocked from some DNS name.

        A service is blocked if another service had that DNS name first. In that case, a
        change of the other service can also change what ``spellings`` returns for
        ``name``. So ``Zone`` does not cache such a result.
        """
        barred = self._catalog.claims.barred
        return any(each in barred for each in self._spellings.of(name))

    def meant_by(self, name: str, claim: str) -> Sequence[str]:
        """Return the services that a name refers to, even if they have no instances.

        Existing services are preferred. If no existing service has this name, return
        the former services with this name, which have lost all their instances.

        ``claim`` says which right to the name a service must hold (see
        ``name_claims``). Pass WHOLE if the query could also be read as ``TAG.SERVICE``,
        and SPELLING otherwise.
        """
        if names := self.spellings(name):
            return names if self.have_claim(names, claim, set()) else ()
        if not self._catalog.outages.spelled(name):
            return ()
        return vanished_as(self._catalog, name, claim)

    def similar_to(self, name: str) -> tuple[str, ...]:
        """Return the services whose names differ from ``name`` by one typo.

        Return nothing if the name is too long, or if the rate limit is reached.
        """
        if (second := int(self._now_s())) != self._second:
            self._second, self._similar = second, {}
        may_search = len(self._similar) < MAX_SEARCHES_PER_S
        if may_search and name not in self._similar and len(name) <= MAX_SEARCHED_CHARS:
            found = {one for edit in _edits(name) for one in self.spellings(edit)}
            self._similar[name] = tuple(sorted(found))
        return self._similar.get(name, ())

    def restored(self) -> None:
        """Rebuild the index after the catalog was replaced by a snapshot."""
        self._spellings = Spellings(self._catalog)
        self.dotted = DottedNames()
        remote = self._catalog.instances.remote_names.all()
        self.scan.begin([*self._catalog.names(), *remote])

    def follow(self, name: str) -> None:
        """Update the index for a service that may have been added or removed."""
        self._spellings.follow(name)
        if "." in name:
            lower = name.lower()
            self.dotted.update(lower, exists=bool(self._spellings.of(lower)))


def _edits(name: str) -> Iterator[str]:
    """Yield each variant with one letter left out, swapped, added or replaced."""
    for cut in range(len(name) + 1):
        head, tail = name[:cut], name[cut:]
        yield head + tail[1:]
        yield head + tail[1:2] + tail[:1] + tail[2:]
        for letter in _LETTERS:
            yield head + letter + tail
            yield head + letter + tail[1:]
