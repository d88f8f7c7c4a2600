"""Logs what happens to the catalog. The leader does it for all replicas.

Every replica gets the same events, but only the leader writes them to its log. An event
passes through these stages:

    applied -> waiting -> written -> safe on disk -> Shipped    if the log is shipped
                       -> written                               otherwise

If the log is shipped, an event must survive a change of the leader. So the catalog
keeps each event until its line is on disk in the leader's spool (the queue of lines to
ship). The leader then proposes the command `Shipped`, which tells the catalog which
events it can drop.

A new leader first writes the events that the catalog still keeps, because its
predecessor may have lost them. If an event is written twice, both lines have the same
``event_id``, and end up as one row.
"""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable
from hashlib import sha1

import structlog

from registry.errors import RegistryError
from registry.limits.budgets.pacer import SLICE
from registry.model import BreakerState, Status
from registry.replication.context import ReplicaContext
from registry.state.catalog import event_log
from registry.state.catalog.commands import Shipped
from registry.state.catalog.event_log import NEVER_SHIPPED, CatalogEvent
from registry.state.catalog.machine import CatalogMachine, Listener
from registry.state.catalog.records import POSITION_BITS
from registry.support.names.addresses import host_port
from registry.telemetry import logs

MESSAGES = {
    event_log.REGISTERED: "Service registered",
    event_log.REGISTERED_AGAIN: "Service registered again",
    event_log.DEREGISTERED: "Service deregistered",
    event_log.EXPIRED: "Lease expired",
    event_log.REVIVED: "Service revived",
    event_log.STATUS: "Status changed",
    event_log.BREAKER: "Breaker changed",
    event_log.POLICY: "Policy changed",
    event_log.FAILOVER: "Failover changed",
}
_WARNED = frozenset((Status.UNHEALTHY.value, f"breaker:{BreakerState.OPEN.value}"))

SHIP_EACH_S = 1.0
MAX_WAITING = 100_000
# After writing this many lines, wait until the spool has stored them on disk. The
# spool's queue holds several times as many lines, so it cannot overflow.
MAX_UNSAFE = 2_000

MakeSafe = Callable[[], Awaitable[bool]]
Write = Callable[[CatalogEvent, str], None]

log = structlog.get_logger()


def write_event(event: CatalogEvent, event_id: str) -> None:
    """Write one line to the log. ``event_id`` is empty if the log is not shipped."""
    transition = event.transition
    fields: dict[str, object] = {"service_name": event.name}
    if transition.service_id:
        fields = {
            "service_id": transition.service_id,
            "service_name": event.name,
            "address": host_port(transition.host, transition.port),
        }
    if transition.after:
        fields["before"], fields["after"] = transition.before, transition.after
    if transition.cause:
        fields["cause"] = transition.cause
    fields["index"] = transition.position >> POSITION_BITS
    if event_id:
        fields["event_id"] = event_id
    is_warning = event.what == event_log.EXPIRED or transition.after in _WARNED
    level, message = "warning" if is_warning else "info", MESSAGES[event.what]
    logs.write_known(level, message, at_ms=transition.at_ms, fields=fields)


class CatalogEventLogger(Listener):
    """Logs the catalog's events while this replica leads, and otherwise ignores them.

    Not a WorkQueue: events must stay in order, and none may be replaced by a newer one.
    """

    def __init__(
        self,
        context: ReplicaContext,
        machine: CatalogMachine,
        make_safe: MakeSafe | None,
        write: Write = write_event,
        *,
        logs_registrations: bool = True,
    ) -> None:
        """Create the logger.

        ``write`` is called with each event and the event's id. The id is empty if the
        log is not shipped.

        ``make_safe`` saves the lines that were written so far. It returns True once
        they would survive a crash of this process or of its machine. Pass None if the
        log is not shipped.

        ``logs_registrations`` is False if the log level hides the lines about
        registrations.
        """
        self._logs_registrations = logs_registrations
        self._context = context
        self._machine = machine
        self._make_safe = make_safe
        self._write = write
        self._leads = False
        self._waiting: deque[CatalogEvent] = deque()
        # The number of dropped events that no log line has reported yet.
        self._lost = 0
        self._has_waiting = asyncio.Event()
        self._has_written = asyncio.Event()
        # All events up to this log position have been written.
        self._written_upto = 0
        machine.listen(self)
        machine.log_registrations(is_on=False)

    def restored(self) -> None:
        """Do nothing when the catalog is replaced by a snapshot.

        Only followers receive snapshots, and followers log no events. If a follower
        later becomes the leader, it reads the kept events from the catalog anyway.
        """

    def applied(self, index: int, events: list[CatalogEvent]) -> None:
        if events and self._leads:
            self._waiting.extend(events)
            while len(self._waiting) > MAX_WAITING:
                self._waiting.popleft()
                self._lost += 1
            self._has_waiting.set()

    async def run(self) -> None:
        """Write events while this replica leads, until cancelled."""
        if self._make_safe is not None:
            self._take_over()
        self._leads = True
        self._machine.log_registrations(is_on=self._logs_registrations)
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(self._write_all())
                if self._make_safe is not None:
                    group.create_task(self._ship(self._make_safe))
        finally:
            self._leads = False
            self._machine.log_registrations(is_on=False)
            self._waiting.clear()

    def _take_over(self) -> None:
        """Queue the events that the former leader may have lost."""
        kept = self._machine.events
        self._lost = kept.lost
        self._waiting.extend(kept.entries)
        self._has_waiting.set()

    async def _write_all(self) -> None:
        waiting, unsafe = self._waiting, 0
        while True:
            await self._has_waiting.wait()
            self._has_waiting.clear()
            if self._lost:
                log.warning("Events of the catalog may be lost", events=self._lost)
                self._lost = 0
            cluster_id = self._context.view().cluster_id
            while waiting:
                for _ in range(min(SLICE, len(waiting))):
                    event = waiting.popleft()
                    self._write(event, self._event_id(event, cluster_id))
                    unsafe += 1
                position = event.transition.position
                is_whole = not waiting or waiting[0].transition.position != position
                self._written_upto = position if is_whole else position - 1
                self._has_written.set()
                if unsafe >= MAX_UNSAFE and self._make_safe is not None:
                    # Wait until the lines are on disk. Otherwise the spool's queue
                    # would overflow.
                    await self._make_safe()
                    unsafe = 0
                if waiting:
                    await self._context.pacer.lane("catalog events").pause()

    def _event_id(self, event: CatalogEvent, cluster_id: str) -> str:
        if self._make_safe is None:
            return ""
        place = f"{cluster_id}/{event.transition.position}.{event.number}"
        # A UUID of version 5 (RFC 9562), at a fifth of the cost of uuid5.
        h = sha1(place.encode(), usedforsecurity=False).hexdigest()
        return f"{h[:8]}-{h[8:12]}-5{h[13:16]}-a{h[17:20]}-{h[20:32]}"

    async def _ship(self, make_safe: MakeSafe) -> None:
        if self._machine.events.shipped == NEVER_SHIPPED:
            await self._propose(0)  # The first `Shipped` makes the catalog keep events.
        while True:
            await self._has_written.wait()
            self._has_written.clear()
            await asyncio.sleep(SHIP_EACH_S)
            upto = self._written_upto
            if not (await make_safe() and await self._propose(upto)):
                self._has_written.set()

    async def _propose(self, upto: int) -> bool:
        command = Shipped(upto=upto, at_ms=self._context.clock.wall_ms())
        try:
            await self._context.propose(command)
        except RegistryError:
            return False  # No leader, or a member does not know the command yet.
        return True
