"""Resolves ids as one token sees them, as if other tokens' services did not exist.

Consul's and Eureka's clients find a registration by an id that we derive from the
client's own id. We call that the *wanted* id. A service of another token may already
have the wanted id. The new registration then gets a *substitute*: a free id, plus an
annotation that names the wanted id. Lookups find the registration by that annotation,
even after the other service has left.
"""

import hashlib
import os
from collections.abc import Callable

from registry.model import Registration, ServiceId
from registry.state.catalog.indexes import STANDS_FOR, stands_for
from registry.state.catalog.instances.tombstones import Gone
from registry.state.catalog.views import Catalog

_READABLE_CHARS = 100
_DIGEST_BYTES = 8


class Scope:
    """Looks up registrations among the services for which ``covers`` is true."""

    def __init__(self, catalog: Catalog, covers: Callable[[str], bool]) -> None:
        self.catalog = catalog
        self.covers = covers

    def exact(self, service_id: str) -> Registration | None:
        """Return the registration that our own API shows under this id."""
        found = self.catalog.registration(service_id)
        return found if found is not None and self.covers(found.name) else None

    def holders(self, wanted: str) -> list[Registration]:
        """Return the registrations that have asked for the id ``wanted``.

        Live registrations come before those that have ended. Within each of these two
        groups, the registration that got ``wanted`` itself comes before those that got
        a substitute id.

        There can be several registrations if this scope covers the services of several
        tokens, or if a lagging replica chose the id for one of them.
        """
        found = self._standing_for(wanted, self.catalog.last_holder)
        if len(found) > 1:
            found.sort(key=lambda r: self.catalog.registration(r.service_id) is None)
        return found

    def last_holder(self, wanted: str) -> Registration | None:
        """Return the first of ``holders``."""
        found = self.holders(wanted)
        return found[0] if found else None

    def registrations(self, wanted: str) -> list[Registration]:
        """Like ``holders``, but only the registrations that have not ended."""
        return self._standing_for(wanted, self.catalog.registration)

    def _standing_for(
        self, wanted: str, look_up: Callable[[str], Registration | None]
    ) -> list[Registration]:
        found = []
        for service_id in (wanted, *self.catalog.substitutes(wanted)):
            holder = look_up(service_id)
            if holder and wanted_id(holder) == wanted and self.covers(holder.name):
                found.append(holder)
        return found

    def tombstones(self, wanted: str) -> list[Gone]:
        """Return the tombstones of the ended registrations that asked for ``wanted``.

        A tombstone is the record that the catalog keeps of a registration after its
        end.
        """
        tombstones = self.catalog.tombstones
        found = (tombstones.get(r.service_id) for r in self.holders(wanted))
        return [gone for gone in found if gone is not None]

    def id_for(self, wanted: ServiceId, *preferred: ServiceId) -> ServiceId:
        """Choose the id under which to store a registration that asks for ``wanted``.

        If a registration in this scope has asked for ``wanted`` before, reuse its id.
        Otherwise take the first of these ids that is free:

        1. ``wanted``, and then each id in ``preferred``.
        2. A substitute id that is computed from ``wanted``. If two replicas handle the
           same registration at once, they compute the same id, so only one of their
           writes succeeds.
        3. A random substitute id. This is needed because another client can predict the
           computed id, and could occupy it.
        """
        if (holder := self.last_holder(wanted)) is not None:
            return holder.service_id
        for service_id in (wanted, *preferred):
            if self._is_free(service_id):
                return service_id
        usual = _substitute(wanted, hashlib.sha256(wanted.encode()).digest())
        if self._is_free(usual):
            return usual
        return _substitute(wanted, os.urandom(_DIGEST_BYTES))

    def _is_free(self, service_id: ServiceId) -> bool:
        """True if a new registration in this scope may take this id.

        An id is not free if another token's registration has ended under it, and the
        catalog still has the record of that end (the tombstone). The tombstone must
        stay, because it tells the other client to register again.
        """
        if service_id in self.catalog.copies.waiting:
            return False
        last = self.catalog.last_holder(service_id)
        if last is None:
            return True
        is_own = self.covers(last.name) and not stands_for(last)
        return is_own and self.catalog.holder(service_id) is None


def wanted_id(registration: Registration) -> ServiceId:
    """Return the id that was wanted for a registration.

    The actual id differs if another token's service was already using that id.
    """
    return ServiceId(stands_for(registration) or registration.service_id)


def annotations_for(wanted: str, service_id: str) -> tuple[tuple[str, str], ...]:
    """Return the annotations for a registration that is stored as ``service_id``.

    If ``service_id`` is a substitute for the id ``wanted``, an annotation records
    ``wanted``. A lookup of ``wanted`` finds the registration by that annotation.
    """
    return () if service_id == wanted else ((STANDS_FOR, wanted),)


def _substitute(wanted: str, digest: bytes) -> ServiceId:
    return ServiceId(f"{wanted[:_READABLE_CHARS]}~{digest[:_DIGEST_BYTES].hex()}")
