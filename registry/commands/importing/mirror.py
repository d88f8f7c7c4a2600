"""Keeps copies of the instances of a Eureka or Consul server, until each has moved.

    listed there -> COPIED -+- its service registers, or reports, here -> MOVED
                            +- it is deregistered here                 -> ENDED
                            +- the source has ended it                 -> LEFT

Lists only say where to look. Before each write the copy is read again, so that what a
service has just registered is neither replaced nor ended. What has moved or ended is
copied again only if it is missing here and registers anew at the source.
"""

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Generic

from registry.client import Refused
from registry.commands.importing.earlier import Sightings, for_each
from registry.commands.importing.kind import (
    MOVED,
    Clock,
    D,
    Entry,
    Key,
    Kind,
    Listing,
    News,
    Report,
)
from registry.commands.importing.moving import (
    COPIED,
    ENDED,
    KNOWN,
    LEFT,
    PATIENCE_S,
    REFUSED,
    RENEWALS_PER_LEASE,
    RETRY_REFUSED_S,
)

_NEW = ""


@dataclass(slots=True)
class _Known(Generic[D]):
    """An instance of the source, and what became of it here."""

    entry: Entry[D]
    # When the source listed it last.
    seen_s: float
    result: str = _NEW
    note: str = ""
    is_listed: bool = True
    # The source has ended it. One that is only missing there is still renewed.
    has_left: bool = False
    # What its copy was made from; None if this run has made none.
    written: Entry[D] | None = None
    renewed_s: float = 0.0
    # That of its copy after our last write. Another one comes from the service.
    heartbeat: int | None = None
    # Of the entry, when it was last seen to have moved or ended.
    stamp: str = ""
    # When it is renewed next, or a refused one is tried again.
    due_s: float = 0.0
    # A copy of an earlier run may have moved: its service gets the time to show it.
    spared_until_s: float = 0.0


class Mirror(Generic[D]):
    """The copies of one source. Its methods raise RegistryError."""

    def __init__(self, kind: Kind[D], report: Report, clock: Clock) -> None:
        self._now_s = clock
        self._kind = kind
        self._report = report
        self._known: dict[Key, _Known[D]] = {}
        self._sightings = Sightings()
        self._news: list[News] = []
        self._has_looked = False

    @property
    def refused(self) -> int:
        """How many instances could not be copied."""
        return sum(known.result == REFUSED for known in self._known.values())

    @property
    def copies(self) -> list[Entry[D]]:
        """The instances that have not moved yet."""
        return [k.entry for k in self._known.values() if k.result == COPIED]

    async def look(self, there: Listing[D], here: Listing[D]) -> None:
        """Repeat here what has changed there."""
        self._take(there, here)
        if not self._has_looked and not any(k.is_listed for k in self._known.values()):
            self._report([])
        self._has_looked = True
        own = {one.address: one for one in here.entries.values() if not one.copy_mark}
        pairs = [
            (known, here.entries.get(key) or own.get(known.entry.address))
            for key, known in self._known.items()
        ]
        await self._settle_all(pair for pair in pairs if self._needs_work(*pair))

    async def renew(self) -> None:
        """Keep the copies alive, whether the source answers or not."""
        time_s = self._now_s()
        due = [
            (known, None)
            for known in self._known.values()
            if known.written is not None and known.due_s <= time_s
        ]
        await self._settle_all(due)

    def _take(self, there: Listing[D], here: Listing[D]) -> None:
        time_s = self._now_s()
        listed = [*map(_sighted, there.entries.values()), *there.witnesses]
        if not self._has_looked:
            # A stamp shows a restart, so those of the first list can be witnesses.
            self._sightings.add(listed)
            self._adopt(e for k, e in here.entries.items() if k not in there.entries)
        left = set(self._sightings.add(listed))
        for key, entry in there.entries.items():
            if not entry.export_mark:
                known = self._known.setdefault(key, _Known(entry, time_s))
                known.entry, known.seen_s, known.has_left = entry, time_s, False
        for key, known in list(self._known.items()):
            known.is_listed = key in there.entries
            if known.is_listed:
                continue
            if _sighted(known.entry) in left or time_s - known.seen_s >= PATIENCE_S:
                known.has_left = True
            if known.has_left and known.written is None:
                del self._known[key]

    def _adopt(self, unlisted: Iterable[Entry[D]]) -> None:
        """Watch the copies of an earlier run that the source no longer lists.

        They move, or their leases end. Nothing tells whether the source was restarted.
        """
        for copy in unlisted:
            if copy.copy_mark and self._kind.is_from_source(copy):
                self._known[copy.key] = _Known(
                    *(copy, self._now_s(), COPIED),
                    has_left=True,
                    written=copy,
                    spared_until_s=self._now_s() + PATIENCE_S,
                )

    def _needs_work(self, known: _Known[D], local: Entry[D] | None) -> bool:
        if known.result in (MOVED, ENDED):
            if local is not None:
                known.stamp = known.entry.stamp
            elif known.is_listed and known.stamp != known.entry.stamp:
                known.result = _NEW
            return known.result == _NEW
        if local is not None and (local.is_claimed or not local.copy_mark):
            return True
        if known.result == REFUSED and self._now_s() < known.due_s:
            return False
        if known.written is None:
            return known.is_listed
        is_changed = known.entry.details != known.written.details
        return local is None or is_changed or self._may_remove(known)

    def _may_remove(self, known: _Known[D]) -> bool:
        return known.has_left and known.spared_until_s <= self._now_s()

    async def _settle_all(
        self, work: Iterable[tuple[_Known[D], Entry[D] | None]]
    ) -> None:
        async def settle(item: tuple[_Known[D], Entry[D] | None]) -> None:
            known, listed_here = item
            try:
                await self._settle(known, listed_here)
            except Refused as error:
                known.due_s = self._now_s() + RETRY_REFUSED_S
                self._become(known, REFUSED, error.detail)

        try:
            await for_each(work, settle)
        finally:
            news, self._news = self._news, []
            if news:
                self._report(news)

    async def _settle(self, known: _Known[D], listed_here: Entry[D] | None) -> None:
        copy = await self._kind.find(known.entry)
        if listed_here is not None and listed_here.key != known.entry.key:
            # Its service has registered under another id, which may hide the copy.
            if (former := copy or known.written) and (copy is None or copy.copy_mark):
                await self._kind.remove(former)
            self._let_go(known, MOVED, "")
        elif any(one is not None and not one.copy_mark for one in (copy, listed_here)):
            await self._release(known)
        elif copy is None:
            await self._settle_missing(known)
        elif copy.is_claimed or known.heartbeat not in (None, copy.heartbeat):
            await self._release(known)
        elif self._may_remove(known):
            await self._kind.remove(copy)
            self._forget(known)
        elif known.has_left:
            known.heartbeat = copy.heartbeat
            known.due_s = self._now_s() + copy.lease_s / RENEWALS_PER_LEASE
        elif known.written is None or known.written.details != known.entry.details:
            await self._write(known, copy)
        elif known.due_s <= self._now_s():
            self._renewed(known, await self._kind.renew(known.entry, copy))

    async def _settle_missing(self, known: _Known[D]) -> None:
        written = known.written
        if not known.is_listed:
            self._forget(known)
        elif (
            written is None
            or written.stamp != known.entry.stamp
            or self._now_s() - known.renewed_s >= written.lease_s
        ):
            await self._write(known, None)
        else:
            self._let_go(known, ENDED, "it was ended here")

    async def _write(self, known: _Known[D], copy: Entry[D] | None) -> None:
        entry, is_adopted = known.entry, copy is not None and known.result == _NEW
        self._renewed(known, await self._kind.write(entry, copy))
        if is_adopted:
            known.result = COPIED
            known.spared_until_s = self._now_s() + (
                entry.lease_s if known.heartbeat else 0.0
            )
            self._news.append(News(entry, KNOWN))
        self._become(known, COPIED)

    def _renewed(self, known: _Known[D], heartbeat: int) -> None:
        known.written, known.heartbeat = known.entry, heartbeat
        known.renewed_s = self._now_s()
        known.due_s = known.renewed_s + known.entry.lease_s / RENEWALS_PER_LEASE
        if known.result == REFUSED:
            self._become(known, COPIED)

    async def _release(self, known: _Known[D]) -> None:
        entry = known.written or known.entry
        note = await self._kind.release(entry, is_listed=known.is_listed)
        self._let_go(known, MOVED, note)

    def _let_go(self, known: _Known[D], result: str, note: str) -> None:
        known.written, known.heartbeat, known.stamp = None, None, known.entry.stamp
        self._become(known, result, note)

    def _forget(self, known: _Known[D]) -> None:
        del self._known[known.entry.key]
        self._become(known, LEFT)

    def _become(self, known: _Known[D], result: str, note: str = "") -> None:
        if (known.result, known.note) != (result, note):
            known.result, known.note = result, note
            self._news.append(News(known.entry, result, note))


def _sighted(entry: Entry[D]) -> str:
    return repr((entry.key, entry.stamp))
