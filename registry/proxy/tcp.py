"""Relays TCP connections. Each listening port leads to one service.

Each connection is one call. Its outcome is reported as soon as the proxy has connected
to an instance. For load balancing, the call counts as in progress until the connection
ends. Unless both sides close the connection cleanly, both get a reset, so that neither
mistakes a broken stream for a complete one.
"""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext, suppress
from functools import cache, partial
from typing import Any, NamedTuple, cast

from registry.client.calling.attempts import Attempts, Options
from registry.client.calling.calls import Call
from registry.client.calling.names import UrlName
from registry.client.errors import NoInstance
from registry.client.instance import Instance
from registry.client.picking.picks import Tags, key_of
from registry.client.watching.view import View
from registry.http.connections.sockets import (
    detect_dead_peers,
    is_broken,
    reset_at_close,
)
from registry.model import Status
from registry.proxy.buffers import BUFFER_BYTES, MAX_READ_BYTES
from registry.proxy.connections import CallerConnections
from registry.proxy.errors import ProxyError
from registry.proxy.pool import connect_error, refuse_own_port
from registry.proxy.records import CallRecord, Recorder
from registry.proxy.relay import CONNECT_S, connected, retry_or_raise
from registry.proxy.services import Services
from registry.selection.routes import ordinary_split
from registry.selection.subsets import has_tags
from registry.state.catalog.policies.policy import DEFAULT
from registry.support.names.leader_tag import LEADER
from registry.support.outbound.resolver import SystemResolver

# How often to poll for an error on a socket that the proxy no longer reads, for example
# after the peer has half-closed it.
LOOK_EVERY_S = 15.0


class _Side(NamedTuple):
    reader: asyncio.StreamReader
    writer: asyncio.StreamWriter


class TcpRelay:
    """Relays the connections of all TCP ports."""

    def __init__(
        self,
        services: Services,
        connections: CallerConnections,
        options: Options,
        recorder: Recorder,
    ) -> None:
        self._recorder = recorder
        self._services = services
        self._connections = connections
        self._counters = connections.counters
        self._options = options
        self._resolver = SystemResolver()
        self._tasks: set[asyncio.Task[None]] = set()
        # For each view: the connections that must be closed if their instance loses a
        # tag. The inner dict maps a connection's task to the connection's instance, and
        # the tags that the instance must keep.
        self._tagged: dict[View, dict[asyncio.Task[Any], tuple[str, Tags]]] = {}

    def accept(
        self, name: UrlName, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        """Begin to relay a caller's connection to a service."""
        task = asyncio.create_task(self._serve(name, _Side(reader, writer)))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def close(self) -> None:
        """Reset the connections that are still open."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    async def _serve(self, name: UrlName, caller: _Side) -> None:
        record = CallRecord(self._recorder, "tcp", name.name)
        with suppress(OSError), record, _owned(caller) as transport:
            try:
                self._connections.admit(transport, lambda: True)
                record.view = view = await self._services.look_up(name)
                async with Attempts(
                    self._services.calls,
                    view,
                    self._options,
                    "CONNECT",
                    {},
                    connect_s=CONNECT_S,
                    answer_s=None,
                    tags=name.tags,
                ) as attempts:
                    while not await self._try(caller, attempts, name.tags, record):
                        self._counters.retries += 1
            except NoInstance as error:
                self._counters.failed(ProxyError("no_instance", error.detail))
                record.error = "no_instance"
            except ProxyError as error:
                record.failed(error)
                self._counters.failed(error)
            finally:
                self._connections.open.pop(transport, None)

    async def _try(
        self, caller: _Side, attempts: Attempts, tags: Tags, record: CallRecord
    ) -> bool:
        """Connect to an instance, and relay until the connection ends.

        Return False if this try has failed and a retry has begun.
        """
        call = attempts.call
        record.tries.append(call)
        tags = _needed_tags(call, tags)
        with self._while_tagged(call, tags) if tags else nullcontext():
            try:
                connecting = _open(
                    self._resolver, call.instance, caller, attempts.connect_s
                )
                callee = await connected(attempts, connecting)
            except ProxyError as error:
                retry_or_raise(attempts, error)
                return False
            attempts.report_now()
            record.responded(0)
            self._counters.tcp_connections += 1
            with _owned(callee) as transport:
                self._connections.reads.limit(transport)
                await _relay(caller, callee)
        return True

    @contextmanager
    def _while_tagged(self, call: Call, tags: Tags) -> Iterator[None]:
        """Inside this context, cancel the task if the instance loses ``tags``."""
        task, view = asyncio.current_task(), call.view
        assert task is not None
        tagged = self._tagged.setdefault(view, {})
        tagged[task] = key_of(call.instance), tags
        view.on_update = partial(self._close_untagged, view)
        try:
            yield
        finally:
            del tagged[task]
            if not tagged:
                del self._tagged[view]

    def _close_untagged(self, view: View) -> None:
        tagged = self._tagged.get(view, {})
        holders = cache(partial(_holders, view))
        for task, (key, tags) in tagged.items():
            if key not in holders(tags) and not task.cancelling():
                task.cancel("tag_lost")
                detail = f"{view.name} at {key} has lost the tag {', '.join(tags)}"
                self._counters.failed(ProxyError("tag_lost", detail))


def _needed_tags(call: Call, asked: Tags) -> Tags:
    """Add the tag ``leader`` if the service's policy sends all calls to the leader."""
    if LEADER in asked or LEADER not in call.instance.tags:
        return asked
    split = ordinary_split((call.view.policy or DEFAULT).routes)
    return (*asked, LEADER) if split.is_for_leader else asked


def _holders(view: View, tags: Tags) -> set[str]:
    """Return the instances that count as having all of ``tags``.

    A connection that needs these tags may stay open while its instance is in the
    result.

    An instance that has stopped responding, such as a database's former primary, cannot
    remove a tag that it has set on itself. So if a healthy instance has the tags, the
    unhealthy instances that also have them are left out.
    """
    entries = () if view.is_closed else view.entries
    every = (one for entry in entries for one in (entry.instance, *entry.others))
    found = [one for one in every if has_tags(one.tags, tags)]
    if any(one.status == Status.HEALTHY for one in found):
        found = [one for one in found if one.status != Status.UNHEALTHY]
    return set(map(key_of, found))


async def _open(
    resolver: SystemResolver, instance: Instance, caller: _Side, limit_s: float | None
) -> _Side:
    address = instance.host, instance.port
    refuse_own_port(instance, caller.writer.get_extra_info("sockname"))
    try:
        async with asyncio.timeout(limit_s):
            return _Side(*await resolver.open_connection(*address, limit=BUFFER_BYTES))
    except (OSError, ValueError) as error:
        raise connect_error(error) from None


@contextmanager
def _owned(side: _Side) -> Iterator[asyncio.Transport]:
    transport = cast(asyncio.Transport, side.writer.transport)
    if transport.is_closing():
        raise ConnectionResetError
    try:
        detect_dead_peers(transport.get_extra_info("socket"))
        reset_at_close(transport)
        yield transport
    finally:
        transport.abort()


async def _relay(*sides: _Side) -> None:
    """Copy bytes in both directions, until both directions end or one breaks."""
    copies = [asyncio.create_task(_copy(*way)) for way in (sides, sides[::-1])]
    both = asyncio.gather(*copies)
    try:
        while not both.done():
            await asyncio.wait([both], timeout=LOOK_EVERY_S)
            if not both.done() and any(is_broken(s.writer.transport) for s in sides):
                return
        both.result()
        for side in sides:
            reset_at_close(side.writer.transport, resets=False)
    finally:
        for copy in copies:
            copy.cancel()
        await asyncio.gather(both, *copies, return_exceptions=True)


async def _copy(source: _Side, sink: _Side) -> None:
    while piece := await source.reader.read(MAX_READ_BYTES):
        if sink.writer.is_closing():
            break
        sink.writer.write(piece)
        await sink.writer.drain()
    if source.writer.is_closing() or sink.writer.is_closing():
        raise ConnectionAbortedError
    sink.writer.write_eof()
