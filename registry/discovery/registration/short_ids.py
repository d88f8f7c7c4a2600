"""Finds registrations by their short ids, which work in place of the full ones.

A short id is a second id that a protocol computes from a registration. For Eureka, it
is the id that release 0.2.0 would have given the registration. Several registrations
may have the same short id.

This module keeps an index from short ids to full ids. The index is not part of the
catalog. It is built when a client first sends a text that could be a short id, and is
kept up to date from then on. If no client uses short ids, it costs nothing.

Invariant: while ``_scan`` is None, the index contains every live or ended registration
that has a short id. It may also contain outdated entries, so a lookup checks each entry
against the catalog.
"""

from collections import deque
from collections.abc import Callable, Iterator
from typing import NamedTuple

from registry.errors import AmbiguousId
from registry.model import Registration, ServiceId
from registry.replication.context import ReplicaContext
from registry.state.catalog.commands import InstanceKey
from registry.state.catalog.machine import Listener
from registry.state.catalog.records import key_of

# The maximum number of ids that the error for an ambiguous id lists.
MAX_NAMED = 5


class Derivation(NamedTuple):
    """How a protocol derives short ids."""

    # Returns the short id of a registration; empty if it has none.
    short_id_of: Callable[[Registration], str]
    # Returns False if the text cannot be a short id.
    may_be_short: Callable[[str], bool]


class ShortIds(Listener):
    """One replica's index from short ids to full ids."""

    def __init__(self, context: ReplicaContext) -> None:
        self._context = context
        self._catalog = context.catalog
        self._lane = context.pacer.lane("short ids")
        self._short_id_of, self.may_be_short = Derivation(lambda _: "", lambda _: False)
        self._is_used = False
        self._ids: dict[str, set[ServiceId]] = {}
        # The entries of ``_ids``, in the order in which we check whether they are
        # outdated.
        self._entries: deque[tuple[str, ServiceId]] = deque()
        self._scan: Iterator[None] | None = None

    def derive(self, derivation: Derivation) -> None:
        """Set how short ids are derived. Call it once, before the first request."""
        self._short_id_of, self.may_be_short = derivation

    def is_exact(self, sent: str, covers: Callable[[str], bool]) -> bool:
        """True if the sent id can be used as it is, without a lookup."""
        if not self.may_be_short(sent):
            return True
        found = self._catalog.registration(sent)
        return found is not None and covers(found.name)

    async def meant(
        self, sent: str, covers: Callable[[str], bool], *, by_address: bool = False
    ) -> ServiceId | None:
        """Return the full id of the registration that a client means by ``sent``.

        ``sent`` is a full id or a short id. Only the services for which ``covers``
        returns True are searched. A live registration is preferred to an ended one, and
        a match of the full id is preferred to a match of a short id.

        Raises AmbiguousId if several registrations match. Set ``by_address`` if the
        request acts on a whole address. Several matches at one address are then fine.
        """
        if self.is_exact(sent, covers):
            return ServiceId(sent)
        await self._settle()
        catalog = self._catalog
        holders = map(catalog.last_holder, {sent, *self._ids.get(sent, ())})
        found = [r for r in holders if r and self._is_named(r, sent) and covers(r.name)]
        if not found:
            return None
        rivals = [r for r in found if catalog.registration(r.service_id)]
        own = next((r for r in found if r.service_id == sent), None)
        if own and any(self._has_run_beside(own, other) for other in rivals):
            # ``sent`` is the full id of an ended registration, and also the short id of
            # another, live instance. Return the ended one. Otherwise a client that
            # repeats its deregistration would end the other instance.
            return own.service_id
        if rivals:
            chosen = max(rivals, key=lambda r: (r.service_id == sent, r.generation))
        else:
            chosen = max(found, key=self._ended_at)
            # An expired registration still holds its id if a heartbeat would revive it.
            # Several such registrations make the id ambiguous.
            if catalog.holder(chosen.service_id):
                rivals = [r for r in found if catalog.holder(r.service_id)]
        meanings = {key_of(r) if by_address else r.service_id for r in rivals}
        if len(meanings) > 1 and chosen.service_id != sent:
            raise _ambiguous(sent, rivals)
        return chosen.service_id

    def _is_named(self, registration: Registration, sent: str) -> bool:
        return sent in (registration.service_id, self._short_id_of(registration))

    def _has_run_beside(self, ended: Registration, other: Registration) -> bool:
        """True if both registrations coexisted, and had different addresses."""
        is_later = self._ended_at(ended) > other.generation
        return is_later and key_of(ended) != key_of(other)

    def _ended_at(self, registration: Registration) -> int:
        gone = self._catalog.tombstones.get(registration.service_id)
        return gone.position if gone else 0

    async def _settle(self) -> None:
        """Wait until the index is complete, and help to build it.

        All requests advance the same scan of the catalog, so no work is done twice.
        """
        if not self._is_used:
            self._is_used = True
            self._context.listen(self)
            self.restored()
        while self._scan is not None:
            if not self._lane.has_time():
                await self._lane.pause()
            elif next(self._scan, True):
                self._scan = None

    def restored(self) -> None:
        self._scan = self._read_catalog()

    def _read_catalog(self) -> Iterator[None]:
        for key in self._catalog.instance_keys():
            self.instances_changed([key])
            yield
        # Read the ended registrations last, because a registration may end during the
        # loop above.
        for gone in self._catalog.tombstones.latest():
            self._add(gone.registration)
            yield

    def instances_changed(self, keys: list[InstanceKey]) -> None:
        catalog = self._catalog
        for key in keys:
            if (slot := catalog.instances.slot(key)) is not None:
                self._add(catalog.instances.newest_lease(slot).registration)

    def _add(self, registration: Registration) -> None:
        if not registration.annotations:
            return
        short_id, service_id = self._short_id_of(registration), registration.service_id
        if not short_id or service_id in self._ids.get(short_id, ()):
            return
        self._ids.setdefault(short_id, set()).add(service_id)
        self._entries.append((short_id, service_id))
        # Check two old entries for each new entry, so that outdated entries cannot pile
        # up.
        for _ in range(2):
            self._check_oldest()

    def _check_oldest(self) -> None:
        entry = short_id, service_id = self._entries.popleft()
        holder = self._catalog.last_holder(service_id)
        if holder is not None and self._short_id_of(holder) == short_id:
            self._entries.append(entry)
            return
        self._ids[short_id].remove(service_id)
        if not self._ids[short_id]:
            del self._ids[short_id]


def _ambiguous(sent: str, rivals: list[Registration]) -> AmbiguousId:
    ids = sorted(r.service_id for r in rivals)
    more = ", …" if len(ids) > MAX_NAMED else ""
    return AmbiguousId(
        f"{sent} is short for {len(ids)} ids, so nothing was done. Name one of them:"
        f" {', '.join(ids[:MAX_NAMED])}{more}"
    )
