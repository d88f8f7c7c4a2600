"""Decides which process of a sync writes, and judges how a sync is doing.

Ages are by wall clocks here. A wrong clock can only make another process the holder
early or late; the log fences the former one, and only lease time ends copies.
"""

from collections import Counter
from collections.abc import Callable, Iterator
from enum import StrEnum

from msgspec.structs import replace

from registry.catalog import limits
from registry.catalog.commands import (
    AnyCommand,
    EndCopies,
    EndSync,
    Fence,
    ReportSync,
    SyncReport,
)
from registry.catalog.outcomes import Code, Outcome
from registry.catalog.syncs import REPORT_EACH_S, TAKE_OVER_S, SyncRecord
from registry.catalog.views import Catalog
from registry.errors import (
    NotPermitted,
    SyncHeld,
    SyncNameTaken,
    TooManySyncs,
    UnknownSync,
)
from registry.model import ServiceId
from registry.replication.context import ReplicaContext
from registry.services.advice import Finding, finding
from registry.services.discovery import CONSISTENT, Discovery
from registry.services.findings import time_of

# A sync counts as gone if no standby has taken over, either.
GONE_S = TAKE_OVER_S + REPORT_EACH_S
# Another source with the same name waits longer than any restart of the holder takes.
OTHER_SOURCE_S = 300.0
# So many syncs have metrics of their own: first those that are in trouble.
MAX_WITH_METRICS = 500


class SyncState(StrEnum):
    """How far the copies of a sync can be trusted."""

    CURRENT = "current"
    # By `--once`: no process follows the source, and the copies never expire.
    APPLIED = "applied"
    # It runs, but cannot read its source.
    STALE = "stale"
    # No process reports. The copies stay until the lease ends.
    GONE = "gone"
    EXPIRED = "expired"


def silence_s(record: SyncRecord, now_ms: int) -> float:
    """Return the time since a sync's last report."""
    return max(0, now_ms - record.at_ms) / 1000


def age_s(record: SyncRecord, now_ms: int) -> float:
    """Return how long ago the sync was last known to have a current list."""
    return record.report.source_age_s + silence_s(record, now_ms)


def state_of(record: SyncRecord, now_ms: int) -> SyncState:
    """Judge a sync by its last report."""
    report = record.report
    if not record.term:
        return SyncState.EXPIRED
    if report.is_stopping and not report.ttl_seconds:
        return SyncState.APPLIED
    if report.is_stopping or silence_s(record, now_ms) > GONE_S:
        return SyncState.GONE
    return SyncState.STALE if report.source_error else SyncState.CURRENT


def has_trouble(record: SyncRecord, now_ms: int) -> bool:
    """True if something of a sync's source may be missing, or outdated."""
    is_well = state_of(record, now_ms) in (SyncState.CURRENT, SyncState.APPLIED)
    return not is_well or bool(record.report.problems)


def sync_findings(
    catalog: Catalog,
    name: str,
    now_ms: int,
    *,
    has_details: bool = True,
    concerns: Callable[[str], bool] = lambda _problem: True,
) -> Iterator[Finding]:
    """Say what is wrong with a sync. The details may tell of any of its services."""
    if (record := catalog.syncs.records.get(name)) is None:
        return
    report, state = record.report, state_of(record, now_ms)
    last = f"its last report came at {time_of(record.at_ms)}, from {report.holder}"
    if state is SyncState.EXPIRED:
        text = f"the sync {name} is gone, and its copies have ended: {last}"
        yield finding("sync_gone", text, sync=name)
        return
    if state is SyncState.GONE:
        verb = "was stopped" if report.is_stopping else "is gone"
        text = f"the sync {name} {verb}: {last}. Its copies may be outdated"
        if report.ttl_seconds:
            end_ms = record.at_ms + int(report.ttl_seconds * 1000)
            text += f", and stay at least until {time_of(end_ms)}"
        yield finding("sync_gone", text, sync=name)
    elif state is SyncState.STALE:
        since_ms = max(0, record.at_ms - int(report.source_age_s * 1000))
        text = (
            f"the sync {name} has not been able to read its source since"
            f" {time_of(since_ms)}, so its copies may be outdated"
        )
        text += f": {report.source_error}" if has_details else ""
        yield finding("sync_stale", text, holder=report.holder)
    if has_details and (problem := next(filter(concerns, report.problems), "")):
        more = report.problem_count - 1
        text = f"the sync {name} has a problem: {problem}"
        yield finding("sync_problems", text + (f" (and {more} more)" * (more > 0)))


def sync_metrics(catalog: Catalog, now_ms: int) -> dict[str, dict[str, float]]:
    """Return the numbers of each metric by the value of its label."""
    records = catalog.syncs.records
    states = {name: state_of(record, now_ms) for name, record in records.items()}
    counts = Counter(states.values())
    names = sorted(records, key=lambda name: not has_trouble(records[name], now_ms))
    del names[MAX_WITH_METRICS:]
    followed = (name for name in names if states[name] is not SyncState.APPLIED)
    return {
        "registry_syncs": {state.value: counts[state] for state in SyncState},
        "registry_sync_age_seconds": {n: age_s(records[n], now_ms) for n in followed},
        "registry_sync_copies": {n: len(catalog.syncs.copies_of(n)) for n in names},
        "registry_sync_problems": {n: records[n].report.problem_count for n in names},
    }


class SyncWriter:
    """Carries out one request about one sync. Raises like ``Proposals``."""

    def __init__(
        self,
        context: ReplicaContext,
        discovery: Discovery,
        name: str,
        *,
        client: str,
        covers: Callable[[str], bool],
        deadline_s: float,
    ) -> None:
        """``covers`` tells if the client may register a service; ``*``: all."""
        self._context = context
        self._catalog = context.catalog
        self._discovery = discovery
        self._name = name
        self._client = client
        self._covers = covers
        self._deadline_s = deadline_s

    def record(self) -> SyncRecord | None:
        """Return the record. Raises NotPermitted if it is out of the client's reach."""
        record = self._catalog.syncs.records.get(self._name)
        if record is None or self._owns(record):
            return record
        ids = self._catalog.syncs.copies_of(self._name)
        copies = filter(None, map(self._catalog.registration, ids))
        # Without copies, nothing shows which services a sync is for.
        if (record.term and not ids) or not all(self._covers(c.name) for c in copies):
            raise NotPermitted(
                f"the sync {self._name} belongs to another client: choose another name,"
                " or let an administrator run `registry sync remove`"
            )
        return record

    def _owns(self, record: SyncRecord) -> bool:
        return record.report.client == self._client or self._covers("*")

    async def report(self, report: SyncReport) -> int:
        """Renew or take the lease, and return the term; 0: another process holds it.

        Raises SyncNameTaken or TooManySyncs.
        """
        # After a refusal, this replica has applied the report that it had missed.
        for _ in range(3):
            record = self.record()
            if record is not None and (
                record.report.holder != report.holder or not self._owns(record)
            ):
                if not self._may_take_over(record, report):
                    return 0
                if not self._owns(record):  # It may have further copies by now.
                    await self._catch_up()
                    self.record()
            elif record is not None and record.term and record.report.source_error:
                self._demand_same_source(record, report)  # It may know only now.
            command = ReportSync(
                name=self._name,
                report=self._to_store(record, report),
                expected=record.position if record else 0,
                at_ms=self._context.clock.wall_ms(),
            )
            outcome = await self._propose(command)
            if outcome.code is Code.TOO_MANY_SYNCS:
                raise TooManySyncs(
                    f"there are {limits.MAX_SYNCS} syncs already:"
                    " `registry sync remove` makes room"
                )
            if outcome.code is Code.OK:
                return outcome.generation
        return 0

    def _to_store(self, record: SyncRecord | None, report: SyncReport) -> SyncReport:
        """A process without a list may be a typing error, so it only renews."""
        report = replace(report, client=self._client)
        if not report.source_error:
            return report
        if record is None or not record.term:
            return replace(report, identity="")
        old = record.report
        return replace(report, identity=old.identity, ttl_seconds=old.ttl_seconds)

    def _may_take_over(self, record: SyncRecord, new: SyncReport) -> bool:
        if new.is_stopping:  # A former holder would replace its successor's lease.
            return False
        if not record.term:
            return True
        self._demand_same_source(record, new)
        is_better = record.report.source_age_s >= TAKE_OVER_S and not new.source_error
        return is_better or not self._is_held(record)

    def _demand_same_source(self, record: SyncRecord, new: SyncReport) -> None:
        old = record.report
        is_other = len({old.identity, new.identity} - {""}) > 1
        if old.kind != new.kind or (
            is_other and self._distance_s(record) < OTHER_SOURCE_S
        ):
            remedy = f"wait {OTHER_SOURCE_S / 60:g} minutes"
            if old.kind != new.kind:
                remedy = f"run `registry sync remove {self._name}`"
            raise SyncNameTaken(
                f"the sync {self._name} copies another source ({old.kind}, from"
                f" {old.holder}), whose copies this one would end: choose another"
                f" name. If this one replaces it, stop that one and {remedy}"
            )

    def _distance_s(self, record: SyncRecord) -> float:
        # A report from a clock that was ahead must not hold the sync for longer.
        return abs(self._context.clock.wall_ms() - record.at_ms) / 1000

    def _is_held(self, record: SyncRecord) -> bool:
        is_over = record.report.is_stopping or not record.term
        return not is_over and self._distance_s(record) < TAKE_OVER_S

    async def demand_holder(self, fence: Fence) -> None:
        """Raise SyncHeld unless this client may write with this fence."""

        def is_holder() -> bool:
            record = self._catalog.syncs.records.get(self._name)
            return record is not None and record.admits(fence) and self._owns(record)

        if not is_holder():
            await self._catch_up()
            if not is_holder():
                raise self._not_the_holder()

    async def end_copies(
        self, fence: Fence, ids: tuple[ServiceId, ...], crashed: str
    ) -> None:
        """End some copies, after ``demand_holder``. Raises SyncHeld."""
        at_ms = self._context.clock.wall_ms()
        command = EndCopies(
            name=self._name, fence=fence, service_ids=ids, at_ms=at_ms, crashed=crashed
        )
        if (await self._propose(command)).code is not Code.OK:
            raise self._not_the_holder()

    async def remove(self) -> int:
        """Remove the sync; count the ended copies. Raises UnknownSync, SyncHeld."""
        await self._catch_up()
        if self.record() is None:
            raise UnknownSync(
                f"there is no sync {self._name}; `registry sync list` shows the names"
            )
        ended = 0
        while (record := self.record()) is not None:
            if self._is_held(record):
                raise SyncHeld(
                    f"the sync {self._name} seems to run, as {record.report.holder}:"
                    f" stop it first. If it was killed, wait {TAKE_OVER_S:g} s"
                )
            command = EndSync(
                name=self._name,
                expected=record.position,
                removes_record=True,
                at_ms=self._context.clock.wall_ms(),
            )
            ended += (await self._propose(command)).generation
        return ended

    def _not_the_holder(self) -> SyncHeld:
        return SyncHeld(f"this process does not hold the sync {self._name} now")

    async def _catch_up(self) -> None:
        await self._discovery.reach(CONSISTENT, deadline_s=self._deadline_s)

    async def _propose(self, command: AnyCommand) -> Outcome:
        proposals = self._context.proposals
        return (await proposals.propose(command, deadline_s=self._deadline_s)).outcome
