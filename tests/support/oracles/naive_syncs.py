"""Syncs and their copies in the naive catalog."""

from msgspec.structs import replace

from registry.model import Registration, Status
from registry.state.catalog.commands import (
    EndCopies,
    EndSync,
    Fence,
    Register,
    ReleaseName,
    ReportSync,
    ReserveNames,
)
from registry.state.catalog.outcomes import Code, Outcome
from registry.state.catalog.syncs.syncs import SyncRecord
from tests.support.oracles.naive_memory import Address, Entry, address_of, respelled
from tests.support.oracles.naive_state import NaiveState
from tests.support.oracles.naive_unlisting import CAUSE

GAVE_WAY = "deregistered: the instance has registered itself, and needs no copy"


class NaiveSyncs(NaiveState):
    """A part of ``NaiveCatalog``."""

    def _copies(self, sync: str | None = None) -> list[Entry]:
        """Return the copies of one sync, or of all, sorted by id."""
        return [
            entry
            for entry in sorted(self._entries, key=lambda entry: entry.service_id)
            if (copy := entry.registration.copy) and sync in (None, copy.sync)
        ]

    def _is_holder(self, sync: str, fence: Fence) -> bool:
        record, (term, step) = self.syncs.get(sync), fence
        return bool(record and term and term == record.term and step >= record.step)

    def _advance(self, sync: str, fence: Fence) -> None:
        self.syncs[sync] = replace(self.syncs[sync], step=fence[1])

    def _refusal_of_copy(self, command: Register) -> Code:
        if not self._is_holder(command.copy.sync, command.fence):
            return Code.NOT_THE_HOLDER
        service_id, sync = command.service_id, command.copy.sync
        owner = self._find(service_id) or self._gone.find(service_id)
        waiting, _ = self.waiting.get(service_id, (command, 0))
        is_taken = waiting.copy.sync != sync
        if owner and owner not in self._copies(sync):
            other = owner.registration
            is_its_instance = not other.copy and other.name == command.name
            is_taken |= not (is_its_instance and self._must_wait(command))
        if self._has_own(address_of(command)) and (is_taken or self.schema < 12):
            return Code.SELF_REGISTERED
        return Code.SERVICE_ID_TAKEN if is_taken else Code.OK

    def _has_own(self, address: Address) -> bool:
        own = (entry for entry in self._entries if not entry.registration.copy)
        return any(respelled(entry.address) == respelled(address) for entry in own)

    def _must_wait(self, copy: Register) -> bool:
        has_lent_id = copy.service_id in self.waiting and self._find(copy.service_id)
        return bool(has_lent_id) or self._has_own(address_of(copy))

    def _freed_by(self, left: Entry) -> list[tuple[Registration, int]]:
        """Return the copies that have waited only for this registration."""
        return [
            (copy, size)
            for service_id, (copy, size) in sorted(self.waiting.items())
            if not left.registration.copy
            if service_id == left.service_id
            or address_of(copy) == respelled(left.address)
            if not self._find(service_id) and not self._has_own(address_of(copy))
        ]

    def _vouches(self, copy: Registration, silent_since_ms: int | None) -> bool:
        record, now_ms = self.syncs[copy.copy.sync], self._now.at_ms
        if any(copy.name in lost.services for lost in record.report.unrenewed):
            return False
        if record.term and record.report.is_stopping and not record.report.ttl_seconds:
            return True
        if not record.term or record.report.is_stopping or record.report.source_error:
            return False
        was_silent = silent_since_ms is not None and silent_since_ms < now_ms
        if was_silent and now_ms - record.at_ms >= record.at_ms - silent_since_ms:
            return False
        return now_ms - record.at_ms < 15_000

    def _all_of(self, sync: str) -> list[Registration]:
        """Return the copies of a sync, also those that wait, sorted by id."""
        found = [entry.registration for entry in self._copies(sync)]
        found += [one for one, _ in self.waiting.values() if one.copy.sync == sync]
        return sorted(found, key=lambda one: one.service_id)

    def _end_copy(self, service_id: str, cause: str) -> bool:
        if service_id in self.waiting:
            self._stop_waiting(service_id)
            return False
        self._ended.bury(self._end(self._find(service_id), cause))
        return True

    def _end_copies_at(self, address: Address) -> None:
        for entry in self._copies():
            if entry.address == address:
                self._set_aside(entry)
                self._ended.bury(self._end(entry, GAVE_WAY))

    def _report_sync(self, command: ReportSync) -> Outcome:
        old, report = self.syncs.get(command.name), command.report
        is_same_client = old is None or old.report.client == report.client
        is_latest = command.expected == (old.position if old else 0)
        if not is_latest and not (command.expected == -1 and is_same_client):
            return Outcome(Code.STALE_GENERATION)
        most = self._most(self._limits.syncs, command.uses_reserve)
        if command.name not in self.syncs and len(self.syncs) >= most:
            return Outcome(Code.TOO_MANY_SYNCS)
        position = self._now.position
        new = SyncRecord(report, position, command.at_ms, term=position)
        if old and old.term and is_same_client and old.report.holder == report.holder:
            new = replace(new, term=old.term, step=old.step)
        self.syncs[command.name] = new
        return Outcome(Code.OK, new.term)

    def _end_copies(self, command: EndCopies) -> Code:
        sync = command.name
        if not self._is_holder(sync, command.fence):
            return Code.NOT_THE_HOLDER
        self._advance(sync, command.fence)
        cause = f"deregistered: the source of the sync {sync} no longer has it"
        if command.crashed and self.schema >= 11:
            cause = f"crashed: {command.crashed}"[:256]
        for service_id in command.service_ids:
            if any(one.service_id == service_id for one in self._all_of(sync)):
                self._end_copy(service_id, cause)
        return Code.OK

    def _end_sync(self, command: EndSync) -> Outcome:
        sync, record = command.name, self.syncs.get(command.name)
        if record and command.only_unrenewed:
            return self._end_unrenewed(sync, command.expected)
        if not record or record.position != command.expected:
            return Outcome(Code.RENEWED_SINCE)
        shown = [self._instance(one.identity) for one in self._copies(sync)]
        statuses = {Status.HEALTHY if i.cause == CAUSE else i.status for i in shown}
        if self.schema >= 12 and record.term and statuses <= {Status.DRAINING}:
            report = replace(record.report, ended_empty=True)
            for r in [one.registration for one in self._copies(sync)][:1]:
                drained = (r.name, r.host, r.port), r.machine or (r.host,)
                report = replace(report, ended_drained=(drained,))
            record = replace(record, report=report)
        self.syncs[sync] = replace(record, term=0)
        copies, ttl_s = self._all_of(sync), record.report.ttl_seconds
        cause = f"lease_expired: no report of the sync {sync} for {ttl_s:g} s"
        if command.removes_record:
            cause = f"deregistered: the sync {sync} was removed"
            if len(copies) <= self._limits.copies_ended:
                del self.syncs[sync]
        return self._end_some(copies, cause)

    def _reserve_names(self, command: ReserveNames) -> Outcome:
        sync, reserved, most = command.name, self.reserved, self._limits.reserved_names
        if not self._is_holder(sync, command.fence):
            return Outcome(Code.NOT_THE_HOLDER)
        self._advance(sync, command.fence)
        new = {(sync, s): o for s, o in command.owners if (sync, s) not in reserved}
        client = self.syncs[sync].report.client
        clients = [one for _, one in reserved.values()]
        loser = max(sorted(clients)[::-1], key=clients.count, default=client)
        if clients.count(loser) - clients.count(client) < 2 * len(new):
            loser = client
        names = [key for key in reserved if reserved[key][1] == loser]

        def is_used(key: tuple[str, str]) -> bool:
            return any(one.name == key[1] for one in self._all_of(key[0]))

        def rank(key: tuple[str, str]) -> tuple[bool, bool, int, str]:
            size = sum(other[0] == key[0] for other in names)
            return is_used(key), key[0] in self.syncs, -size, key[0]

        for key in sorted(names, key=rank):
            if len(reserved) + len(new) > most and (
                loser != client or not is_used(key)
            ):
                del reserved[key]
        taken = list(new.items())[: most - len(reserved)]
        reserved.update((key, (owner, client)) for key, owner in taken)
        return Outcome(Code.OK, len(new) - len(taken))

    def _release_name(self, command: ReleaseName) -> Code:
        sync, service = command.name, command.service
        keys = [k for k in self.reserved if k[0] == sync and service in ("", k[1])]
        for key in keys:
            _, client = self.reserved.pop(key)
            if service and command.to:
                self.reserved[key] = (command.to, client)
        return Code.OK if keys else Code.UNCHANGED

    def _end_unrenewed(self, sync: str, position: int) -> Outcome:
        for lost in self.syncs[sync].report.unrenewed:
            if lost.position == position:
                return self._end_some(
                    [one for one in self._all_of(sync) if one.name in lost.services],
                    f"lease_expired: the token of the sync {sync} has had no right to"
                    f" register it for {lost.ttl_seconds:g} s",
                )
        return Outcome(Code.RENEWED_SINCE)

    def _end_some(self, copies: list[Registration], cause: str) -> Outcome:
        some = copies[: self._limits.copies_ended]
        return Outcome(Code.OK, sum(self._end_copy(c.service_id, cause) for c in some))
