"""`--both-ways`: lists the instances of this registry at the source, too.

Each gets a place there that no registration of a service has (``Kind.export_key``), and
a mark with the id of our cluster. Nothing else is written or removed.
"""

from dataclasses import dataclass
from typing import Generic

from registry.client import Refused
from registry.commands.importing.earlier import CONCURRENT_QUESTIONS, for_each
from registry.commands.importing.kind import (
    EXPORTED,
    WITHDRAWN,
    Clock,
    D,
    Entry,
    Key,
    Kind,
    Listing,
    News,
    Report,
)
from registry.commands.importing.moving import REFUSED

# Also after a refusal, and to find that the source has lost an instance.
RENEW_EVERY_S = 30.0


@dataclass(slots=True)
class _Export(Generic[D]):
    entry: Entry[D]
    due_s: float = 0.0
    # Empty before the source has answered.
    result: str = ""
    note: str = ""
    # False while it is certain that the source does not have it.
    may_be_there: bool = False


class Exports(Generic[D]):
    """What the import has registered at the source. Its methods raise RegistryError."""

    def __init__(
        self, kind: Kind[D], cluster_id: str, report: Report, clock: Clock
    ) -> None:
        self._now_s = clock
        self._kind = kind
        self._mark = cluster_id
        self._report = report
        self._exports: dict[Key, _Export[D]] = {}
        self._has_looked = False

    @property
    def refused(self) -> int:
        """How many instances the source has refused."""
        return sum(export.result == REFUSED for export in self._exports.values())

    async def update(self, there: Listing[D], here: Listing[D]) -> None:
        """Repeat there what has changed here, and renew what is due."""
        if not self._has_looked:  # An earlier run may have been killed.
            self._has_looked = True
            for key, entry in there.entries.items():
                if entry.export_mark == self._mark:
                    self._exports[key] = _Export(entry, may_be_there=True)
        wanted = {
            self._kind.export_key(entry): entry
            for entry in here.entries.values()
            if not entry.copy_mark and not entry.export_mark
        }
        news: list[News] = []

        async def settle(key: Key) -> None:
            entry = wanted[key]
            export = self._exports.setdefault(key, _Export(entry))
            is_same = export.entry.details == entry.details
            if is_same and self._now_s() < export.due_s:
                return
            result, note = EXPORTED, ""
            try:
                await self._send(export, entry, there.entries.get(key))
            except Refused as error:
                result, note = REFUSED, f"to the source: {error.detail}"
            if (result, note) != (export.result, export.note):
                news.append(News(entry, result, note))
            export.entry, export.result, export.note = entry, result, note
            export.due_s = self._now_s() + RENEW_EVERY_S

        try:
            await for_each(wanted, settle, at_once=CONCURRENT_QUESTIONS)
            await self._withdraw([k for k in self._exports if k not in wanted], news)
        finally:
            if news:
                self._report(news)

    async def withdraw_all(self) -> None:
        """Remove all: nothing there would notice when one of them dies."""
        news: list[News] = []
        try:
            await self._withdraw(list(self._exports), news)
        finally:
            if news:
                self._report(news)

    async def _send(
        self, export: _Export[D], entry: Entry[D], listed: Entry[D] | None
    ) -> None:
        key, is_listed = self._kind.export_key(entry), listed is not None
        if listed is not None and listed.export_mark != self._mark:
            export.may_be_there = False
            raise Refused(f"another registration has the place {' '.join(key)}")
        is_kept = export.result == EXPORTED and export.entry.details == entry.details
        if is_kept and await self._kind.renew_export(key, is_listed=is_listed):
            return
        # The command may end before the answer comes.
        was_there, export.may_be_there = export.may_be_there, True
        try:
            await self._kind.export(entry, self._mark)
        except Refused:
            export.may_be_there = was_there
            raise

    async def _withdraw(self, keys: list[Key], news: list[News]) -> None:
        async def withdraw(key: Key) -> None:
            export = self._exports[key]
            if export.may_be_there:
                await self._kind.withdraw(key)
                news.append(News(export.entry, WITHDRAWN))
            del self._exports[key]

        await for_each(keys, withdraw, at_once=CONCURRENT_QUESTIONS)
