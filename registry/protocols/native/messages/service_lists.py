"""Builds the bodies of `GET /services/{name}` without blocking the event loop.

A small service is rendered at once. A large one is rendered piece by piece, with
pauses, from one view. So the answer shows one moment, however long it takes.
(Drains are an exception: they are looked up as each instance is rendered.)

Bodies without a filter (HEALTHY and EVERY) are cached for one second and one index. The
second matters for two reasons. Renewals do not change a service's index, so
``last_heartbeat`` would stand still. And the order of instances rotates every second,
because old clients always take the first one.

To make the next second's body cheap, the JSON of each instance is reused until the
instance is replaced, which every change does:

- of large services it is kept in addition to the body,
- of small ones it is cut out of the former body (`JoinedTexts`). Only HEALTHY does so,
  since the instances in EVERY also show their drains.

Clients can invent any number of other filters, so these bodies are not cached. They
have a lane of their own, and cannot hold up the list that all clients read.
"""

import asyncio
from array import array
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from itertools import accumulate

import orjson

from registry.cache import Cache
from registry.http.answers import JOINED_BYTES
from registry.model import Instance, Status
from registry.pacer import Lane
from registry.protocols.frontend import Context
from registry.protocols.native.messages import render
from registry.services.discovery import (
    EVERY,
    HEALTHY,
    InstanceFilter,
    ServiceAnswer,
)

MAX_CACHED_BYTES = 128 * 1024 * 1024
# The instances in one piece of a body: about a millisecond. A service with no more is
# rendered at once.
PIECE = 250
# What the JSON of an instance costs in addition to its text, about.
FRAGMENT_BYTES = 200
# What a body costs in addition to its bytes, about, with an instance that it keeps
# alive.
KEPT_BYTES = 1_000
# What it costs to know the place of an instance's text, about.
PLACE_BYTES = 16

_END = b"]}"

# JSON by the identity of its instance. The instance is kept with it: while it lives, no
# other object can have the same identity.
Fragments = dict[int, tuple[Instance, bytes]]
# A service's name, and whether every status is listed.
Key = tuple[str, bool]


@dataclass(frozen=True, slots=True)
class JoinedTexts:
    """The JSON of a short list's instances, joined to ``text[start:end]``.

        a ring   text 0 , text 1 ,       text 2 ,           (text 0 again)
        places   0        9              20                 31
        kept     text 1 , text 2 , text 0        if it begins with 1

    Whichever text comes first, the others follow in the same order. So the list of the
    next second is made of two slices of this one.

    Invariant: it begins with the text of ``instances[first]``. ``places`` are the
    starts of all texts in the ring, and the ring's length.
    """

    instances: tuple[Instance, ...]
    places: Sequence[int]
    first: int
    text: bytes
    start: int
    end: int

    def begun_with(self, first: int) -> bytes:
        """Return the same texts in the same order, from another one on."""
        place = self.start + self._place(first)
        if place == self.start:
            return self.text[self.start : self.end]
        return b",".join(
            (self.text[place : self.end], self.text[self.start : place - 1])
        )

    def by_identity(self) -> dict[int, bytes]:
        """Return the texts by the identity of their instances."""
        found: dict[int, bytes] = {}
        for number, instance in enumerate(self.instances):
            place = self.start + self._place(number)
            length = self.places[number + 1] - self.places[number] - 1
            found[id(instance)] = self.text[place : place + length]
        return found

    def _place(self, number: int) -> int:
        return (self.places[number] - self.places[self.first]) % self.places[-1]


def places_of(texts: Sequence[bytes]) -> Sequence[int]:
    """Return the start of each text in a ring, and the ring's length."""
    return array("I", accumulate((len(text) + 1 for text in texts), initial=0))


@dataclass(frozen=True, slots=True)
class Body:
    """The bytes of one answer, in pieces, with its index and second."""

    index: int
    at_s: int
    pieces: tuple[bytes, ...]
    size: int


@dataclass(frozen=True, slots=True)
class _CachedBody:
    """A cached body, with the JSON of its instances.

    A large body has that JSON in ``fragments``. In a small body, ``joined`` finds it.
    """

    body: Body
    fragments: Fragments = field(default_factory=dict)
    joined: JoinedTexts | None = None


class ServiceBodies:
    """Builds and caches bodies. At most one task builds each large body."""

    def __init__(self, context: Context, max_bytes: int = MAX_CACHED_BYTES) -> None:
        self._discovery = context.discovery
        self._clock = context.clock
        self._kept: Cache[Key, _CachedBody] = Cache(max_bytes, overhead=KEPT_BYTES)
        self._under_way: dict[Key, asyncio.Task[Body]] = {}
        self._lane = context.pacer.lane("lists")
        self._filter_lane = context.pacer.lane("filtered lists")
        # Instances that were rendered for large cached bodies.
        self.rendered = 0

    def kept(self, name: str, wanted: InstanceFilter) -> Body | None:
        """Return the cached body if it is valid now."""
        kept = self._kept.get((name, wanted is EVERY))
        if kept is None or (wanted is not HEALTHY and wanted is not EVERY):
            return None
        # The same second, not a later one: the clock may have been set back.
        now = (self._discovery.service_index(name), self._now_s())
        return kept.body if (kept.body.index, kept.body.at_s) == now else None

    def at_once(self, name: str, wanted: InstanceFilter) -> Body | None:
        """Return a body of one piece, or None if it would take more than one turn.

        Also None for a name without instances.
        """
        kept = self.kept(name, wanted)
        if kept is not None:
            return kept if len(kept.pieces) == 1 else None
        if not 0 < len(self._discovery.candidates(name, EVERY).instances) <= PIECE:
            return None
        body = self._small(self._discovery.service(name, wanted), wanted)
        return body if len(body.pieces) == 1 else None

    async def build(self, name: str, wanted: InstanceFilter) -> Body:
        """Return a body that shows at least everything applied before this call."""
        at_s = self._now_s()
        if wanted is not HEALTHY and wanted is not EVERY:
            return await self._filtered(name, wanted, at_s)
        key = (name, wanted is EVERY)
        index = self._discovery.service_index(name)
        while (task := self._under_way.get(key)) is not None:
            # This body may be older than the call. The next body cannot be.
            body = await asyncio.shield(task)
            if _serves(body, index, at_s):
                return body
        at_s = self._now_s()
        answer = self._discovery.service(name, wanted)
        if len(answer.instances) <= PIECE:
            return self._small(answer, wanted)
        task = asyncio.create_task(self._build(key, answer, at_s, self._fields(wanted)))
        self._under_way[key] = task
        return await asyncio.shield(task)

    def _small(self, answer: ServiceAnswer, wanted: InstanceFilter) -> Body:
        """Render a few instances, and cache the body if it has no filter."""
        at_s, key = self._now_s(), (answer.name, wanted is EVERY)
        if wanted is not HEALTHY or not answer.instances:
            rendered = render.service_body(answer, at_s, self._fields(wanted))
            body = _body(answer.index, at_s, [_exact(rendered)])
            if wanted is EVERY and answer.instances:
                self._kept.put(key, _CachedBody(body), body.size)
            elif wanted is EVERY or wanted is HEALTHY:
                # Empty lists are not cached: clients can invent any number of names.
                self._kept.drop(key)
            return body
        kept, instances = self._kept.get(key), answer.instances
        former = None if kept is None else kept.joined
        first = render.first_listed(instances, at_s)
        if former is not None and former.instances is instances:
            places, listed = former.places, former.begun_with(first)
        else:
            known = {} if former is None else former.by_identity()
            texts = [
                known.get(id(i)) or orjson.dumps(render.instance_fields(i))
                for i in instances
            ]
            places, listed = places_of(texts), b",".join(texts[first:] + texts[:first])
        head = render.service_head(answer.name)
        body = _body(answer.index, at_s, [head, listed, _END])
        text, start = (body.pieces[0], len(head))
        if len(body.pieces) > 1:  # few instances, but long ones
            text, start = listed, 0
        joined = JoinedTexts(instances, places, first, text, start, start + len(listed))
        size = body.size + PLACE_BYTES * len(instances)
        self._kept.put(key, _CachedBody(body, joined=joined), size)
        return body

    def _now_s(self) -> int:
        return self._clock.wall_ms() // 1000

    def _fields(self, wanted: InstanceFilter) -> render.FieldsOf:
        """Only lists with other instances than healthy ones show causes and drains."""
        if wanted.status is Status.HEALTHY:
            return render.instance_fields
        return lambda i: render.detailed_fields(i, self._discovery.drain(i))

    async def _build(
        self, key: Key, answer: ServiceAnswer, at_s: int, fields: render.FieldsOf
    ) -> Body:
        """Build a large body, in a task of its own because several callers may wait."""
        try:
            kept = self._kept.get(key)
            former: Fragments = {} if kept is None else kept.fragments
            fragments: Fragments = {}

            def fragment(instance: Instance) -> bytes:
                identity = id(instance)
                entry = former.get(identity)
                if entry is None:
                    entry = (instance, _exact(orjson.dumps(fields(instance))))
                    self.rendered += 1
                fragments[identity] = entry
                return entry[1]

            body = await self._joined(answer, at_s, fragment, self._lane)
            size = 2 * body.size + FRAGMENT_BYTES * len(fragments)
            self._kept.put(key, _CachedBody(body, fragments), size)
            return body
        finally:
            del self._under_way[key]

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
        pieces.append(_END)
        return _body(answer.index, at_s, pieces)


def _serves(body: Body, index: int, at_s: int) -> bool:
    return body.index >= index and body.at_s >= at_s


def _exact(text: bytes) -> bytes:
    """Return a copy for the cache: orjson's own result occupies 4 KiB (measured)."""
    return bytes(memoryview(text))


def _body(index: int, at_s: int, pieces: Sequence[bytes]) -> Body:
    size = sum(map(len, pieces))
    if size <= JOINED_BYTES:
        pieces = [b"".join(pieces)]
    return Body(index, at_s, tuple(pieces), size)
