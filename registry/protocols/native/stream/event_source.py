"""Renders instances as events, each once for all streams.

Changed instances are rendered in their present state, all at one moment. Whole services
are cached as text until they change, because after a restart of a replica all its
clients need the same ones.
"""

import asyncio
from collections.abc import Iterator, Sequence

from registry.cache import Cache
from registry.catalog.views import is_listed
from registry.model import Instance
from registry.pacer import Pacer
from registry.protocols.native.stream.event_text import (
    gone_event,
    instance_event,
    joined,
)
from registry.services.discovery import EVERY, Discovery
from registry.services.machines import Sees
from registry.services.watch import Change
from registry.services.why import cause_for, sees_all

MAX_CACHED_BYTES = 64 * 1024 * 1024
# What a cached service costs in addition to its text, about.
ENTRY_BYTES = 500
PIECE_BYTES = 32 * 1024

# By service: the index of each instance's last change, and its event.
Events = dict[str, list[tuple[int, bytes]]]


class EventSource:
    """Renders events."""

    def __init__(
        self,
        discovery: Discovery,
        pacer: Pacer,
        sees: Sees = sees_all,
        max_bytes: int = MAX_CACHED_BYTES,
    ) -> None:
        """``sees`` tells whether every client may know of a service."""
        self._sees = sees
        self._discovery = discovery
        # By service: its index, and its events in pieces.
        self._kept: Cache[str, tuple[int, Sequence[bytes]]] = Cache(
            max_bytes, overhead=ENTRY_BYTES
        )
        self._lane = pacer.lane("events")
        # Streams that wait for this lock often find their service cached.
        self._rendering = asyncio.Lock()

    async def changed(self, changes: list[Change]) -> Events:
        """Return one event for each changed instance.

        ``changes`` has the oldest first. All events show the moment of the call.
        """
        discovery = self._discovery
        newest = {key: index for index, key in changes}
        service_index = {key[0]: index for index, key in changes}
        is_panic = {name: discovery.is_panic(name) for name in service_index}
        instances = [(key, discovery.instance(key)) for key in newest]
        events: Events = {name: [] for name in service_index}
        async for key, instance in self._lane.paced(instances):
            name = key[0]
            if instance is None:
                cause = cause_for(discovery.departure(key), self._sees)
                event = gone_event(key, index=service_index[name], cause=cause)
            else:
                event = self._event(instance, service_index[name], is_panic[name])
            events[name].append((newest[key], event))
        return events

    async def whole(self, name: str) -> Sequence[bytes]:
        """Return events for all instances of a service, joined in pieces."""
        async with self._rendering:
            index = self._discovery.service_index(name)
            kept = self._kept.get(name)
            if kept is not None and kept[0] == index:
                self._kept.touch(name)
                return kept[1]
            instances = self._discovery.candidates(name, EVERY).instances
            is_panic = self._discovery.is_panic(name)
            await self._lane.pause()  # Thousands of streams may need a service each.
            paced = self._lane.paced(instances)
            events = [self._event(each, index, is_panic) async for each in paced]
            pieces = list(_pieces(events))
            if pieces:
                self._kept.put(name, (index, pieces), sum(map(len, pieces)))
            else:  # Clients can invent any number of names.
                self._kept.drop(name)
            return pieces

    def _event(self, instance: Instance, index: int, is_panic: bool) -> bytes:
        return instance_event(
            instance,
            index=index,
            is_listed=is_listed(instance, is_panic=is_panic),
            drain=self._discovery.drain(instance),
        )


def _pieces(events: list[bytes]) -> Iterator[bytes]:
    """Join events to pieces of up to PIECE_BYTES."""
    waiting: list[bytes] = []
    size = 0
    for event in events:
        if waiting and size + len(event) > PIECE_BYTES:
            yield joined(waiting)
            waiting, size = [], 0
        waiting.append(event)
        size += len(event)
    if waiting:
        yield joined(waiting)
