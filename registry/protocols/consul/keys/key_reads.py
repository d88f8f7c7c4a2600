"""``GET /v1/kv/KEY``: reads one key, and delegates prefix reads to ``tree_reads``."""

from functools import partial

import orjson

from registry.coordination.keys.watches import Kind
from registry.http.access.grants import Permission
from registry.http.answers import JSON_TYPE, Answer, Reply
from registry.http.guard import permit
from registry.http.request import Request
from registry.http.warnings import HEADER
from registry.limits.budgets.cache import Cache
from registry.protocols.consul.keys import options, permissions
from registry.protocols.consul.keys.documents import pair_document
from registry.protocols.consul.keys.queries import Queries
from registry.protocols.consul.keys.tree_reads import TreeReads
from registry.protocols.frontend import Context
from registry.state.keys.limits import KIB, MIB
from registry.state.keys.records import Pair
from registry.state.keys.store import NEVER_CHANGED

# The JSON of a value larger than SHARED_FROM_BYTES is cached, because one change may
# wake thousands of readers. The cache holds at most MAX_SHARED_BYTES.
SHARED_FROM_BYTES, MAX_SHARED_BYTES = 8 * KIB, 16 * MIB
# A raw value is served from the same origin as the web console, so browsers must not
# render the value as HTML.
_RAW = (
    ("Content-Type", "text/plain"),
    ("X-Content-Type-Options", "nosniff"),
    ("Content-Security-Policy", "sandbox"),
)
# This warning is only sent as a header and is not logged, because Spring constantly
# reads folders for which it has no permission.
_HIDDEN = (HEADER, "The token may read no key with this prefix: see its read_keys.")


class KeyReads:
    def __init__(self, context: Context, queries: Queries) -> None:
        self._keys = context.keys
        self._queries = queries
        self._trees = TreeReads(context, queries)
        self._shared: Cache[tuple[str, bool], tuple[Pair, bytes]] = Cache(
            MAX_SHARED_BYTES
        )

    async def get(self, request: Request) -> Answer:
        """Return one key, or the keys under a prefix.

        The options ``keys``, ``recurse``, ``raw`` and ``pretty`` are on whenever they
        are present. Their values are ignored, so even ``raw=false`` means raw.
        """
        query = request.query
        if "keys" in query or "recurse" in query:
            if permissions.is_hidden(request, prefix := options.key_of(request)):
                return await self._hidden_tree(request, prefix)
            return await self._trees.get(request, prefix)
        key, queries = options.named_key(request), self._queries
        permit(request, Permission.READ_KEYS, key)
        await queries.reach(request)
        store = self._keys.store
        pair = store.pairs.get(key)
        position = store.position_of_absent(key) if pair is None else pair.modified_at
        if held := queries.held(request, (Kind.KEY, key), position):
            return held
        render = partial(self._render, key, "raw" in query, "pretty" in query)
        if (reply := render()) is None:
            return Reply(404, queries.headers(position))
        version = partial(self._version, key)
        return queries.repeatable(
            request, reply, (Kind.KEY, *render.args), version, render
        )

    async def _hidden_tree(self, request: Request, prefix: str) -> Answer:
        queries = self._queries
        await queries.reach(request)
        held = queries.held(request, (Kind.TREE, prefix), NEVER_CHANGED)
        return held or Reply(404, (*queries.headers(NEVER_CHANGED), _HIDDEN))

    def _version(self, key: str) -> int:
        pair = self._keys.store.pairs.get(key)
        return 0 if pair is None else pair.modified_at

    def _render(self, key: str, is_raw: bool, is_pretty: bool) -> Reply | None:
        if (pair := self._keys.store.pairs.get(key)) is None:
            return None
        headers = self._queries.headers(pair.modified_at)
        if is_raw:
            return Reply(200, headers + _RAW, pair.value)
        return Reply(200, (*headers, JSON_TYPE), self._json(pair, is_pretty))

    def _json(self, pair: Pair, is_pretty: bool) -> bytes:
        is_large = len(pair.value) > SHARED_FROM_BYTES
        known = self._shared.get((pair.key, is_pretty)) if is_large else None
        if known is not None and known[0] is pair:
            return known[1]
        option = orjson.OPT_INDENT_2 if is_pretty else 0
        body = orjson.dumps([pair_document(pair)], option=option)
        if is_large:
            size_bytes = pair.size_bytes + len(body)
            self._shared.put((pair.key, is_pretty), (pair, body), size_bytes)
        return body
