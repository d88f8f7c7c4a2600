"""The response to a successful transaction. A long response is streamed."""

from collections.abc import AsyncGenerator, Callable, Iterator
from functools import partial

from registry.http.answers import JSON_TYPE, Answer, Headers, Stream
from registry.http.request import Request
from registry.limits.budgets.pacer import Lane
from registry.protocols.consul.keys import permissions
from registry.protocols.consul.keys.documents import json_reply, pair_document
from registry.protocols.consul.keys.long_lists import PIECE_BYTES, PIECE_PAIRS, piece_of
from registry.protocols.frontend import Context
from registry.state.keys.commands import Verb
from registry.state.keys.records import Pair
from registry.state.keys.store import common_prefix

_WITH_VALUES = (Verb.GET, Verb.GET_OR_EMPTY, Verb.GET_TREE)

Results = list[tuple[Verb, Pair]]


def results_answer(
    request: Request, results: Results, headers: Headers, context: Context
) -> Answer:
    """Return the response with the results that the client may read.

    A long response is streamed, and is then not indented even with ``pretty``.
    """
    is_readable = permissions.readable_in(request, "")
    if len(results) <= PIECE_PAIRS and sum(map(_shown_bytes, results)) <= PIECE_BYTES:
        shown = list(_documents(results, is_readable))
        return json_reply(request, {"Results": shown, "Errors": None}, headers)
    keys = [pair.key for _, pair in results]
    holding = partial(context.old_values.holding, common_prefix(min(keys), max(keys)))
    lane = context.pacer.lane("results of transactions")
    return Stream((*headers, JSON_TYPE), _streamed(results, is_readable, lane), holding)


def _shown_bytes(result: tuple[Verb, Pair]) -> int:
    verb, pair = result
    return len(pair.key) + (len(pair.value) if verb in _WITH_VALUES else 0)


def _documents(
    results: Results, is_readable: Callable[[str], bool] | None
) -> Iterator[object]:
    for verb, pair in results:
        if is_readable is None or is_readable(pair.key):
            yield {"KV": pair_document(pair, with_value=verb in _WITH_VALUES)}


def _slices(results: Results) -> Iterator[Results]:
    start = size_bytes = 0
    for end, result in enumerate(results, 1):
        size_bytes += _shown_bytes(result)
        if size_bytes >= PIECE_BYTES or end in (start + PIECE_PAIRS, len(results)):
            yield results[start:end]
            start, size_bytes = end, 0


async def _streamed(
    results: Results, is_readable: Callable[[str], bool] | None, lane: Lane
) -> AsyncGenerator[bytes]:
    yield b'{"Results":['
    is_first = True
    async for some in lane.paced(_slices(results)):
        if piece := piece_of(_documents(some, is_readable)):
            yield piece[1:] if is_first else piece
            is_first = False
    yield b'],"Errors":null}'
