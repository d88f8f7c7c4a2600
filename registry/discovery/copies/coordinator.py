"""Decides which process of a sync may write, and judges the health of a sync.

The age of a sync's report is measured with wall clocks. A wrong clock can only make
another process take over too early or too late. It cannot corrupt the copies: the log
rejects the writes of the former holder, and leases do not use the wall clock.

A sync has access only to the services that its token may currently register. It cannot
see, renew, change or end its copies of other services. Each replica checks this against
its own token file, for the requests that it receives. If the token files of the
replicas differ, the sync's last report in the log decides.
"""

from collections import Counter
from collections.abc import Callable, Collection, Iterator
from hashlib import sha256

from msgspec.structs import replace

from registry.discovery.reads import CONSISTENT, Discovery
from registry.errors import NotPermitted, SyncHeld, SyncNameTaken, UnknownSync
from registry.limits.quotas.shared_limits import Limit, Thing
from registry.model import ServiceId, ServiceName, Status
from registry.replication.context import ReplicaContext
from registry.state.catalog import limits
from registry.state.catalog.causes.cause_kinds import CauseKind, kind_of
from registry.state.catalog.commands import (
    SAME_CLIENT,
    AnyCommand,
    EndCopies,
    EndSync,
    Fence,
    Key,
    ReportSync,
    SyncReport,
    Unrenewed,
)
from registry.state.catalog.outcomes import Code, Outcome
from registry.state.catalog.syncs.syncs import (
    GONE_S,
    TAKE_OVER_S,
    SyncRecord,
    checksum_of,
)
from registry.state.catalog.views import Catalog
from registry.support.names.prefix_patterns import matches
from registry.support.names.remote_names import (
    UNNAMED,
    datacenter_of,
    is_remote,
    link_name,
    plain_name,
)
from registry.support.wording.enumerations import listed
from registry.wire.advice import ADVICE, finding
from registry.wire.findings import Finding
from registry.wire.syncs import SyncState
from registry.wire.times import time_of

# A process that reads a different source may take over a sync's name only after the
# process that holds the sync has not reported for this long. Restarting the holding
# process always takes less time than this.
OTHER_SOURCE_S = 300.0
# After an administrator has evicted a client's sync, the client may not use that sync's
# name for this long.
BARRED_S = 300.0
# If a sync's token may no longer register a service, that service's copies are not
# renewed. The sync's report lists such services in ``Unrenewed`` leases. These are the
# maximum number and total size of those leases in one report. A service that does not
# fit goes into a later report, once the leases that did fit have ended.
MAX_UNRENEWED, MAX_UNRENEWED_BYTES = 100, 64 * 1024
# If the list of a token's permissions is longer than this, a sync's report stores only
# a hash of the list.
MAX_PERMISSIONS_BYTES = 4 * 1024
# The maximum number of services that a problem message names.
MAX_NAMED = 5
# At most this many syncs get their own metrics. Syncs with problems come first.
MAX_WITH_METRICS = 500


def silence_s(record: SyncRecord, now_ms: int) -> float:
    """Return the time since a sync's last report."""
    return max(0, now_ms - record.at_ms) / 1000


def age_s(record: SyncRecord, now_ms: int) -> float:
    """Return how long ago the sync's copies were last known to be current."""
    stale_s = 0.0 if record.report.is_part_empty else record.report.source_age_s
    return stale_s + silence_s(record, now_ms)


def state_of(record: SyncRecord, now_ms: int) -> SyncState:
    """Judge a sync by its last report."""
    report = record.report
    if not record.term:
        return SyncState.EXPIRED
    if record.is_applied:
        return SyncState.APPLIED
    if report.is_stopping or silence_s(record, now_ms) > GONE_S:
        return SyncState.GONE
    return SyncState.STALE if report.source_error else SyncState.CURRENT


def is_harmlessly_silent(catalog: Catalog, name: str, now_ms: int) -> bool:
    """True if the sync has stopped updating, but no copy in use depends on it.

    That is the case if the sync's machine has no containers, or is in maintenance.
    """
    record = catalog.syncs.records[name]
    # A Kubernetes sync always matters, as it also maintains EndpointSlices in its
    # Kubernetes cluster.
    if record.report.kind == "kubernetes":
        return False
    if is_remote(name):  # A link always matters: without it, no service can fail over.
        return False
    if not record.term:
        drained = (_is_drained(catalog, *one) for one in record.report.ended_drained)
        return record.report.ended_empty and all(drained)
    state, has_copies = state_of(record, now_ms), bool(catalog.syncs.copies_of(name))
    # If a sync cannot read its source, that is harmless only if all its copies are
    # drained, which shows that the source is down on purpose. A sync without any copies
    # gives no such sign.
    is_silent = state is SyncState.GONE or (state is SyncState.STALE and has_copies)
    return is_silent and not catalog.copies.has_undrained(name)


def _is_drained(catalog: Catalog, key: Key, machine: tuple[str, ...]) -> bool:
    """True if an instance that is gone would be drained on its return."""
    return catalog.drains.get(key) is not None or any(
        record.status is Status.DRAINING and matches(record.registration.tags, key[0])
        for name in machine
        for record in catalog.machines.find(name)
    )


def has_problem(record: SyncRecord, now_ms: int) -> bool:
    """True if the sync's copies may be incomplete or outdated."""
    is_well = state_of(record, now_ms) in (SyncState.CURRENT, SyncState.APPLIED)
    return not record.is_removed and (not is_well or bool(record.report.problems))


def sync_findings(
    catalog: Catalog,
    name: str,
    now_ms: int,
    *,
    has_details: bool = True,
    concerns: Callable[[str], bool] = lambda _problem: True,
) -> Iterator[Finding]:
    """Yield what is wrong with a sync.

    ``has_details`` adds the sync's own error messages and further warnings. These can
    reveal the name of any service that the sync copies.
    """
    if (record := catalog.syncs.records.get(name)) is None or record.is_removed:
        return
    report, state = record.report, state_of(record, now_ms)
    there = datacenter_of(name)
    subject = f"the link to {there}" if there else f"the sync {name}"
    gone = ADVICE["link_gone" if there else "sync_gone"].format(sync=name, there=there)
    last = f"its last report came at {time_of(record.at_ms)}, from {report.holder}"
    if is_harmlessly_silent(catalog, name, now_ms) and not catalog.syncs.copies_of(
        name
    ):
        if not report.is_stopping:
            text = f"the sync {name} is gone, and had no copies in use: {last}"
            yield finding("sync_gone", text, sync=name)
        return
    if state is SyncState.EXPIRED:
        text = f"{subject} is gone, and its copies have ended: {last}"
        yield Finding("sync_gone", text, gone)
        return
    if state is SyncState.GONE:
        verb = "was stopped" if report.is_stopping else "is gone"
        text = f"{subject} {verb}: {last}. Its copies may be outdated"
        if report.ttl_seconds:
            text += _lease_text(catalog, name)
        yield Finding("sync_gone", text, gone)
    elif state is SyncState.STALE:
        since_ms = max(0, record.at_ms - int(report.source_age_s * 1000))
        what = "a part of its source" if report.is_partial else "its source"
        risk = "its copies may be outdated"
        if report.is_part_empty:
            risk = "it misses what is added there"
        elif is_remote(name) and catalog.syncs.copies_of(name):
            risk += _lease_text(catalog, name)
        elif is_remote(name):
            risk = "it has no copies"
        text = (
            f"{subject} has not been able to read {what} since"
            f" {time_of(since_ms)}, so {risk}"
        )
        text += f": {report.source_error}" if has_details else ""
        advice = ADVICE["link_stale" if there else "sync_stale"]
        yield Finding(
            "sync_stale", text, advice.format(holder=report.holder, there=there)
        )
    elif there and has_details:
        yield from _link_warnings(catalog, name)
    if has_details and (problem := next(filter(concerns, report.problems), "")):
        more = report.problem_count - 1
        text = f"{subject} has a problem: {problem}"
        yield finding("sync_problems", text + (f" (and {more} more)" * (more > 0)))


def _lease_text(catalog: Catalog, name: str) -> str:
    record = catalog.syncs.records[name]
    left_s = record.report.ttl_seconds
    if is_remote(name):
        left_s = max(0.0, left_s - record.report.source_age_s)
    return f", and stay at least until {time_of(record.at_ms + int(left_s * 1000))}"


def _link_warnings(catalog: Catalog, name: str) -> Iterator[Finding]:
    """Yield findings for link options that look like typos.

    The options may be intentional, so none of these findings raises an alert.
    """
    report, there = catalog.syncs.records[name].report, datacenter_of(name)
    if report.source_name not in ("", there, UNNAMED):
        text = f"the link to {there} reads a cluster that calls itself"
        yield finding("link_name", f"{text} {report.source_name}")
    copied = [*map(plain_name, catalog.syncs.services.get(name, ()))]
    unmatched = [
        pattern
        for pattern in report.failover
        if not any(matches((pattern,), service) for service in copied)
    ]
    if not copied or unmatched:
        what = f" of {listed(unmatched, MAX_NAMED)}, to fail over to" if copied else ""
        yield finding("link_unmatched", f"the link to {there} has no copy{what}")


def sync_metrics(catalog: Catalog, now_ms: int) -> dict[str, dict[str, float]]:
    """Return the metrics about syncs, as {metric name: {label value: value}}."""
    records = {name: catalog.syncs.records[name] for name in catalog.syncs.names()}
    states = {name: state_of(record, now_ms) for name, record in records.items()}
    counts = Counter(states.values())
    empty = {name for name in records if is_harmlessly_silent(catalog, name, now_ms)}
    names = sorted(
        records,
        key=lambda name: name in empty or not has_problem(records[name], now_ms),
    )
    del names[MAX_WITH_METRICS:]
    followed = (
        n for n in names if states[n] is not SyncState.APPLIED and n not in empty
    )
    return {
        "registry_syncs": {state.value: counts[state] for state in SyncState},
        "registry_sync_age_seconds": {n: age_s(records[n], now_ms) for n in followed},
        "registry_sync_copies": {n: len(catalog.syncs.copies_of(n)) for n in names},
        "registry_sync_problems": {n: records[n].report.problem_count for n in names},
    }


def _sight(report: SyncReport) -> int:
    """Return how much of its source a process can read: 2 all, 1 a part, 0 nothing."""
    return int(report.is_partial) if report.source_error else 2


def _unrenewed(
    record: SyncRecord, lost: Collection[ServiceName]
) -> tuple[Unrenewed, ...]:
    """Return the leases of the copies that a sync may no longer renew, oldest first.

    ``lost`` holds the services that the sync's token is no longer allowed to register.
    Each returned lease names some of these services, and the last report that renewed
    their copies.
    """
    last, left = record.report, set(lost)
    newest = Unrenewed(tuple(lost), record.position, record.at_ms, last.ttl_seconds)
    found, room_bytes = [], MAX_UNRENEWED_BYTES
    for lease in (*last.unrenewed, newest):
        services = []
        for service in lease.services:
            if service in left and (room_bytes := room_bytes - len(service) - 2) >= 0:
                services.append(service)
                left.remove(service)
        if services:
            found.append(replace(lease, services=tuple(services)))
    return tuple(found[:MAX_UNRENEWED])


def _lost_permission(lost: list[ServiceName], leases: tuple[Unrenewed, ...]) -> str:
    """Return the problem message for a token that may no longer register ``lost``."""
    names = ", ".join(lost[:MAX_NAMED])[: limits.MAX_ORIGIN_LENGTH // 2]
    if len(lost) > MAX_NAMED:
        names += f" and {len(lost) - MAX_NAMED} more"
    ends_ms = [e.at_ms + int(e.ttl_seconds * 1000) for e in leases if e.ttl_seconds]
    if ends_ms:
        fate = f"end with their lease, from {time_of(min(ends_ms))} on"
    elif leases:
        fate = "have no lease. They stay, and meanwhile no other copy has a lease"
    else:
        fate = "stay until `registry upgrade finalize` has been run"
    return (
        f"its token may no longer register {names}, whose copies do not follow the"
        f" source and {fate}. Give the right back, or deregister them"
    )


def _other_options(held: SyncReport, standby: SyncReport) -> tuple[str, ...]:
    """Return a warning if two processes of a link have different failover options.

    ``held`` is the report of the process that holds the link now. ``standby`` is the
    report of a process that waits to take over.
    """
    if set(held.failover) == set(standby.failover):
        return ()
    now, then = (", ".join(one.failover) or "no service" for one in (held, standby))
    return (f"The failover is for {now}; if this process takes over, for {then}",)


def _stored(permissions: tuple[str, ...]) -> tuple[str, ...]:
    """Return a token's permissions in the form in which a report stores them."""
    text = " ".join(ordered := tuple(sorted(permissions))).encode()
    is_short = len(text) <= MAX_PERMISSIONS_BYTES
    return ordered if is_short else (f"#{sha256(text).hexdigest()}",)


class SyncWriter:
    """Carries out one request for one sync. Raises the errors of ``Proposals``."""

    def __init__(
        self,
        context: ReplicaContext,
        discovery: Discovery,
        name: str,
        *,
        client: str,
        covers: Callable[[str], bool],
        permissions: tuple[str, ...],
        deadline_s: float,
    ) -> None:
        """``covers(name)`` is True if the client may register that service.

        The name ``*`` asks about all services. ``permissions`` holds the service names
        and prefixes that ``covers`` accepts.
        """
        self._context = context
        self._catalog = context.catalog
        self._discovery = discovery
        self._name = name
        self._client = client
        self._covers = covers
        self._permissions = _stored(permissions)
        self._deadline_s = deadline_s
        # The problems that the last ``report`` call found, in addition to those that
        # the sync process reported itself.
        self.problems: tuple[str, ...] = ()

    def record(self) -> SyncRecord | None:
        """Return the sync's record. Raises NotPermitted if the client has no access."""
        record = self._catalog.syncs.records.get(self._name)
        if record is None or self._owns(record):
            return record
        if self._lost() or self._may_be_foreign(record):
            raise NotPermitted(
                f"the sync {self._name} belongs to another client: choose another name."
                " If this token replaces that one, let an administrator run"
                f" `registry sync remove {self._name}`"
            )
        return record

    def _may_be_foreign(self, record: SyncRecord) -> bool:
        """True if a sync that has no copies may still belong to another client.

        That is so while the sync's lease runs. It is also so if copies ended when the
        lease expired, and this client may register none of their services.
        """
        if record.is_removed or self._catalog.syncs.all_of(self._name):
            return False
        if record.term:
            return True
        had = {
            gone.registration.name
            for gone in self._catalog.tombstones.latest()
            if gone.position > record.position
            and kind_of(gone.cause) is CauseKind.SYNC_EXPIRED
            and (copy := gone.registration.copy) is not None
            and copy.sync == self._name
        }
        return bool(had) and not any(map(self._covers, had))

    def _lost(self) -> list[ServiceName]:
        """Return the sync's copied services that the client may not register."""
        if self._covers("*"):
            return []
        syncs = self._catalog.syncs
        services = {
            *syncs.services.get(self._name, ()),
            *syncs.waiting.services.get(self._name, ()),
        }
        return sorted(name for name in services if not self._covers(name))

    def copies(self) -> Collection[ServiceId]:
        """Return the copies that the client may see. Valid until the next change."""
        syncs = self._catalog.syncs
        hidden = set(syncs.all_in(self._name, self._lost()))
        ids = syncs.all_of(self._name)
        return set(ids) - hidden if hidden else ids

    def checksum(self) -> int:
        """Return the checksum of ``copies``."""
        syncs = self._catalog.syncs
        ids = syncs.all_in(self._name, self._lost())
        whole = sum(one.checksums.get(self._name, 0) for one in (syncs, syncs.waiting))
        return whole - sum(
            checksum_of(one.service_id, one.copy.digest)
            for one in map(self._catalog.copies.get, ids)
            if one and one.copy
        )

    def forbidden(self, service_id: str) -> str:
        """Return why the client may not replace or end this copy, or '' if it may."""
        one = self._catalog.copies.get(service_id)
        if one is None or one.copy is None or one.copy.sync != self._name:
            return ""  # The catalog itself protects other syncs' copies.
        if self._covers(one.name):
            return ""
        return (
            f"the client {self._client!r} may not change the copy {service_id}: it"
            f" needs {one.name} in register"
        )

    def _owns(self, record: SyncRecord) -> bool:
        """True if the client owns the sync, or has all the owner's permissions."""
        if record.report.client == self._client or self._covers("*"):
            return True
        had = record.report.rights
        has_all = bool(had) and (
            had == self._permissions or all(map(self._covers, had))
        )
        return has_all and not self._lost()

    async def report(self, report: SyncReport) -> int:
        """Store a sync process's report, which renews or acquires the sync's lease.

        Returns the lease's term, which is the log position at which this process took
        over the sync. Returns 0 if another process holds the lease. Raises
        SyncNameTaken or TooManySyncs.
        """
        if report.is_partial and not self._context.proposals.agreed_rules().sync_parts:
            report = replace(report, source_error="", source_age_s=0.0)
            report = replace(report, is_partial=False, is_part_empty=False)
        # The write is refused if the log has a newer report of this sync, which this
        # replica had not applied when it built the write. By the time of the refusal,
        # the replica has applied that newer report, so try again.
        for _ in range(3):
            record = self.record()
            if record is not None and record.is_removed:
                self._require_not_blocked(record)
                if report.is_stopping:
                    return 0
            elif record is not None and (
                record.report.holder != report.holder or not self._owns(record)
            ):
                if not self._may_take_over(record, report):
                    self.problems = _other_options(record.report, report)
                    return 0
                # Catch up before checking access again: the sync may have copies that
                # this replica has not applied yet.
                if not self._owns(record):
                    await self._catch_up()
                    self.record()
            elif record is not None and record.term and record.report.source_error:
                # At its last report, the process could not read its source. So the new
                # report may be the first one that identifies the source.
                self._demand_same_source(record, report)
            stored = self._within_permissions(record, self._to_store(record, report))
            outcome = await self._store(stored, record.position if record else 0)
            if outcome.code is Code.OK:
                return outcome.generation
        return 0

    async def _store(self, report: SyncReport, expected: int) -> Outcome:
        at_ms = self._context.clock.wall_ms()
        command = ReportSync(
            name=self._name, report=report, expected=expected, at_ms=at_ms
        )
        thing = Thing("syncs", self._name)
        done = await self._context.propose_within(
            Limit.SYNCS, self._client, thing, command, self._deadline_s
        )
        return done.outcome

    def _within_permissions(
        self, record: SyncRecord | None, report: SyncReport
    ) -> SyncReport:
        """Return a report that renews only the copies that the token may register."""
        self.problems = ()
        if record is None or not (lost := self._lost()):
            return report
        leases = _unrenewed(record, lost) if self._knows_permissions() else ()
        self.problems = (_lost_permission(lost, leases),)
        # All copies end when the sync's lease ends. So keep the longer of the old and
        # the new TTL. Otherwise the copies that are no longer renewed could end early.
        ttls_s = (record.report.ttl_seconds, report.ttl_seconds)
        return replace(
            report,
            ttl_seconds=max(ttls_s) if all(ttls_s) else 0.0,
            problems=(*self.problems, *report.problems)[: limits.MAX_SYNC_PROBLEMS],
            problem_count=report.problem_count + 1,
            unrenewed=leases,
        )

    def _knows_permissions(self) -> bool:
        return self._context.proposals.agreed_rules().sync_rights

    def _require_not_blocked(self, removed: SyncRecord) -> None:
        if removed.report.client == self._client:
            end_ms = removed.at_ms + int(removed.report.ttl_seconds * 1000)
            raise SyncNameTaken(
                f"an administrator has removed the sync {self._name}, and this client"
                f" cannot have the name until {time_of(end_ms)}: choose another name"
            )

    def _to_store(self, record: SyncRecord | None, report: SyncReport) -> SyncReport:
        """Return a process's report in the form in which it is written to the log.

        A process that cannot read its source may be misconfigured. So its report renews
        the lease, but changes neither the stored TTL nor the stored ``identity``, which
        says what source the sync reads. For a link, ``_aged`` applies instead.
        """
        permissions = self._permissions if self._knows_permissions() else ()
        report = replace(report, client=self._client, rights=permissions)
        if _sight(report):
            return report
        if is_remote(self._name):
            return self._aged(record, report)
        if record is None or record.is_removed or not record.term:
            return replace(report, identity="")
        old = record.report
        return replace(report, identity=old.identity, ttl_seconds=old.ttl_seconds)

    def _aged(self, record: SyncRecord | None, report: SyncReport) -> SyncReport:
        """Correct the age of the copies in a link's report.

        The report comes from a process that cannot read the other datacenter. If the
        process has just started, it does not know how old the copies are. So the report
        gets at least the age that follows from the stored record.

        The rest of the report is kept, so its settings replace the stored ones. An
        operator may need to change them while the other datacenter is unreachable.
        """
        if record is None or record.is_removed:
            return report
        carried_s = age_s(record, self._context.clock.wall_ms())
        return replace(report, source_age_s=max(report.source_age_s, carried_s))

    def _may_take_over(self, record: SyncRecord, new: SyncReport) -> bool:
        # A stopping process never takes over the sync. Otherwise, the last report of a
        # process that used to hold the sync would overwrite the new holder's lease.
        if new.is_stopping:
            return False
        if not record.term:
            return True
        self._demand_same_source(record, new)
        old = record.report
        # The process that holds the sync may have lost the permission to renew some
        # copies. If the new process has this permission, it may take over, to keep
        # those copies alive.
        saves = bool(old.unrenewed and new.ttl_seconds) and not self._lost()
        is_better = (saves and _sight(new) >= max(1, _sight(old))) or (
            old.source_age_s >= TAKE_OVER_S and _sight(new) > _sight(old)
        )
        return is_better or not self._is_held(record)

    def _demand_same_source(self, record: SyncRecord, new: SyncReport) -> None:
        # Refuse a process that reads a different source than the sync does, because it
        # would end the sync's copies. A link needs no such test: if its source changes,
        # the link's process itself takes care not to end the old copies.
        if is_remote(self._name):
            return
        old = record.report
        is_other = len({old.identity, new.identity} - {""}) > 1
        if old.kind != new.kind or (
            is_other and self._report_age_s(record) < OTHER_SOURCE_S
        ):
            remedy = f"wait {OTHER_SOURCE_S / 60:g} minutes"
            if old.kind != new.kind:
                remedy = f"run `registry sync remove {self._name}`"
            raise SyncNameTaken(
                f"the sync {self._name} copies another source ({old.kind}, from"
                f" {old.holder}), whose copies this one would end: choose another"
                f" name. If this one replaces it, stop that one and {remedy}"
            )

    def _report_age_s(self, record: SyncRecord) -> float:
        # Use abs(), so that a report with a time in the future does not delay a
        # takeover.
        return abs(self._context.clock.wall_ms() - record.at_ms) / 1000

    def _is_held(self, record: SyncRecord) -> bool:
        is_over = record.report.is_stopping or not record.term
        return not is_over and self._report_age_s(record) < TAKE_OVER_S

    async def demand_holder(self, fence: Fence) -> None:
        """Raise SyncHeld unless this client may write with this fence."""

        def is_holder() -> bool:
            record = self._catalog.syncs.records.get(self._name)
            if record is None or record.is_removed:
                return False
            return record.admits(fence) and self._owns(record)

        # Before refusing, wait until this replica has applied all acknowledged writes.
        # Also wait if the token may register only some services. The method
        # ``forbidden`` then checks each copy's service, so it must see a copy that was
        # just created through another replica.
        if not is_holder() or not self._covers("*"):
            await self._catch_up()
            if not is_holder():
                raise self._not_the_holder()

    async def end_copies(
        self, fence: Fence, ids: tuple[ServiceId, ...], crashed: str
    ) -> dict[ServiceId, str]:
        """End some copies. Call ``demand_holder`` first. Raises SyncHeld.

        Returns the ids that ``forbidden`` refused, each with the reason.
        """
        refused = {one: why for one in ids if (why := self.forbidden(one))}
        if not (ids := tuple(one for one in ids if one not in refused)):
            return refused
        at_ms = self._context.clock.wall_ms()
        command = EndCopies(
            name=self._name, fence=fence, service_ids=ids, at_ms=at_ms, crashed=crashed
        )
        if (await self._propose(command)).code is not Code.OK:
            raise self._not_the_holder()
        return refused

    async def remove(self, *, is_admin: bool = False, force: bool = False) -> int:
        """Remove the sync, and return the number of copies that ended.

        An administrator can remove another token's running sync, but only with
        ``force``, or if the sync has no copies. Raises UnknownSync, SyncHeld,
        NotPermitted.
        """
        await self._catch_up()
        record, copies = self.record(), self._catalog.syncs.all_of(self._name)
        if record is None or (record.is_removed and not (is_admin and copies)):
            advice = "`registry sync list` shows the names"
            if self._catalog.failovers.has_link(self._name):
                advice = f"the link to that datacenter is {link_name(self._name)}"
            raise UnknownSync(f"there is no sync {self._name}; {advice}")
        client = record.report.client
        can_evict = is_admin and client not in ("", self._client)
        is_empty = self._is_held(record) and not copies
        if record.is_removed or (can_evict and (force or is_empty)):
            return await self._evict(client)
        ended = 0
        while (record := self.record()) is not None and not record.is_removed:
            if lost := self._lost():
                raise NotPermitted(
                    f"the sync {self._name} has copies of {lost[0]}, which the client"
                    f" {self._client!r} may no longer register: let an administrator"
                    " remove it"
                )
            if self._is_held(record):
                raise self._still_runs(record, can_evict=can_evict)
            ended += await self._end_some(record)
        return ended

    async def _evict(self, client: str) -> int:
        """Remove a client's sync, and block the client from using the sync's name.

        The block is a record that takes the sync's place for BARRED_S seconds. Without
        it, the client's next report could take the name back before the sync that
        should get the name does.
        """
        bar = SyncReport(kind="", holder="", ttl_seconds=BARRED_S, client=client)
        ended = 0
        while True:
            # Read ``catalog.syncs`` again in each iteration, because restoring a
            # snapshot replaces that object.
            syncs = self._catalog.syncs
            record = syncs.records.get(self._name)
            if record is not None and record.report.client != client:
                return ended
            # The record that blocks the client is deleted when the sync's last copy
            # ends. So that record may have to be stored again.
            if record is None or not record.is_removed:
                expected = record.position if record else 0
                await self._store(
                    bar, SAME_CLIENT if self._knows_permissions() else expected
                )
            elif syncs.all_of(self._name):
                ended += await self._end_some(record)
            else:
                return ended

    async def _end_some(self, record: SyncRecord) -> int:
        command = EndSync(
            name=self._name,
            expected=record.position,
            removes_record=True,
            at_ms=self._context.clock.wall_ms(),
        )
        return (await self._propose(command)).generation

    def _still_runs(self, record: SyncRecord, *, can_evict: bool) -> SyncHeld:
        detail = (
            f"the sync {self._name} seems to run, as {record.report.holder}: stop it"
            f" first. If it was killed, wait {TAKE_OVER_S:g} s"
        )
        if can_evict:
            detail += (
                f". To end its copies now and take the name from the client"
                f" {record.report.client!r}, add --force (in a URL: ?force=true)"
            )
        return SyncHeld(detail)

    def _not_the_holder(self) -> SyncHeld:
        return SyncHeld(f"this process does not hold the sync {self._name} now")

    async def _catch_up(self) -> None:
        await self._discovery.reach(CONSISTENT, deadline_s=self._deadline_s)

    async def _propose(self, command: AnyCommand) -> Outcome:
        proposals = self._context.proposals
        return (await proposals.propose(command, deadline_s=self._deadline_s)).outcome
