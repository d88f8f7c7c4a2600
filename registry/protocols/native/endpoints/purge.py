"""`/purge/{kind}`: previews and removes leaked items, by name or prefix.

A purge proposes ordinary removal commands in small batches, and waits for each batch
before it proposes the next. Other clients' writes therefore never queue behind more
than one batch. A purge removes only the items that existed at the preview's index, so
it finishes even if the client keeps creating new items.

Each kind of item needs its own permission, which the handlers check for the given name
or prefix.
"""

import re
from collections.abc import AsyncIterator, Iterator
from typing import NamedTuple

from aiohttp import web

from registry.diagnosis.service_states.standby import is_called
from registry.diagnosis.service_states.verdict import verdict_of
from registry.discovery.reads import CONSISTENT
from registry.errors import InvalidField
from registry.http.access.gate import demand_tree
from registry.http.access.grants import EVERY, Permission
from registry.http.access.rules import KNOWN, Rule
from registry.http.answers import struct_response
from registry.http.connections.request_queue import Priority
from registry.http.guard import judged_grant, may, permit
from registry.http.reading.parse import SUBJECT
from registry.model import Status
from registry.protocols.frontend import Context
from registry.protocols.native import problems
from registry.protocols.native.endpoints import Endpoint, Endpoints
from registry.protocols.native.endpoints.policy_conditions import author_of
from registry.protocols.native.messages import purge
from registry.protocols.native.messages import purge as options
from registry.replication.command_groups import MAX_IN_GROUP, CommandGroups
from registry.replication.proposals import Proposable, with_schema
from registry.state.catalog.causes.cause_texts import UNDRAINED
from registry.state.catalog.commands import (
    Deregister,
    Dismiss,
    Expect,
    SetPolicy,
    Undrain,
)
from registry.state.catalog.indexes import host_value
from registry.state.catalog.records import POSITION_BITS, Lease
from registry.state.keys.commands import DestroySession, Operation, Transact, Verb
from registry.state.locks.commands import BreakLock
from registry.support.names.addresses import host_port
from registry.support.names.prefix_patterns import matches, prefix_of
from registry.support.names.remote_names import is_remote
from registry.wire.leaks import Examples, Purged, PurgePreview
from registry.wire.states import HealthState

# A request starts no further batch after it has run this long.
ROUND_S = 1.0
# A registration counts as in use for at least this long after a heartbeat.
IN_USE_MS = 600_000
# A registration younger than this may not have sent its first heartbeat yet.
NEW_MS = 60_000
MAX_EXAMPLES = 5

_OF_SERVICES = ("services", "policies", "expectations", "drains")
_GROUPS = ("selected", "in_use", "unnumbered", "services", "called")
# Matches a part of a name if that part looks generated: the part is a single digit, or
# contains two digits. Words such as `s3` do not match.
_NUMBERED = re.compile(r"\d(?![^-_./:@ ])|[^-_./:@ \d]*\d[^-_./:@ \d]*\d")


class _Item(NamedTuple):
    # `name` is compared with the name or prefix that the client wants to purge. `label`
    # is the text that the preview shows for this item.
    name: str
    label: str
    position: int
    is_in_use: bool
    removal: Proposable
    # The number of records that change when this item is removed. The sum of these
    # costs limits the size of a batch.
    cost: int = 1


class PurgeApi(Endpoints):
    """Handlers that preview and run purges.

    Both need the same permission as removing the items one by one.
    """

    subject = "Shared limits"

    def __init__(self, context: Context) -> None:
        super().__init__(context)
        self._lane = context.pacer.lane("purge")
        self._groups = CommandGroups(context.proposals)

    @Endpoint(
        "GET /purge/{kind}",
        "What a purge of a name or prefix would remove",
        rule=KNOWN,
        priority=Priority.COSTLY,
        takes=purge.SELECTION,
        answer=PurgePreview,
        refused=(*problems.READ, InvalidField),
    )
    async def preview(self, request: web.Request) -> web.Response:
        wanted, catalog = await self._wanted(request), self._context.catalog
        index, now_ms = catalog.index, self._context.clock.wall_ms()
        groups = {name: Examples(0, []) for name in _GROUPS}
        services: set[str] = set()
        is_of_services = wanted.kind in _OF_SERVICES
        shows_names = not is_of_services or may(
            request, Permission.DISCOVER, wanted.match
        )

        def note(name: str, label: str) -> None:
            group = groups[name]
            group.count += 1
            if group.count <= MAX_EXAMPLES and shows_names:
                group.examples.append(label)

        async for item in self._matching(request, wanted, index):
            if item.is_in_use:
                note("in_use", item.label)
                if not wanted.force:
                    continue
            note("selected", item.label)
            if not _is_numbered(item.name, wanted):
                note("unnumbered", item.label)
            if is_of_services and item.name not in services:
                services.add(item.name)
                note("services", item.name)
                if is_called(catalog, item.name, now_ms):
                    note("called", item.name)
        return struct_response(PurgePreview(index, **groups))

    @Endpoint(
        "POST /purge/{kind}",
        "Remove what a preview has shown, for about a second",
        rule=Rule(Permission.REGISTER, is_local=True),
        priority=Priority.BATCH,
        takes=(*purge.SELECTION, purge.INDEX),
        answer=Purged,
        refused=(*problems.WRITE, InvalidField),
    )
    async def purge(self, request: web.Request) -> web.Response:
        """Remove matching items, and stop after about a second. Safe to retry."""
        wanted, index = await self._wanted(request), options.index(request)
        clock, removed, cost = self._context.clock, 0, 0
        until_s = clock.now_s() + ROUND_S
        batch: list[_Item] = []
        async for item in self._matching(request, wanted, index):
            if item.is_in_use and not wanted.force:
                continue
            batch.append(item)
            if (cost := cost + item.cost) >= MAX_IN_GROUP:
                removed += await self._remove(batch)
                batch, cost = [], 0
                if removed and clock.now_s() >= until_s:
                    return struct_response(Purged(removed, more=True))
        return struct_response(Purged(removed + await self._remove(batch), more=False))

    async def _wanted(self, request: web.Request) -> options.PurgeRequest:
        """Parse a request, check its permission, and catch up with the leader."""
        wanted = options.wanted(request)
        request[SUBJECT] = {"match": wanted.match}
        match wanted.kind:
            case "policies":
                permit(request, Permission.POLICY, wanted.match)
            case "keys" if (prefix := prefix_of(wanted.match)) is not None:
                demand_tree(judged_grant(request), Permission.WRITE_KEYS, prefix)
            case "keys":
                permit(request, Permission.WRITE_KEYS, wanted.match)
            case "locks" | "machines":
                permit(request, Permission.ADMIN, EVERY)
            case "sessions":  # Permission is checked for each session separately.
                grant = judged_grant(request)
                if grant is not None and not grant.patterns(Permission.WRITE_KEYS):
                    permit(request, Permission.WRITE_KEYS, EVERY)
            case _:
                permit(request, Permission.REGISTER, wanted.match)
        await self._context.reach(CONSISTENT)
        return wanted

    async def _matching(
        self, request: web.Request, wanted: options.PurgeRequest, index: int
    ) -> AsyncIterator[_Item]:
        patterns, is_of_services = (wanted.match,), wanted.kind in _OF_SERVICES
        async for some in self._lane.slices(self._items(request, wanted.kind)):
            for item in some:
                if (
                    item is not None
                    and matches(patterns, item.name)
                    and item.position >> POSITION_BITS <= index
                    and not (is_of_services and is_remote(item.name))
                    and (not wanted.numbered or _is_numbered(item.name, wanted))
                ):
                    yield item

    def _items(self, request: web.Request, kind: str) -> Iterator[_Item | None]:
        """Yield all items of a kind, with None for those the client may not remove.

        Each loop iterates over a copy of its collection, because the calling code
        awaits between items.
        """
        context, catalog = self._context, self._context.catalog
        at_ms, services = context.clock.wall_ms(), catalog.instances.services
        removal: Proposable
        if kind == "services":
            for lease in list(catalog.instances.leases.values()):
                r = lease.registration
                removal = Deregister(service_id=r.service_id, name=r.name, at_ms=at_ms)
                label = f"{r.name} at {host_port(r.host, r.port)}"
                is_alive = self._is_alive(lease, at_ms)
                yield _Item(r.name, label, r.generation, is_alive, removal)
        elif kind == "machines":
            yield from self._machines(at_ms)
        elif kind == "policies":
            author = author_of(request)
            for name, record in list(catalog.policies.entries.items()):
                at = record.position
                removal = SetPolicy(
                    name=name, policy=None, expected=at, by=author, at_ms=at_ms
                )
                yield _Item(name, name, at, name in services, removal)
        elif kind == "expectations":
            for name, one in list(catalog.expectations.by_operator.items()):
                removal = Expect(name=name, instances=None, at_ms=at_ms)
                yield _Item(name, name, one.position, name in services, removal)
        elif kind == "drains":
            for key, drain in catalog.drains.all():
                removal = Undrain(keys=(key,), cause=UNDRAINED, at_ms=at_ms)
                label = f"{key[0]} at {host_port(*key[1:])}"
                is_there = key in catalog.instances.slots
                yield _Item(key[0], label, drain.position, is_there, removal)
        elif kind == "keys":
            for pair in context.keys.store.all_pairs():
                delete = Operation(Verb.DELETE_IF, pair.key, position=pair.modified_at)
                removal = Transact(operations=(delete,))
                is_locked = bool(pair.session_id)
                yield _Item(pair.key, pair.key, pair.created_at, is_locked, removal)
        elif kind == "sessions":
            yield from self._sessions(request)
        else:
            for lock, held in list(context.locks.store.sessions.items()):
                removal = BreakLock(name=lock, fence=held.created_at, at_ms=at_ms)
                is_renewed = held.renewed_at > held.created_at
                yield _Item(lock, lock, held.created_at, is_renewed, removal)

    def _machines(self, at_ms: int) -> Iterator[_Item | None]:
        catalog = self._context.catalog
        for lease in list(catalog.instances.leases.values()):
            if not (r := lease.registration).is_machine:
                yield None
                continue
            is_used = catalog.maintenance(r.service_id) is not None or any(
                name in catalog.machines.guests.entries
                or any(catalog.instances.addresses.of_host(name))
                for name in map(host_value, r.machine)
            )
            removal = Deregister(service_id=r.service_id, name=r.name, at_ms=at_ms)
            yield _Item(r.machine[0], r.machine[0], r.generation, is_used, removal)

    def _sessions(self, request: web.Request) -> Iterator[_Item | None]:
        grant, store = judged_grant(request), self._context.keys.store
        client = "" if grant is None or grant.is_admin else grant.name
        writable = (EVERY,) if grant is None else grant.patterns(Permission.WRITE_KEYS)
        for one in list(store.sessions.values()):
            held, name = store.held.get(one.id, ()), one.terms.name or one.terms.node
            if one.may_be_used_by(client) or (
                held and all(matches(writable, key) for key in held)
            ):
                end = DestroySession(
                    session_id=one.id, client=client, writable=writable
                )
                is_used = bool(held) or one.renewed_at > one.created_at
                label = f"{name} ({one.id})"
                yield _Item(name, label, one.created_at, is_used, end, 1 + len(held))
            else:
                yield None

    def _is_alive(self, lease: Lease, now_ms: int) -> bool:
        """True if a registration seems to be in use.

        That is the case if it sends heartbeats, passes a check, or is a copy made by a
        sync.

        A registration without checks can show that it is alive only by heartbeats. But
        if it has no TTL, it need not send any. And if it is very new, its first
        heartbeat may not be due yet. In these two cases, it counts as alive if its
        service has callers.
        """
        r = lease.registration
        is_renewed = lease.renewed_at > r.generation and not lease.expired
        if r.copy or (is_renewed and lease.heartbeat_ms > now_ms - IN_USE_MS):
            return True
        if not r.has_any_check:
            may_be_alive = not r.ttl_seconds or lease.heartbeat_ms > now_ms - NEW_MS
            return may_be_alive and is_called(self._context.catalog, r.name, now_ms)
        instance = self._context.catalog.instance(r.service_id)
        return instance is not None and instance.status is not Status.UNHEALTHY

    async def _remove(self, batch: list[_Item]) -> int:
        """Remove a batch of items.

        If that leaves a service without instances, dismiss the service's outage.
        """
        context, catalog = self._context, self._context.catalog
        removed = await self._propose([item.removal for item in batch])
        at_ms, dismissals = context.clock.wall_ms(), []
        ended = {t.removal.name for t in batch if isinstance(t.removal, Deregister)}
        for name in filter(None, ended):
            if name not in catalog.instances.services:
                verdict = verdict_of(catalog, context.versions, name, at_ms)
                if verdict.health in (HealthState.DOWN, HealthState.DEGRADED):
                    outage = catalog.outages.get(name)
                    at = outage.position if outage else 0
                    dismissals.append(Dismiss(name=name, expected=at, at_ms=at_ms))
        await self._propose([*dismissals])
        return removed

    async def _propose(self, commands: list[Proposable]) -> int:
        """Propose commands, and return how many have taken effect."""
        deadline_s, done = self._context.deadline_s(), 0
        added = [
            self._groups.add(with_schema(c), lambda: False, deadline_s)
            for c in commands
        ]
        for answer, place in added:
            _, failed = await answer
            done += place not in failed
        return done


def _is_numbered(name: str, wanted: options.PurgeRequest) -> bool:
    """True if the name looks generated: a number follows the purged prefix."""
    prefix = prefix_of(wanted.match)
    return prefix is None or _NUMBERED.match(name, len(prefix)) is not None
