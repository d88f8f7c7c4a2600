"""Builds the bodies of `GET /services/{name}` without blocking the event loop.

A small service is rendered in one step, by its ``ShortList``. A large service is
rendered piece by piece, with pauses. All pieces come from one immutable view of the
service, so the response shows a single moment, however long it takes. (Drains are an
exception: they are looked up as each instance is rendered.)

A large body is cached until the service's index changes, but only for the current
second. There are two reasons for that time limit. First, heartbeats do not change a
service's index, so ``last_heartbeat`` would never advance. Second, the order of
instances rotates every second, because old clients always call the first instance. To
make the next second's body cheap, we cache the JSON of each ``Instance`` object. Every
change replaces that object, so the cached JSON is never outdated.

Only unfiltered lists (HEALTHY and EVERY) are cached here, because clients can invent
any number of filters. The fast path caches filtered lists within its own limit. Large
filtered lists are rendered in a separate lane of the pacer, so that they cannot delay
the unfiltered list that all clients read.
"""

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import dataclass

import orjson

from registry.discovery.reads import EVERY, HEALTHY, InstanceFilter, ServiceAnswer
from registry.http.answers import JOINED_BYTES
from registry.limits.budgets.cache import Cache
from registry.limits.budgets.pacer import Lane
from registry.model import Instance, Status
from registry.protocols.frontend import Context
from registry.protocols.native.messages import render
from registry.protocols.native.messages.short_lists import MAX_INSTANCES, ShortList

MAX_CACHED_BYTES = 128 * 1024 * 1024
# A large body is rendered in pieces, each with this many instances.
PIECE = MAX_INSTANCES
# The approximate memory overhead of an instance's cached JSON.
FRAGMENT_BYTES = 200
# The approximate memory overhead of a cached list. It includes one `Instance` object,
# which the list may keep in memory after the catalog has replaced it.
KEPT_BYTES = 1_000

# Maps the ``id()`` of an instance to the instance and its JSON. Holding the instance
# ensures that no other object can get the same ``id()``.
Fragments = dict[int, tuple[Instance, bytes]]
# A cache key: the service's name, and whether instances of every status are listed.
Key = tuple[str, bool]


@dataclass(frozen=True, slots=True)
class Body:
    """The bytes of one response to `GET /services/{name}`.

    They show the service at the catalog index ``index``. They are valid only during the
    second ``at_s``, because the order of the instances rotates every second.
    """

    index: int
    at_s: int
    pieces: tuple[bytes, ...]
    size: int
    # For a small service: the `ShortList` that made this body. It can also make the
    # bodies for later seconds and indexes.
    short: ShortList | None = None

    def body_at(self, at_s: int) -> bytes | None:
        """Return the bytes if they are one piece and valid at ``at_s``, else None."""
        return self.pieces[0] if at_s == self.at_s and len(self.pieces) == 1 else None


@dataclass(frozen=True, slots=True)
class _LargeList:
    body: Body
    fragments: Fragments


class ServiceBodies:
    """Builds and caches bodies. At most one task builds each large body."""

    def __init__(self, context: Context, max_bytes: int = MAX_CACHED_BYTES) -> None:
        self._discovery = context.discovery
        self._catalog = context.catalog
        self._clock = context.clock
        self._kept: Cache[Key, ShortList | _LargeList] = Cache(
            max_bytes, overhead=KEPT_BYTES
        )
        self._under_way: dict[Key, asyncio.Task[Body]] = {}
        self._lane = context.pacer.lane("lists")
        self._filter_lane = context.pacer.lane("filtered lists")
        # The number of instances rendered so far for large cached bodies.
        self.rendered = 0

    def now_s(self) -> int:
        """Return the current second, which decides how the instances are rotated."""
        return self._clock.wall_ms() // 1000

    def at_once(self, name: str, wanted: InstanceFilter) -> Body | None:
        """Return the response body if it can be had without a pause.

        Return None if building the body would block the event loop for too long. Call
        ``build`` in that case.
        """
        key, is_plain = (name, wanted is EVERY), wanted is HEALTHY or wanted is EVERY
        index, at_s = self._catalog.service_index(name), self.now_s()
        if not self._discovery.is_known(name):
            # Do not cache unknown names: clients can invent any number.
            self._kept.drop(key)
            return _body(index, at_s, (render.service_head(name), render.SERVICE_END))
        kept = self._kept.get(key) if is_plain else None
        if isinstance(kept, _LargeList):
            # Reuse the cached body only if it was built in this very second. If the
            # clock has been set back, the body may be from a later second.
            if (kept.body.index, kept.body.at_s) == (index, at_s):
                return kept.body
            if kept.body.size > JOINED_BYTES:
                return None
        short = self.short_list(name, wanted)
        if short is None or (text := self.text_of(name, wanted, short)) is None:
            return None
        if is_plain and short is not kept:
            self._kept.put(key, short, len(text))
        return Body(index, at_s, (text,), len(text), short)

    def short_list(self, name: str, wanted: InstanceFilter) -> ShortList | None:
        """Return a small service's list, without rendering it."""
        if self._catalog.counts(name)[0] > MAX_INSTANCES:
            return None
        is_plain = wanted is HEALTHY or wanted is EVERY
        kept = self._kept.get((name, wanted is EVERY)) if is_plain else None
        if isinstance(kept, ShortList):
            return kept
        return ShortList(self._catalog, name, wanted, self._fields(wanted))

    def text_of(
        self, name: str, wanted: InstanceFilter, listing: ShortList | Body
    ) -> bytes | None:
        """Return a cached list's current bytes, or None if it is outdated."""
        key, index = (name, wanted is EVERY), self._catalog.service_index(name)
        if isinstance(listing, Body) and listing.index != index:
            return None
        text = listing.body_at(self.now_s())
        if text is not None and self._kept.get(key) is listing:
            self._kept.resize(key, len(text))
        return text

    async def build(self, name: str, wanted: InstanceFilter) -> Body:
        """Return a body that includes every change applied before this call.

        Call this if ``at_once`` returns None.
        """
        at_s = self.now_s()
        if wanted is not HEALTHY and wanted is not EVERY:
            return await self._filtered(name, wanted, at_s)
        key = (name, wanted is EVERY)
        index = self._discovery.service_index(name)
        while (task := self._under_way.get(key)) is not None:
            # A body that is already being built may show a state from before this call.
            # If so, wait for the next body.
            body = await asyncio.shield(task)
            if _serves(body, index, at_s):
                return body
        at_s = self.now_s()
        answer = self._discovery.service(name, wanted)
        task = asyncio.create_task(self._build(key, answer, at_s, self._fields(wanted)))
        self._under_way[key] = task
        return await asyncio.shield(task)

    def _fields(self, wanted: InstanceFilter) -> render.FieldsOf:
        """Choose the function that renders an instance.

        Lists of only healthy instances omit causes and drains.
        """
        if wanted.status is Status.HEALTHY:
            return render.instance_fields
        return self._detailed

    def _detailed(self, instance: Instance) -> dict[str, object]:
        return render.detailed_fields(instance, self._discovery.drain(instance))

    async def _build(
        self, key: Key, answer: ServiceAnswer, at_s: int, fields: render.FieldsOf
    ) -> Body:
        """Build a large body in its own task, because several requests may wait."""
        try:
            kept = self._kept.get(key)
            former: Fragments = kept.fragments if isinstance(kept, _LargeList) else {}
            fragments: Fragments = {}

            def fragment(instance: Instance) -> bytes:
                identity = id(instance)
                entry = former.get(identity)
                if entry is None:
                    entry = (instance, _compact_copy(orjson.dumps(fields(instance))))
                    self.rendered += 1
                fragments[identity] = entry
                return entry[1]

            body = await self._joined(answer, at_s, fragment, self._lane)
            size = 2 * body.size + FRAGMENT_BYTES * len(fragments)
            self._kept.put(key, _LargeList(body, fragments), size)
            return body
        finally:
            del self._under_way[key]

    async def is_empty(self, name: str, wanted: InstanceFilter) -> bool:
        """True if a list would have no instance."""
        candidates = self._discovery.candidates(name, wanted).instances
        async for part in self._filter_lane.slices(candidates):
            if any(map(wanted.matches, part)):
                return False
        return True

    async def _filtered(self, name: str, wanted: InstanceFilter, at_s: int) -> Body:
        answer = self._discovery.candidates(name, wanted)
        matching: list[Instance] = []
        async for part in self._filter_lane.slices(answer.instances):
            matching += filter(wanted.matches, part)
        picked = ServiceAnswer(name, answer.index, tuple(matching))
        fields = self._fields(wanted)
        lane = self._filter_lane
        return await self._joined(picked, at_s, lambda i: orjson.dumps(fields(i)), lane)

    async def _joined(
        self,
        answer: ServiceAnswer,
        at_s: int,
        fragment: Callable[[Instance], bytes],
        lane: Lane,
    ) -> Body:
        pieces = [render.service_head(answer.name)]
        async for part in lane.slices(render.rotate(answer.instances, at_s), PIECE):
            joined = b",".join(map(fragment, part))
            pieces.append(joined if len(pieces) == 1 else b"," + joined)
        pieces.append(render.SERVICE_END)
        return _body(answer.index, at_s, pieces)


def _serves(body: Body, index: int, at_s: int) -> bool:
    return body.index >= index and body.at_s >= at_s


def _compact_copy(text: bytes) -> bytes:
    """Copy orjson's result, which occupies 4 KiB of memory even if it is short."""
    return bytes(memoryview(text))


def _body(index: int, at_s: int, pieces: Sequence[bytes]) -> Body:
    size = sum(map(len, pieces))
    if size <= JOINED_BYTES:
        pieces = [b"".join(pieces)]
    return Body(index, at_s, tuple(pieces), size)
