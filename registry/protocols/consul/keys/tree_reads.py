"""``GET /v1/kv/PREFIX`` with ``recurse`` or ``keys``.

Clients with the same prefix, format and permissions share one serialized response,
called a rendering. A long response is streamed, and only its beginning is shared. The
rest is serialized separately for each client, as fast as that client reads it.
"""

from collections.abc import AsyncGenerator, Callable, Hashable, Iterator
from functools import partial

from registry.coordination.keys.trees import Tree, Trees
from registry.coordination.keys.watches import Kind
from registry.http.access.grants import Permission
from registry.http.answers import JOINED_BYTES, JSON_TYPE, Answer, Reply, Stream
from registry.http.request import Request
from registry.protocols.consul.keys import permissions
from registry.protocols.consul.keys.long_lists import Form, pieces_of_tree
from registry.protocols.consul.keys.queries import Queries
from registry.protocols.frontend import Context
from registry.state.keys.limits import KIB, MIB

MAX_SHARED_BYTES = 4 * MIB
# Roughly the memory that a rendering needs in addition to its text.
RENDERING_BYTES = 2 * KIB

# Like ``pieces_of_tree``, but its only argument is the offset at which to begin.
Pieces = Callable[[int], Iterator[tuple[bytes, int]]]


class _Rendering:
    """The serialized list of the keys under a prefix, shared by several clients.

    A short response is held completely, in ``body``. A longer one is held in
    ``pieces``, which stop after about MAX_SHARED_BYTES. If there are no keys to list,
    both fields stay empty.
    """

    def __init__(self, pieces_from: Pieces, count: int, ending: bytes) -> None:
        self.pieces_from = pieces_from
        self.ending = ending
        self.pieces: list[bytes] = []
        # The whole response, if it is short and not empty.
        self.body = b""
        # The offset of the first key-value pair that has not been serialized yet.
        self.rest_at = 0
        self._count = count
        self._size_bytes = 0

    @property
    def is_done(self) -> bool:
        return self.rest_at == self._count or self._size_bytes >= MAX_SHARED_BYTES

    def steps(self) -> Iterator[int]:
        """Serialize one piece per step, and yield its size in bytes.

        Several tasks may iterate at the same time: each step adds the next piece.
        """
        while not self.is_done:
            piece, self.rest_at = next(self.pieces_from(self.rest_at))
            if piece:
                self.pieces.append(piece if self.pieces else b"[" + piece[1:])
                self._size_bytes += len(piece)
            if self.rest_at == self._count and 0 < self._size_bytes <= JOINED_BYTES:
                self.body, self.pieces = b"".join((*self.pieces, self.ending)), []
            yield len(piece)


class TreeReads:
    def __init__(self, context: Context, queries: Queries) -> None:
        self._keys = context.keys
        self._old_values = context.old_values
        self._queries = queries
        self._lane = context.pacer.lane("lists of keys")
        self._trees = Trees(context.keys, self._lane)

    async def get(self, request: Request, prefix: str) -> Answer:
        """Return the keys under a prefix, with their values or as names only."""
        queries = self._queries
        await queries.reach(request)
        tree, position = await self._trees.read(prefix)
        # If the tree changed while it was being read, respond now instead of blocking
        # until the next change.
        is_current = tree is None or not tree.change.done()
        if is_current and (
            held := queries.held(request, (Kind.TREE, prefix), position)
        ):
            return held
        form = _form_of(request)
        if tree is not None:
            key, rendering = await self._rendered(request, tree, form)
            if rendering.pieces:
                headers = (*queries.headers(position), JSON_TYPE)
                holding = partial(self._old_values.holding, prefix)
                return Stream(headers, self._streamed(tree, rendering), holding)
            if rendering.body:
                reply = self._reply(rendering, position)
                again = partial(self._cached_reply, prefix, key)
                return queries.repeatable(
                    request, reply, (Kind.TREE, prefix, key), self._version, again
                )
        if prefix or form.separator is None:
            return Reply(404, queries.headers(position))
        return Reply(200, (*queries.headers(position), JSON_TYPE), b"[]")

    async def _rendered(
        self, request: Request, tree: Tree, form: Form
    ) -> tuple[Hashable, _Rendering]:
        """Return a cache key, and the shared rendering for this client's request."""
        is_readable = permissions.readable_in(request, tree.prefix)
        key = (
            form,
            is_readable and permissions.patterns(request, Permission.READ_KEYS),
        )
        rendering: _Rendering | None = tree.renderings.get(key)
        if rendering is not None and rendering.is_done:
            return key, rendering
        with self._trees.using(tree):
            if rendering is None:
                self._trees.grow(tree, RENDERING_BYTES + len(form.separator or ""))
                pieces = partial(
                    pieces_of_tree, tree.pairs, tree.prefix, form, is_readable
                )
                rendering = _Rendering(pieces, len(tree.pairs), form.ending)
                tree.renderings[key] = rendering
            # Add each piece's size to the cache's total immediately, because the task
            # may be cancelled whenever it pauses between two pieces.
            grow = partial(self._trees.grow, tree)
            async for _ in self._lane.paced(map(grow, rendering.steps())):
                pass
        return key, rendering

    async def _streamed(
        self, tree: Tree, rendering: _Rendering
    ) -> AsyncGenerator[bytes]:
        with self._trees.using(tree):
            async for piece in self._lane.paced(rendering.pieces):
                yield piece
            rest = rendering.pieces_from(rendering.rest_at)
            async for piece, _ in self._lane.paced(rest):
                yield piece
        yield rendering.ending

    def _reply(self, rendering: _Rendering, position: int) -> Reply:
        return Reply(200, (*self._queries.headers(position), JSON_TYPE), rendering.body)

    def _version(self) -> int:
        return self._keys.store.keys_changed_at

    def _cached_reply(self, prefix: str, key: Hashable) -> Reply | None:
        """Return the cached short response, unless its tree has changed."""
        if (tree := self._trees.current(prefix)) is None:
            return None
        if (rendering := tree.renderings.get(key)) is None or not rendering.body:
            return None
        return self._reply(rendering, self._trees.position(tree))


def _form_of(request: Request) -> Form:
    query = request.query
    # Consul also accepts its original, misspelled name of the option.
    separator = query.get("separator", query.get("seperator", ""))
    return Form(separator if "keys" in query else None, "pretty" in query)
