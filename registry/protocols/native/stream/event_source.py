"""Renders instances as events, each once for all streams.

Changed instances are rendered in their present state, all at one moment. Whole services
are cached as text until they change, because after a restart of a replica all its
clients need the same ones.
"""

import asyncio
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from registry.catalog.commands import Key
from registry.catalog.views import is_listed
from registry.model import Instance
from registry.protocols.cache import Cache
from registry.protocols.native.stream.event_text import (
    gone_event,
    instance_event,
    joined,
)
from registry.services.discovery import EVERY, Discovery
from registry.services.watch import Change
from registry.services.why import Sees, cause_for, sees_all

MAX_CACHED_BYTES = 64 * 1024 * 1024
# What a cached service costs in addition to its text, about.
ENTRY_BYTES = 500
PIECE_BYTES = 32 * 1024
# Instances that are rendered in one turn of the event loop: some milliseconds.
SLICE = 250

# By service: the index of each instance's last change, and its event.
Events = dict[str, list[tuple[int, bytes]]]


class _Seen(NamedTuple):
    """Instances of a service at one moment."""

    # The index of the last change that they show.
    at: int
    is_panic: bool
    instances: Sequence[tuple[Key, Instance | None]]


class EventSource:
    """Renders events."""

    def __init__(
        self,
        discovery: Discovery,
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
        self._turn = asyncio.Lock()
        self._rendered = 0

    async def changed(self, changes: list[Change]) -> Events:
        """Return one event for each changed instance.

        All show the moment of the call. Later changes have a higher index.
        """
        discovery = self._discovery
        newest: dict[str, dict[Key, int]] = {}
        for index, key in changes:
            newest.setdefault(key[0], {})[key] = index
        seen = {
            name: _Seen(
                at=max(keys.values()),
                is_panic=discovery.is_panic(name),
                instances=[(key, discovery.instance(key)) for key in keys],
            )
            for name, keys in newest.items()
        }
        if len(changes) > SLICE:  # Finding so many has taken milliseconds.
            await asyncio.sleep(0)
        return {
            name: list(zip(keys.values(), await self._render(seen[name]), strict=True))
            for name, keys in newest.items()
        }

    async def whole(self, name: str) -> Sequence[bytes]:
        """Return events for all instances of a service, joined in pieces."""
        async with self._turn:  # others that wait for it find it cached
            index = self._discovery.service_index(name)
            kept = self._kept.get(name)
            if kept is not None and kept[0] == index:
                self._kept.touch(name)
                return kept[1]
            instances = self._discovery.candidates(name, EVERY).instances
            keyed = [(_key_of(instance), instance) for instance in instances]
            is_panic = self._discovery.is_panic(name)
            events = await self._render(_Seen(index, is_panic, keyed))
            pieces = list(_pieces(events))
            if pieces:
                self._kept.put(name, (index, pieces), sum(map(len, pieces)))
            else:  # Clients can invent any number of names.
                self._kept.drop(name)
            return pieces

    async def _render(self, seen: "_Seen") -> list[bytes]:
        """Render instances of one moment; long lists in slices."""
        discovery, index = self._discovery, seen.at
        events: list[bytes] = []
        for key, instance in seen.instances:
            if instance is None:
                cause = cause_for(discovery.departure(key), self._sees)
                events.append(gone_event(key, index=index, cause=cause))
            else:
                event = instance_event(
                    instance,
                    index=index,
                    is_listed=is_listed(instance, is_panic=seen.is_panic),
                    drain=discovery.drain(instance),
                )
                events.append(event)
            self._rendered += 1
            if self._rendered % SLICE == 0:  # Counted for all calls together.
                await asyncio.sleep(0)
        return events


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


def _key_of(instance: Instance) -> Key:
    registration = instance.registration
    return (registration.name, registration.host, registration.port)
