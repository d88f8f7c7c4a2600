"""Renders Eureka's lists of instances, and caches the response bodies.

Clients that ask for the same list share one rendering. A rendering runs in small steps,
with pauses in which other tasks can run.
"""

import asyncio
from collections.abc import Callable, Hashable, Iterator
from dataclasses import dataclass
from functools import cache

from registry.errors import Overloaded
from registry.http.access.grants import Grant, Permission
from registry.http.compression import gzip
from registry.limits.budgets.cache import Cache
from registry.limits.budgets.pacer import Pacer
from registry.ports import Clock
from registry.protocols.eureka.reading import documents
from registry.protocols.eureka.reading.documents import Format
from registry.protocols.eureka.reading.lists import (
    ApplicationList,
    MayRead,
    Steps,
    with_regions,
)
from registry.protocols.eureka.reading.mirror import By, Mirror, State, Term

MAX_KEPT_BYTES = 256 * 1024**2
# The memory of a cached response besides its body, assuming a long name in its query.
ENTRY_BYTES = 1_024
# The most distinct responses that may be rendering or waiting to be rendered.
MAX_RENDERINGS = 1_000
# A response with more than ``LARGE`` instances counts as large. A large response is
# reused for ``REUSE_S`` even after a change, and only ``MAX_LARGE`` of them are
# rendered at once.
LARGE = 2_000
REUSE_S = 0.5
MAX_LARGE = 2
# A cached delta (list of recent changes) is rebuilt at this interval, so that it stops
# showing old changes.
DELTA_STEP_S = 10.0
PIECE_BYTES = 256 * 1024
# Eureka's lists have a version number. A list that was looked up by VIP address
# (Eureka's virtual host name) gets this value instead of a real version. Netflix's
# server also sends -1 in such lists.
NO_VERSION = -1


@dataclass(frozen=True, slots=True)
class Query:
    """Everything that a response depends on, besides the catalog."""

    select: Callable[[State, MayRead], Steps[ApplicationList]]
    is_delta: bool
    # What to look up, or None for all instances.
    term: Term | None
    # The names and prefixes that the client may discover, or None for all.
    readable: tuple[str, ...] | None
    form: Format
    is_gzip: bool
    # The linked datacenters whose services are listed in addition to ours.
    regions: frozenset[str] = frozenset()


@dataclass(frozen=True, slots=True)
class RenderedList:
    """A rendered response body, and which version of the data it shows."""

    # None if there is no such application.
    pieces: list[bytes] | None
    stamp: Hashable
    # The time at which the data was read for this body.
    taken_s: float
    is_large: bool


class Answers:
    """Renders each list in its own task, which all requests for the list share."""

    def __init__(
        self, mirror: Mirror, remote: Mirror, clock: Clock, pacer: Pacer
    ) -> None:
        self._mirror = mirror
        self._remote = remote
        self._clock = clock
        self._kept: Cache[Query, RenderedList] = Cache(
            MAX_KEPT_BYTES, overhead=ENTRY_BYTES
        )
        self._renderings: dict[Query, asyncio.Task[RenderedList]] = {}
        self._lane = pacer.lane("Eureka lists")
        self._large = asyncio.Semaphore(MAX_LARGE)

    async def get(self, query: Query) -> RenderedList:
        """Return an up-to-date list. The calling code sets a deadline.

        Raises Overloaded.
        """
        await self._settle(query)
        stamp, asked_s = self._stamp(query), self._clock.now_s()

        def serves(answer: RenderedList) -> bool:
            is_recent = answer.is_large and answer.taken_s > asked_s - REUSE_S
            return is_recent or answer.stamp == stamp

        answer = self._kept.get(query)
        if answer is not None and serves(answer):
            return answer
        if query in self._renderings:
            answer = await asyncio.shield(self._renderings[query])
            if serves(answer):
                return answer
        # Any rendering that is running now started after this request arrived, so its
        # result is recent enough.
        return await asyncio.shield(self._renderings.get(query) or self._begin(query))

    def version(self, query: Query) -> Hashable:
        """Return a value that changes whenever the list changes.

        Return None if the mirror has not yet applied all changes of the catalog.
        """
        return self._stamp(query) if self._is_settled(query) else None

    def current(self, query: Query) -> RenderedList | None:
        """Return the up-to-date list, if it is already rendered."""
        answer = self._kept.get(query)
        return answer if answer and answer.stamp == self.version(query) else None

    def close(self) -> None:
        """Cancel the renderings when this replica stops."""
        for task in self._renderings.values():
            task.cancel()

    def _is_settled(self, query: Query) -> bool:
        if query.regions and not self._remote.is_settled():
            return False
        return self._mirror.is_settled()

    async def _settle(self, query: Query) -> None:
        while not self._is_settled(query):
            await self._mirror.settle()
            if query.regions:
                await self._remote.settle()

    def _stamp(self, query: Query) -> Hashable:
        stamp = self._mirror.stamp(query.term)
        if query.regions:
            stamp = stamp, self._remote.stamp(None), self._remote.is_complete
        if not query.is_delta:
            return stamp
        return stamp, self._mirror.is_complete, self._clock.now_s() // DELTA_STEP_S

    def _begin(self, query: Query) -> asyncio.Task[RenderedList]:
        if len(self._renderings) >= MAX_RENDERINGS:
            raise Overloaded(
                f"this replica is rendering {MAX_RENDERINGS} different lists; ask"
                " another replica"
            )
        task = self._renderings[query] = asyncio.create_task(self._make(query))
        return task

    async def _make(self, query: Query) -> RenderedList:
        try:
            if self._size(query) > LARGE:
                async with self._large:
                    answer = await self._render(query)
            else:
                answer = await self._render(query)
        finally:
            del self._renderings[query]
        self._kept.put(query, answer, sum(map(len, answer.pieces or ())))
        return answer

    def _size(self, query: Query) -> int:
        copies = self._remote.size(None) if query.regions else 0
        return self._mirror.size(query.term) + copies

    async def _render(self, query: Query) -> RenderedList:
        mirror = self._mirror
        await self._settle(query)
        stamp, taken_s = self._stamp(query), self._clock.now_s()
        is_large = self._size(query) > LARGE
        remote = self._remote.state() if query.regions else None
        if query.term is None:
            state = mirror.state()
        else:
            state = State(mirror.find(query.term), NO_VERSION)
        pieces: list[bytes] = []
        # Pause first, because many renderings may have just woken up together.
        await self._lane.pause()
        async for _ in self._lane.paced(_steps(query, state, remote, pieces)):
            pass
        if pieces and query.is_gzip:
            # Cache only the compressed list, because the uncompressed list may be too
            # large.
            pieces = await gzip(pieces)
        return RenderedList(pieces or None, stamp, taken_s, is_large)


def _steps(
    query: Query, state: State, remote: State | None, pieces: list[bytes]
) -> Iterator[None]:
    if remote is not None:
        state = yield from with_regions(state, remote, query.regions)
    listing = yield from query.select(state, _may_read(query.readable))
    if query.term is None or not query.term.startswith(By.APP):
        texts = documents.applications_document(query.form, listing)
    elif application := next(listing.applications, None):
        texts = documents.application_document(query.form, application)
    else:
        return
    piece = bytearray()
    for text in texts:
        if len(piece) >= PIECE_BYTES:
            pieces.append(bytes(piece))
            piece.clear()
        piece += text
        yield
    pieces.append(bytes(piece))


def _may_read(readable: tuple[str, ...] | None) -> MayRead:
    if readable is None:
        return bool  # True for every name, since names are never empty.
    grant = Grant("", {Permission.DISCOVER: readable})
    return cache(lambda service: grant.allows(Permission.DISCOVER, service))
