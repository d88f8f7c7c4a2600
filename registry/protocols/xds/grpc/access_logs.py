"""Receives Envoy's access logs (ALS), and turns their entries into call reports.

Each Envoy worker has one stream. The protocol has no way to tell Envoy that we dropped
an entry. A replica therefore counts the entries that it drops, and logs each reason
once per caller.
"""

from collections import Counter, defaultdict
from collections.abc import Sequence
from math import inf
from typing import Any

import structlog
from envoy.service.accesslog.v3.als_pb2 import StreamAccessLogsMessage
from google.protobuf.message import DecodeError

from registry.errors import BadRequest, BodyTimeout
from registry.http.access.grants import Permission
from registry.limits.budgets.pacer import SLICE
from registry.protocols.xds.grpc.log_entries import (
    LoggedCall,
    call_in,
    is_in_flight,
    logged_s,
)
from registry.protocols.xds.grpc.log_sums import LogSums
from registry.protocols.xds.grpc.stream import Access, Call, Claim, Shared, Wire
from registry.protocols.xds.grpc.streams import OpenStreams
from registry.protocols.xds.subsets import service_in
from registry.protocols.xds.tls import tls_host
from registry.routing.callers.lookups import PICK, said_name
from registry.support.names.addresses import NO_INSTANCE, host_port
from registry.wire.fields import ANY_NAME

# Entries older than this are dropped. They have waited in a buffer, and say nothing
# about the current state of their instances.
MAX_AGE_S = 10
MAX_MESSAGE_BYTES = 1024**2
# Messages up to this size are accepted even under overload, so that a flood from one
# Envoy does not block the reports of an Envoy with little traffic.
SMALL_BYTES = 16 * 1024
MAX_WARNINGS = 1_000
_ADVICE = {
    "not_permitted": "give its token the right report for this service",
    "old": f"they are over {MAX_AGE_S} s old, or Envoy's clock was set back",
    "ignored": "they name no instance; copy the settings of `registry envoy-config`",
    "overload": "too many arrive at once; sample the calls with a runtime_filter",
}

log = structlog.get_logger()


class AccessLogs(OpenStreams["LogStream"]):
    def __init__(self, shared: Shared, max_streams: int) -> None:
        super().__init__(shared, max_streams)
        self.lane = shared.context.pacer.lane("access logs")
        self.sums = LogSums(shared.context, self.lane)
        self.entries = Counter(dict.fromkeys(("taken", *_ADVICE), 0))
        # The total size of the messages that are being processed.
        self.pending_bytes = 0
        self._warned: set[tuple[str, str]] = set()

    def _new(self, call: Call, wire: Wire) -> LogStream:
        return LogStream(self._shared, self, call, wire, self._claim)

    def drop(self, count: int, reason: str, caller: str, **details: str) -> None:
        """Count entries that are dropped, and tell the operator the first time."""
        self.entries[reason] += count
        if (reason, caller) not in self._warned and len(self._warned) < MAX_WARNINGS:
            self._warned.add((reason, caller))
            log.warning(
                "Reports of an Envoy are dropped",
                caller=caller,
                reason=f"{reason}: {_ADVICE[reason]}",
                **details,
            )


class EnvoyClock:
    """Estimates the offset between an Envoy's clock and ours.

    The estimate comes from the log entry that arrived with the least delay.
    """

    def __init__(self) -> None:
        self._behind_s = self._late_since_s = inf

    def now_s(self, own_s: float, entries: Sequence[Any]) -> float:
        """Return the current time on Envoy's clock.

        ``own_s`` is our current time, and ``entries`` have just arrived.
        """
        ended = next(
            (e for e in reversed(entries[-SLICE:]) if not is_in_flight(e)), None
        )
        if ended is not None or self._behind_s == inf:
            behind_s = own_s - logged_s(ended or entries[-1])
            is_late = behind_s > self._behind_s + MAX_AGE_S / 2
            self._late_since_s = min(self._late_since_s, own_s) if is_late else inf
            # A backlog can make entries late, but only briefly. If entries keep
            # arriving late, Envoy's clock was set back, so adopt the new offset between
            # the clocks.
            if behind_s < self._behind_s or own_s > self._late_since_s + MAX_AGE_S:
                self._behind_s = behind_s
        return own_s - self._behind_s


class LogStream:
    def __init__(
        self, shared: Shared, logs: AccessLogs, call: Call, wire: Wire, claim: Claim
    ) -> None:
        self._shared = shared
        self._claim = claim
        self._logs = logs
        self._call = call
        self._wire = wire
        self._began_s = shared.context.clock.now_s()
        # These two fields are set from the stream's first message.
        self._access: Access | None = None
        self._said: str | None = None
        self._clock = EnvoyClock()

    def check(self, now_s: float) -> None:
        limit_s = self._shared.bounds.first_request_s
        if self._access is None and now_s - self._began_s > limit_s:
            raise BodyTimeout(f"no message within {limit_s:g} s")
        if self._access is not None and self._access.is_outdated:
            self._access.admit()

    async def run(self) -> None:
        while isinstance(message := await self._wire.read(), bytes):
            await self._logs.lane.pause()
            await self._take(message)
        await self._wire.write(b"")  # The response has no fields.

    async def _take(self, message: bytes) -> None:
        shared, logs, size = self._shared, self._logs, len(message)
        if size > MAX_MESSAGE_BYTES:
            raise BadRequest(f"a message may have {MAX_MESSAGE_BYTES} bytes")
        try:
            parsed = StreamAccessLogsMessage.FromString(message)
        except DecodeError:
            raise BadRequest("this is no StreamAccessLogsMessage") from None
        if self._access is None:
            node = parsed.identifier.node
            self._access = await Access.admitted(shared, self._call, node)
            self._claim(self, self._access.user)
            self._said = said_name(node.cluster or node.id)
        self.check(shared.context.clock.now_s())
        if not (entries := parsed.http_logs.log_entry):
            return
        now_s = self._clock.now_s(shared.context.clock.now_s(), entries)
        if size > SMALL_BYTES and logs.pending_bytes + size > shared.bounds.log_bytes:
            self._drop(len(entries), "overload")
            return
        logs.pending_bytes += size
        try:
            async for some in logs.lane.slices(entries):
                for service, calls in self._by_service(some, now_s).items():
                    await self._report(service, calls, self._access)
        finally:
            logs.pending_bytes -= size

    def _by_service(
        self, entries: list[Any], now_s: float
    ) -> dict[str, list[LoggedCall]]:
        since_s = now_s - MAX_AGE_S
        # Entries are ordered by the time their calls ended, so the first is the oldest.
        if logged_s(entries[0]) < since_s:
            fresh = [e for e in entries if logged_s(e) >= since_s or is_in_flight(e)]
            if old := len(entries) - len(fresh):
                self._drop(old, "old")
            entries = fresh
        found, find_label = defaultdict(list), self._find_label
        for entry in entries:
            if (call := call_in(entry, now_s, find_label)) is None:
                self._logs.entries["ignored"] += 1
            else:
                found[call.service].append(call)
        return found

    def _find_label(self, common: Any) -> str:
        """Derive the label ("SERVICE HOST:PORT") for a log entry that lacks one.

        It is derived from the entry's cluster and IP address, so this works only for an
        instance that is registered with that IP address as its host. Otherwise return
        "".
        """
        catalog, at = self._shared.context.catalog, common.upstream_remote_address
        service = service_in(common.upstream_cluster)
        address = at.socket_address.address, at.socket_address.port_value
        for key in catalog.instances.keys_of(service, *address):
            # Do not count the call against an https instance. The log entry has no
            # label, which means that this Envoy calls https instances without TLS. Such
            # calls fail even if the instance is healthy.
            if (one := catalog.shown(key)) and not tls_host(one.registration):
                return f"{service} {host_port(*address)}"
        # Do not warn about clusters that the user defined.
        if catalog.counts(service)[0]:
            self._drop(0, "ignored", service_name=service)
        return ""

    async def _report(
        self, service: str, calls: list[LoggedCall], access: Access
    ) -> None:
        if not ANY_NAME.fullmatch(service):
            self._logs.entries["ignored"] += len(calls)
            return
        if not access.allows(service, Permission.REPORT):
            self._drop(len(calls), "not_permitted", service_name=service)
            return
        said, token, address = self._said, access.token_name, self._call.caller.address
        # If Envoy found no instance for the last call, record that this caller has
        # looked up the service. As with a pick that finds no instance, the registry may
        # then mark the service as down.
        is_missed = calls[-1].instance == NO_INSTANCE
        if is_missed and said is not None and access.allows(service):
            self._shared.context.lookups.note((service, PICK, said, token), address)
        await self._logs.sums.add((said, token, address), service, calls)
        self._logs.entries["taken"] += len(calls)

    def _drop(self, count: int, reason: str, **details: str) -> None:
        caller = self._said or self._call.caller.address
        self._logs.drop(count, reason, caller, **details)
