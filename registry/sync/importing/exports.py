"""`--both-ways`: lists the instances of this registry at the source, too.

Such an entry at the source is an *export*. Each export has an identifier
(``export_key``) that differs from that of every service's own registration. It is also
marked with the id of our cluster. Nothing but exports is written or removed at the
source.
"""

from dataclasses import dataclass

from registry.client import Refused, RegistryError, Unavailable
from registry.sync.importing.adapter import (
    CONCURRENT_QUESTIONS,
    Clock,
    ImportEvent,
    InstanceList,
    Key,
    MarkingAdapter,
    Registrant,
    Report,
    for_each,
    reporting,
)

# How often exports are renewed. A renewal also retries refused exports, and finds
# exports that the source has lost.
RENEW_EVERY_S = 30.0
# What became of an export.
EXPORTED, REFUSED, WITHDRAWN = "exported", "refused", "withdrawn"


@dataclass(slots=True)
class _Export[D]:
    record: Registrant[D]
    due_s: float = 0.0
    # Empty until the source has responded.
    result: str = ""
    note: str = ""
    # True if the source has this export, or might have it. If so, the export must be
    # removed from the source when it is withdrawn.
    may_be_there: bool = False


class Exports[D]:
    """What the import has registered at the source. Its methods raise RegistryError."""

    def __init__(
        self, adapter: MarkingAdapter[D], cluster_id: str, report: Report, clock: Clock
    ) -> None:
        self._now_s = clock
        self._adapter = adapter
        self._mark = cluster_id
        self._report = report
        self._exports: dict[Key, _Export[D]] = {}
        self._events: list[ImportEvent] = []
        self._has_looked = False

    @property
    def refused(self) -> int:
        """How many instances the source has refused."""
        return sum(export.result == REFUSED for export in self._exports.values())

    async def update(self, there: InstanceList[D], here: InstanceList[D]) -> None:
        """Bring the exports at the source in step with this registry's instances.

        This registers new and changed instances at the source, removes those that have
        ended, and renews the exports whose renewal is due.
        """
        if not self._has_looked:  # Adopt the exports that a killed run left behind.
            self._has_looked = True
            for key, record in there.records.items():
                if record.export_mark == self._mark:
                    self._exports[key] = _Export(record, may_be_there=True)
        wanted = {
            self._adapter.export_key(record): record
            for record in here.records.values()
            if not record.copy_mark and not record.export_mark
        }

        async def settle(key: Key) -> None:
            record = wanted[key]
            export = self._exports.setdefault(key, _Export(record))
            is_same = export.record.details == record.details
            if is_same and self._now_s() < export.due_s:
                return
            result, note = EXPORTED, ""
            try:
                await self._send(export, record, there.records.get(key))
            except Refused as error:
                result, note = REFUSED, f"to the source: {error.detail}"
            if (result, note) != (export.result, export.note):
                self._events.append(ImportEvent(record, result, note))
            export.record, export.result, export.note = record, result, note
            export.due_s = self._now_s() + RENEW_EVERY_S

        # Export leaders last, so that a former leader loses the tag ``leader`` before
        # the new leader gets it.
        leaders = {k for k, one in wanted.items() if self._adapter.has_leader_tag(one)}
        others = [key for key in wanted if key not in leaders]
        with reporting(self._events, self._report):
            await for_each(others, settle, at_once=CONCURRENT_QUESTIONS)
            await self._withdraw([k for k in self._exports if k not in wanted])
            await for_each(sorted(leaders), settle, at_once=CONCURRENT_QUESTIONS)

    async def withdraw_all(self) -> None:
        """Remove all exports.

        If they stayed, the source would not notice when an exported instance dies.
        """
        try:
            with reporting(self._events, self._report):
                await self._withdraw(list(self._exports))
        except RegistryError as error:
            raise Unavailable(
                "some of our instances are still registered at the source"
                f" ({error}): run this command again, then stop it with ctrl-C"
            ) from None

    async def _send(
        self, export: _Export[D], record: Registrant[D], listed: Registrant[D] | None
    ) -> None:
        key, is_listed = self._adapter.export_key(record), listed is not None
        if listed is not None and listed.export_mark != self._mark:
            export.may_be_there = False
            raise Refused(f"another registration has the place {' '.join(key)}")
        is_kept = export.result == EXPORTED and export.record.details == record.details
        if is_kept and await self._adapter.renew_export(key, is_listed=is_listed):
            return
        # Set ``may_be_there`` before sending the request, as the command may be stopped
        # before the response arrives.
        was_there, export.may_be_there = export.may_be_there, True
        try:
            await self._adapter.export(record, self._mark)
        except Refused:
            export.may_be_there = was_there
            raise

    async def _withdraw(self, keys: list[Key]) -> None:
        async def withdraw(key: Key) -> None:
            export = self._exports[key]
            if export.may_be_there:
                await self._adapter.withdraw(key)
                self._events.append(ImportEvent(export.record, WITHDRAWN))
            del self._exports[key]

        await for_each(keys, withdraw, at_once=CONCURRENT_QUESTIONS)
