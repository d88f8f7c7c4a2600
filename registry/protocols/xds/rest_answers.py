"""The responses of REST discovery. Clients with the same ``Question`` share one.

When a service changes, only that service's resources in the response are rebuilt, once
for all waiting requests. If those resources turn out to be the same, no request is
woken.
"""

import asyncio
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass

from registry.http.access.grants import EVERY, Grant, Permission
from registry.limits.budgets.cache import Cache
from registry.protocols.xds.resource_cache import ResourceCache
from registry.protocols.xds.resources import (
    END,
    Client,
    ClientContext,
    Resource,
    ResourceType,
    encoded,
    version_of,
)

# The size limit for cached responses that no request is using, as the total number of
# their resources and names. Beyond it, the least recently used responses are evicted.
MAX_IDLE_RESOURCES = 50_000
# A cached response that has been unused for this long is dropped when the next request
# is handled.
IDLE_S = 60.0
# The approximate memory of one resource or name in a response.
_RESOURCE_BYTES = 1_000
_PIECE_RESOURCES = 50
_JOINED_BYTES = 256 * 1024


@dataclass(frozen=True, slots=True)
class Question:
    """Everything that determines a response."""

    kind: ResourceType
    client: Client
    caller: ClientContext
    names: frozenset[str]
    # For a wildcard: the names and prefixes of the services that the client may see.
    readable: tuple[str, ...] = ()


class RestResponse:
    """A shared response. ``version`` and ``pieces`` are valid after ``refresh``."""

    def __init__(self, question: Question, cache: ResourceCache) -> None:
        self.question = question
        self._cache = cache
        self._grant = Grant("", {Permission.DISCOVER: question.readable})
        self.services = {cache.service_of(question.kind, n) for n in question.names}
        self._names: dict[str, list[str]] = {}
        self._resources: dict[str, Resource] = {}
        # The services that may have changed. None means all.
        self._stale: set[str] | None = None
        self._lock = asyncio.Lock()
        self._follower: asyncio.Task[None] | None = None
        self._is_rendered = False
        self.version = ""
        self.pieces: Sequence[bytes] = ()
        # The waiting requests, each with the version that its client already has. A
        # request is woken when the response's version differs from the client's.
        self.waiting: dict[asyncio.Future[None], str] = {}

    @property
    def size(self) -> int:
        """The number of resources and names in this response, plus one."""
        return 1 + len(self._resources) + len(self.question.names)

    def changed(self, services: set[str] | None) -> None:
        """Mark these services as possibly changed. None means all."""
        if services is None or self._stale is None:
            self._stale = None
        else:
            self._stale |= (
                services if self.question.readable else services & self.services
            )
            if len(self._stale) > self.size:
                self._stale = None
        self.follow()

    def follow(self) -> None:
        """Refresh a stale response in the background, if a request waits for it."""
        if self.waiting and self._stale != set() and self._follower is None:
            self._follower = asyncio.create_task(self._follow())

    async def refresh(self) -> None:
        """Apply all changes up to now."""
        async with self._lock:
            stale, self._stale = self._stale, set()
            if stale is not None and not stale:
                return
            try:
                await self._take_in(stale)
            except BaseException:
                self._stale = None
                raise

    async def _follow(self) -> None:
        try:
            while self.waiting and self._stale != set():
                await self.refresh()
                await asyncio.sleep(0)
        finally:
            self._follower = None

    async def _take_in(self, stale: set[str] | None) -> None:
        question, resources = self.question, self._resources
        if stale is None or (EVERY in stale and question.readable):
            self._names = await self._names_by_service()
            present = {name for names in self._names.values() for name in names}
            for name in resources.keys() - present:
                del resources[name]
                self._is_rendered = False
            wanted = present if stale is None else present - resources.keys()
        else:
            wanted = set()
        wanted.update(*[self._names.get(service, ()) for service in stale or ()])
        for name in wanted:
            found = await self._cache.get(
                question.kind, name, question.client, question.caller
            )
            self._is_rendered &= found == resources.pop(name, None)
            if found is not None:
                resources[name] = found
        if not self._is_rendered:
            await self._render()
            self._is_rendered = True
            paced = self._cache.lane.paced(list(self.waiting.items()))
            async for waiter, known in paced:
                if known != self.version:
                    wake(waiter)

    async def _names_by_service(self) -> dict[str, list[str]]:
        question, cache = self.question, self._cache
        names = list(question.names)
        if question.readable:
            names += await cache.names(question.kind, question.client, question.caller)
            if question.kind is ResourceType.CLUSTER:
                names += await cache.former_clusters(question.client, question.caller)
        found: dict[str, list[str]] = {}
        async for name in cache.lane.paced(names):
            service = cache.service_of(question.kind, name)
            if name in question.names or self._grant.allows(
                Permission.DISCOVER, service
            ):
                found.setdefault(service, []).append(name)
        return found

    async def _render(self) -> None:
        pieces: list[bytes] = []
        versions: list[bytes] = []
        names = sorted(self._resources)
        async for part in self._cache.lane.slices(names, _PIECE_RESOURCES):
            resources = [self._resources[name] for name in part]
            versions.append("".join([each.version for each in resources]).encode())
            some = [piece for each in resources for piece in (b",", *each.pieces)]
            if not pieces:
                del some[0]
            is_small = sum(map(len, some)) <= _JOINED_BYTES
            pieces += [b"".join(some)] if is_small else some
        self.version = version_of(versions)
        head = {
            "version_info": self.version,
            "nonce": self.version,
            "type_url": self.question.kind.value,
            "resources": [],
        }
        self.pieces = [encoded(head).removesuffix(END), *pieces, END]


class Answers:
    """The cache of responses.

    Its size limit applies only to unused responses. The number of responses in use is
    bounded by the number of connections.
    """

    def __init__(self, cache: ResourceCache) -> None:
        self._cache = cache
        # The size limit is for idle responses, so a response in use counts as size 0.
        self._answers = Cache(
            MAX_IDLE_RESOURCES,
            keeps_newest=True,
            on_drop=self._dropped,
            unit_bytes=_RESOURCE_BYTES,
        )
        # The responses that depend on each service. Wildcard responses are under None.
        self._by_service: dict[str | None, set[RestResponse]] = {}
        cache.on_change.append(self._changed)

    def __len__(self) -> int:
        return len(self._answers)

    @contextmanager
    def using(self, question: Question) -> Iterator[RestResponse]:
        """Provide the response to a question, and keep it cached during the block."""
        answers, now_s = self._answers, asyncio.get_running_loop().time
        if (answer := answers.get(question)) is None:
            answer = RestResponse(question, self._cache)
            answers.put(question, answer, 0)
            for service in _followed(answer):
                self._by_service.setdefault(service, set()).add(answer)
        try:
            with answers.using(question, now_s):
                answers.resize(question, 0)
                yield answer
        finally:
            if not answers.is_in_use(question):
                answers.resize(question, answer.size)
            while answers.drop_idle(now_s() - IDLE_S):
                pass

    def wake_all(self) -> None:
        """Wake every request that waits."""
        for answer in self._answers.values():
            for waiter in answer.waiting:
                wake(waiter)

    def _dropped(self, _question: Question, answer: RestResponse) -> None:
        for service in _followed(answer):
            self._by_service[service].discard(answer)
            if not self._by_service[service]:
                del self._by_service[service]

    def _changed(self, services: set[str] | None) -> None:
        followed = self._by_service if services is None else (None, *services)
        for answer in {a for name in followed for a in self._by_service.get(name, ())}:
            answer.changed(services)


def wake(waiter: asyncio.Future[None]) -> None:
    """Wake a waiting request, unless it is awake already."""
    if not waiter.done():
        waiter.set_result(None)


def _followed(answer: RestResponse) -> Sequence[str | None]:
    return (None,) if answer.question.readable else list(answer.services)
