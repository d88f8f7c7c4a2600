"""The rules for copies from the earlier registry, written through our own API.

``look`` copies new services, and ends those that have left the source. ``renew`` keeps
the leases of the copies alive.

A copy has the same id as at the source, so this registry recognizes the heartbeats of a
client that has switched over. A copy has no mark in its metadata, and is not updated
once it is written. Fields that this registry refuses are left out and reported.

A copy that an operator or a new service has ended here is not made again. But the
import can bring back a copy that has expired here while its instance still sends
heartbeats to the source. It also makes a lost copy again, once this registry has
forgotten the copy's id, or lets the copy share its address (see ``_may_return``).

The import renews a copy's lease until the service sends its first heartbeat to this
registry, or passes a check here. If the earlier registry is unreachable or has
forgotten the service, the renewals go on for at most ten minutes. If another service
has taken a copy's address, the import sends no heartbeat for that copy, because a
heartbeat would revive it.
"""

from contextlib import suppress
from urllib.parse import quote

import msgspec

from registry.client import Refused, RegistryError, UnknownServiceId
from registry.client.asking.asker import Asker
from registry.client.asking.transport import FAILURES, Transport
from registry.state.catalog.causes.cause_kinds import CauseKind, kind_of
from registry.support.names.addresses import canonical_host, host_port
from registry.support.wording import redaction
from registry.sync.importing import losses
from registry.sync.importing.adapter import (
    ANSWER_S,
    CONCURRENT_QUESTIONS,
    MAX_WAIT_S,
    Clock,
    InstanceList,
    Key,
    Report,
    Warn,
    for_each,
    reporting,
    shared_places,
)
from registry.sync.importing.earlier import (
    FIELDS,
    Earlier,
    EarlierDetails,
    EarlierRecord,
)
from registry.sync.importing.mirror import (
    RENEWALS_PER_LEASE,
    RETRY_REFUSED_S,
    Mirror,
    Tracked,
)
from registry.sync.importing.transitions import EARLIER_TRANSITIONS, Trigger
from registry.wire.cluster import Upgrade
from registry.wire.explanations import Gone, Living, Why
from registry.wire.reading import decode

PROBE_S = 2.0
ADDRESS_DENIED = "address_denied"
WITHOUT_NAMED_CHECKS = "without its named checks: its service must register again"


class EarlierMirror(Mirror[EarlierDetails]):
    """The copies of the earlier registry's services.

    Here ``Tracked.heartbeat`` is the log index of the last renewal that the import has
    seen or sent.
    """

    def __init__(
        self,
        earlier: Earlier,
        urls: list[str],
        transport: Transport,
        probes: Transport,
        health_endpoint: str,
        report: Report,
        warn: Warn,
        clock: Clock,
    ) -> None:
        """``health_endpoint`` is the default for services without a health endpoint.

        ``probes`` sends requests to that endpoint of each service, so it must not carry
        our token.
        """
        super().__init__(EARLIER_TRANSITIONS, report, clock)
        self._earlier = earlier
        self._asker = Asker(urls, transport, timeout_s=ANSWER_S)
        self._probes = probes
        self._health_endpoint = health_endpoint
        self._warn = warn
        # The host:port pairs at which the source lists several services.
        self._shared: set[Key] = set()
        # The host:port pairs that have just got a new copy. ``_read_back`` still has to
        # check that the copies at these addresses exist.
        self._unconfirmed: set[Key] = set()

    async def look(
        self, there: InstanceList[EarlierDetails], here: InstanceList[EarlierDetails]
    ) -> None:
        is_first, self._has_looked = not self._has_looked, True
        ids = [one.service_id for one in there.records.values()] + there.witnesses
        self._shared = shared_places(there.records.values())
        # Stop renewing a registration that another service has replaced at the source.
        # Its copy expires here, unless its service has moved here.
        for replaced in there.witnesses:
            self._tracked.pop((replaced,), None)
        with reporting(self._events, self._report, even_if_empty=is_first):
            await for_each(map(self._track, there.records.values()), self._copy_if_new)
            await self._read_back()
            await self._end(self._sightings.add(ids), len(ids))

    async def _read_back(self) -> None:
        """Check that writing the new copies has not ended any copy.

        A new copy may replace other copies at its address. So this looks up all copies
        at the addresses that have just got a new one.
        """

        async def confirm(tracked: Tracked[EarlierDetails]) -> None:
            state = await self._state(tracked.record)
            if state is None or state.status == losses.GONE:
                await self._explain_end(tracked, state.cause if state else "")

        copies = [
            tracked
            for tracked in self._tracked.values()
            if tracked.written and tracked.record.place in self._unconfirmed
        ]
        await for_each(copies, confirm)
        self._unconfirmed.clear()
        self._keep_last_events()

    async def _explain_end(self, tracked: Tracked[EarlierDetails], cause: str) -> None:
        """Record and report why a copy has ended in this registry.

        Either an operator or a new service has ended it on purpose, or it was lost:
        other copies pushed it out, or the cause is unknown. The import looks at a lost
        copy again after RETRY_REFUSED_S.
        """
        tracked.written = tracked.heartbeat = None
        is_shared = tracked.record.place in self._shared
        if cause and not losses.is_loss(cause, is_shared=is_shared):
            self._apply(tracked, Trigger.ENDED_HERE, f"ended here: {cause}")
        else:
            # The note advises an upgrade if ``separates`` is False. An upgrade can help
            # only if another service has replaced the copy, so check the schema only
            # then. It does not help with several ids of the same service at one
            # address: in our own API, these form one instance on every schema.
            is_replaced = kind_of(cause) is CauseKind.REPLACED
            separates = not is_replaced or await self._separates()
            tracked.due_s = self._now_s() + RETRY_REFUSED_S
            note = losses.explained(cause, separates=separates)
            self._apply(tracked, Trigger.LOST, note)

    async def _copy_if_new(self, tracked: Tracked[EarlierDetails]) -> None:
        if not self._allows(tracked, Trigger.WRITTEN) or self._now_s() < tracked.due_s:
            return
        try:
            await self._copy(tracked)
        except Refused as error:
            tracked.due_s = self._now_s() + RETRY_REFUSED_S
            self._apply(tracked, Trigger.REJECTED, str(error))

    async def _copy(self, tracked: Tracked[EarlierDetails]) -> None:
        record = tracked.record
        state = await self._state(record)
        if state is None or await self._may_return(record, state):
            index, note = await self._register(record)
            self._unconfirmed.add(record.place)
            self._apply(tracked, Trigger.WRITTEN, note)
        elif state.service_name != record.name:
            raise Refused(f"the id belongs to {state.service_name} here")
        elif isinstance(state, Living):
            index = state.lease.renewed_index
            self._apply(tracked, Trigger.FOUND_HERE)
        elif (
            kind_of(state.cause) is CauseKind.LEASE_EXPIRED and record.details.is_fresh
        ):
            if successor := await self._successor(record):
                raise Refused(
                    f"it has expired here, and {successor} has its address now: if it"
                    " still runs, let it send its heartbeats here"
                )
            index = await self._send("POST", "heartbeat", record)
            self._apply(tracked, Trigger.WRITTEN)
        else:
            index = 0
            await self._explain_end(tracked, state.cause)
        tracked.written, tracked.heartbeat = record if index else None, index

    async def _may_return(self, record: EarlierRecord, state: Living | Gone) -> bool:
        """True if a copy that another service has replaced can be made again.

        For that, the source must list several services at the copy's address, and this
        registry must now be able to hold several instances at one address.
        """
        return (
            state.service_name == record.name
            and kind_of(state.cause) is CauseKind.REPLACED
            and record.place in self._shared
            and await self._separates()
        )

    async def _successor(self, record: EarlierRecord) -> str:
        """Return the name of the service that has taken over the record's address.

        That is a different service which is registered here at the same host and port.
        Returns '' if there is none. Also returns '' if the source itself lists several
        services at that address, as they then just share it.
        """
        if record.place in self._shared or not isinstance(record.port, int):
            return ""
        address = quote(host_port(canonical_host(record.host), record.port), safe="")
        found = (await self._read(f"/why?q={address}", Why)).instances
        others = (one.service_name for one in found if one.service_name != record.name)
        return next(others, "")

    async def _separates(self) -> bool:
        return losses.can_separate(await self._read("/upgrade", Upgrade))

    async def _renew(self, tracked: Tracked[EarlierDetails]) -> None:
        """Renew a copy's lease.

        The renewals stop for good once the service has sent a heartbeat or passed a
        check here, or the copy has ended.
        """
        record, index = tracked.record, 0
        if self._now_s() >= tracked.seen_s + MAX_WAIT_S:
            return
        state = await self._state(record)
        if state is not None and kind_of(state.cause) is CauseKind.REPLACED:
            await self._explain_end(tracked, state.cause)
        elif (
            isinstance(state, Living)
            and state.lease.ttl_seconds
            and state.lease.renewed_index <= (tracked.heartbeat or 0)
        ):
            with suppress(UnknownServiceId):
                index = await self._send("POST", "heartbeat", record)
                was_revived = kind_of(state.cause) is CauseKind.REVIVED
                if not was_revived and await self._undo_revival(tracked):
                    index = 0
            tracked.due_s = self._now_s() + state.lease.ttl_seconds / RENEWALS_PER_LEASE
        tracked.written, tracked.heartbeat = record if index else None, index

    async def _undo_revival(self, tracked: Tracked[EarlierDetails]) -> bool:
        """Deregister a copy that our heartbeat has brought back by accident.

        Another service may replace the copy just before we send the heartbeat. This
        registry revives a replaced registration when it gets a heartbeat, so we must
        end the copy again. Returns True if the copy was deregistered.
        """
        record = tracked.record
        state = await self._state(record)
        if state is None or kind_of(state.cause) is not CauseKind.REVIVED:
            return False
        if successor := await self._successor(record):
            await self._send("DELETE", "deregister", record)
            note = f"ended here: {successor} has its address"
            self._apply(tracked, Trigger.ENDED_HERE, note)
        return bool(successor)

    async def _end(self, left: list[str], listed: int) -> None:
        """End the copies of services that were deregistered at the source.

        A service can also be missing at the source for other reasons. If it has expired
        there, it may already have moved to this registry. If it is just not listed
        there, it may only be unhealthy. In both cases its copy stays for as long as it
        is alive in this registry.
        """
        gone = [self._tracked.pop((one,)) for one in left if (one,) in self._tracked]
        deregistered = [
            tracked
            for tracked in gone
            if tracked.record.details.is_fresh
            and self._allows(tracked, Trigger.ENDED_AT_SOURCE)
        ]
        ended: list[Tracked[EarlierDetails]] = []

        async def ask_source(tracked: Tracked[EarlierDetails]) -> None:
            if await self._earlier.still_has(tracked.record):
                self._tracked[tracked.record.key] = tracked
            else:
                ended.append(tracked)

        try:
            if not deregistered or not await self._earlier.lists_all(listed):
                return
            await for_each(deregistered, ask_source, at_once=CONCURRENT_QUESTIONS)
        except RegistryError as error:
            self._warn(f"the source: {error}")
            return
        await for_each(ended, self._deregister)

    async def _deregister(self, tracked: Tracked[EarlierDetails]) -> None:
        with suppress(UnknownServiceId):
            await self._send("DELETE", "deregister", tracked.record)
        self._apply(tracked, Trigger.ENDED_AT_SOURCE)

    async def _state(self, record: EarlierRecord) -> Living | Gone | None:
        try:
            body = (await self._asker.read(_path("instances", record))).body
        except UnknownServiceId:
            return None
        state = _decoded(body, Living)
        return _decoded(body, Gone) if state.status == losses.GONE else state

    async def _read[T](self, path: str, shape: type[T]) -> T:
        return _decoded((await self._asker.read(path)).body, shape)

    async def _send(self, method: str, route: str, record: EarlierRecord) -> int:
        """Send a write for one record, and return its log index."""
        return (await self._asker.write(method, _path(route, record))).index

    async def _register(self, record: EarlierRecord) -> tuple[int, str]:
        """Register a copy. Return its log index, and a note on what was left out."""
        details, fields = record.details, dict(record.details.fields)
        notes = [WITHOUT_NAMED_CHECKS] if details.has_named_checks else []
        # Do not add the default health endpoint to an unhealthy service that has named
        # checks. If the endpoint passed, the copy would be healthy although a named
        # check fails.
        may_guess = self._health_endpoint and (
            details.is_healthy or not details.has_named_checks
        )
        if may_guess and not {"health_endpoint", "check"} & fields.keys():
            if await self._can_be_checked(record):
                fields["health_endpoint"] = self._health_endpoint
            else:
                notes.append(
                    f"no answer at {self._health_endpoint}, so it needs heartbeats"
                )
        for name in ("health_endpoint", "check"):
            # Drop a check whose password the source has redacted: it could never log
            # in.
            if redaction.has_hidden(str(fields.get(name))):
                del fields[name]
                notes.append(f"without {name}, whose secret the source hides")
        body = {
            "name": record.name,
            "host": record.host,
            "port": record.port,
            "service_id": record.service_id,
            "initial_status": "healthy" if details.is_healthy else "starting",
        }
        if record.place in self._shared:
            body["exclusive"] = False
        while (
            details.is_healthy or fields.get("health_endpoint") or fields.get("check")
        ):
            try:
                answer = await self._asker.write("POST", "/register", body | fields)
                return answer.index, "; ".join(notes)
            except Refused as error:
                field = _leave_out(fields, error)
                if not field:
                    raise
                notes.append(f"without {field}: {error.detail}")
        raise Refused("unhealthy there, and without a check it would stay so here")

    async def _can_be_checked(self, record: EarlierRecord) -> bool:
        """True if the default health endpoint should be used for this service.

        A healthy service gets the check only if it responds at that endpoint. An
        unhealthy service always gets the check, because it could not become healthy
        without one.
        """
        if not record.details.is_healthy or not isinstance(record.port, int):
            return True
        url = f"http://{host_port(canonical_host(record.host), record.port)}"
        try:
            answer = await self._probes.exchange(
                url, "GET", self._health_endpoint, None, within_s=PROBE_S
            )
        except (*FAILURES, ValueError):
            return False
        return answer.status == 200


def _decoded[T](body: bytes, shape: type[T]) -> T:
    try:
        return decode(body, shape)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise Refused(f"no service registry is there: {error}") from None


def _path(route: str, record: EarlierRecord) -> str:
    return f"/{route}/{quote(record.service_id, safe='')}"


def _leave_out(fields: dict[str, object], error: Refused) -> str:
    """Remove the optional field that was refused; return its name, or else ""."""
    if error.code == ADDRESS_DENIED:
        checks = ("check", "health_endpoint")
        return " and ".join(name for name in checks if fields.pop(name, None))
    field, _, key = error.field.partition(".")
    if field not in FIELDS or field not in fields:
        return ""
    inner = fields[field]
    if field == "metadata" and isinstance(inner, dict) and key in inner:
        fields[field] = {k: v for k, v in inner.items() if k != key}
    else:
        del fields[field]
    return error.field
