"""The fast path of registrations: those of one turn of the loop go together.

    arrived --next turn--> prepare all --> groups --> log --> answer all

A group has one task and one place in the log's queue, and each step runs for all of its
members in a row. Each still gets its own answer, from the same parser and use case as
in the ordinary handler.

A registration is not made if its client has given up waiting for a leader: the client
could never learn the id, and would register again.
"""

import asyncio
from collections.abc import Coroutine, Iterator
from functools import partial
from typing import Any

import msgspec

from registry.http.connections.connection import remote_of
from registry.http.connections.request_queue import Priority
from registry.http.fast.fast_path import Caller
from registry.http.fast.parser import PlainRequest
from registry.http.reading import parse
from registry.model import RegistrationRequest
from registry.protocols.frontend import Context
from registry.protocols.native.fast.write_answers import WriteAnswers
from registry.protocols.registrations import registration
from registry.protocols.writes import confined
from registry.services.registration import Prepared

# The commands of a group together stay below the largest entry that the log takes.
MAX_IN_GROUP = 64
MAX_GROUP_BYTES = 32 * 1024
# A typical body up to this size uses only a part of a start in the queue.
SMALL_BYTES = 1024


class _Arrival(msgspec.Struct):
    """One registration, from its request to its answer."""

    caller: Caller
    # Kept, as a connection that has ended no longer knows it.
    peer: object
    # The client's own address: see ``origin_of``.
    origin: str
    body: bytes
    arrived_s: float
    # 0: it is not timed.
    began_s: float
    # None: its body is not small and typical, and is parsed when its turn has come.
    request: RegistrationRequest | None
    # The warnings about such a body.
    noted: list[str] | None = None


# Registrations of one schema that go into the log together.
_Group = tuple[list[_Arrival], list[Prepared]]


class FastRegistrations:
    """Invariant: while any have arrived, a task that takes them is about to start."""

    def __init__(self, context: Context, answers: WriteAnswers) -> None:
        self._registrar = context.registrar
        self._answers = answers
        self._now_s = context.clock.now_s
        self._request_deadline_s = context.config.request_deadline_seconds
        self._queue = context.queues[Priority.REGISTRATION]
        self._arrived: list[_Arrival] = []
        self._tasks: set[asyncio.Task[None]] = set()

    def begin(self, sent: PlainRequest, caller: Caller) -> None:
        """Begin a registration. The caller gets its answer in a later turn."""
        now_s, answers = self._now_s(), self._answers
        began_s = answers.begin_timing(now_s) if now_s >= answers.time_at_s else 0.0
        body, peer, request = sent.body, caller.peername, None
        origin = peer[0] if type(peer) is tuple and not sent.is_forwarded else ""
        if len(body) <= SMALL_BYTES:
            request = registration.parse_typical(body, origin)
        arrival = _Arrival(caller, peer, origin, body, now_s, began_s, request)
        if self._queue.enter(is_small=request is not None):
            self._add(arrival)
            return
        self._queue.wait().add_done_callback(partial(self._end_wait, arrival))

    def abandon(self) -> None:
        """Give up all that are under way. Those that were proposed may take effect."""
        for task in self._tasks:
            task.cancel()

    def _end_wait(self, arrival: _Arrival, turn: "asyncio.Future[None]") -> None:
        if isinstance(error := turn.exception(), Exception):
            self._refuse(arrival, error)
        else:
            self._add(arrival)

    def _add(self, arrival: _Arrival) -> None:
        if not self._arrived:
            self._start(self._take_arrived())
        self._arrived.append(arrival)

    def _start(self, work: Coroutine[Any, Any, None]) -> None:
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _take_arrived(self) -> None:
        arrived, self._arrived = self._arrived, []
        groups = list(self._grouped(arrived))
        for group in groups[1:]:
            self._start(self._register(*group))
        if groups:
            await self._register(*groups[0])

    def _grouped(self, arrived: list[_Arrival]) -> Iterator[_Group]:
        """Yield them in groups, and refuse those with a wrong body or check.

        Schemas are kept apart, since one that is not agreed yet refuses a whole group.
        """
        groups: dict[int, _Group] = {}
        size_bytes, prepare = 0, self._registrar.prepare
        for one in arrived:
            try:
                prepared = prepare(one.request or self._parse(one))
            except Exception as error:
                self._refuse(one, error)
                continue
            schema = prepared.command.schema
            group = groups.get(schema)
            size_bytes += len(one.body)
            if size_bytes > MAX_GROUP_BYTES or (
                group is not None and len(group[0]) == MAX_IN_GROUP
            ):
                yield from groups.values()
                groups, group, size_bytes = {}, None, len(one.body)
            if group is None:
                group = groups[schema] = ([], [])
            group[0].append(one)
            group[1].append(prepared)
        yield from groups.values()

    async def _register(self, members: list[_Arrival], group: list[Prepared]) -> None:
        def withdrawn() -> set[int]:
            return {
                n
                for n, one in enumerate(members)
                if one.caller.has_given_up(one.arrived_s)
            }

        # The deadline is for the cluster, so it begins after the wait for a turn.
        deadline_s = self._now_s() + self._request_deadline_s
        try:
            index, failed = await self._registrar.register_all(
                group, withdrawn, deadline_s=deadline_s
            )
        except asyncio.CancelledError:
            for one in members:
                one.caller.answer_write(None)
            raise
        except Exception as error:  # A defect.
            for one in members:
                self._refuse(one, error)
            return
        answers = self._answers
        written: list[tuple[Caller, str]] = []
        for place, one in enumerate(members):
            if place in failed:
                self._refuse(one, failed[place])
                continue
            if one.began_s:
                answers.end_timing(one.began_s)
            service_id = group[place].command.service_id
            if one.noted:
                subject = parse.claimed(one.body)
                answers.done_with_warnings(
                    one.caller, one.peer, (service_id, index), subject, one.noted
                )
            else:
                written.append((one.caller, service_id))
        answers.done(written, index)

    def _refuse(self, one: _Arrival, error: Exception) -> None:
        if one.began_s:
            self._answers.end_timing(one.began_s)
        subject = parse.claimed(one.body)
        self._answers.refuse(one.caller, one.peer, error, subject, one.noted or ())

    def _parse(self, one: _Arrival) -> RegistrationRequest:
        one.noted, peer = [], remote_of(one.peer) or ""
        terms = registration.Terms(
            self._registrar.settings, self._registrar.separates()
        )
        request = registration.parse(one.body, one.noted.append, peer, terms)
        # The peer of a Unix socket is a path.
        return confined(request, one.origin, is_by_socket=isinstance(one.peer, str))
