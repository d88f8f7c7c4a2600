"""Writes and reads the catalog's snapshot.

    chunk 1   the header: format and schema, the indices, how many items follow
    then      the sections that have items, each in as many chunks as needed

Each chunk is one msgpack array that begins with its tag. A snapshot holds only the
primary state. Derived state, such as the readers' views, the list of names and the
counters, is rebuilt on restore. Equal states give equal bytes.

During an upgrade, a member that runs the old version must be able to install a snapshot
from a member that runs the new version. Since schema 12, a snapshot is therefore marked
with the cluster's agreed schema. Before schema 12, it is marked with the lowest schema
that can hold its content.
"""

from collections import Counter
from collections.abc import ItemsView, Iterable, Iterator
from functools import reduce
from itertools import chain, islice
from operator import or_
from types import GenericAlias
from typing import Any

import msgspec
from msgspec.structs import asdict, replace

from registry.state.catalog.commands import SCHEMA
from registry.state.catalog.event_log import NEVER_SHIPPED
from registry.state.catalog.limits import LIMITS, Limits
from registry.state.catalog.rules import SchemaOf, rules_of
from registry.state.catalog.snapshots.sections import connect_sections, sections_of
from registry.state.catalog.state import State
from registry.state.catalog.store import Section
from registry.state.catalog.tokens.store import (
    HOLDERS_TAG,
    LEFT_OUT,
    MARKS_TAG,
    StoredTokens,
)

FORMAT = "registry-catalog"

MAX_CHUNK_BYTES = 1 << 20
# ``restore`` yields after each chunk. Loading this many items takes about 1 ms.
ITEMS_PER_CHUNK = 250


class Header(msgspec.Struct, frozen=True, array_like=True, tag="header"):
    """The first chunk. Later schemas may append fields."""

    format: str
    schema: int
    index: int
    removal_index: int
    services: int
    registrations: int
    instances: int
    gone: int
    ended: int = 0
    drains: int = 0
    history: int = 0
    # The number of circuit breakers (since schema 3).
    breakers: int = 0
    # The number of policies (since schema 3).
    policies: int = 0
    # The number of events that still wait to be shipped to a durable log (since schema
    # 4).
    events: int = 0
    # How many events were dropped because too many were waiting (since schema 4).
    events_lost: int = 0
    # The log position up to which a leader has shipped all events (since schema 4).
    shipped: int = NEVER_SHIPPED


class CountingHeader(Header, frozen=True):
    """The header since schema 12, which counts the items of every section."""

    # Maps the tag of each non-empty section to its number of items.
    counts: dict[str, int] | None = None


# The sections for which every kind of header has an item count. Maps each section's tag
# to the header field that holds the count.
_ALWAYS_COUNTED = {
    "services": "services",
    "leases": "registrations",
    "slots": "instances",
    "gone": "gone",
    "ended": "ended",
    "drains": "drains",
    "history": "history",
    "breakers": "breakers",
    "policies": "policies",
    "notices": "events",
}


class _Pairs:
    """A clone of a map's items, in one flat list.

    A list of tuples would take four times the memory.
    """

    def __init__(self, items: ItemsView[Any, Any]) -> None:
        self._flat = list(chain.from_iterable(items))

    def __len__(self) -> int:
        return len(self._flat) // 2

    def __iter__(self) -> Iterator[tuple[Any, Any]]:
        flat = iter(self._flat)
        return zip(flat, flat, strict=True)


# Each section with a copy of its items.
_Copies = list[tuple[Section, list[Any] | _Pairs]]

_encoder = msgspec.msgpack.Encoder()


def write(state: State) -> Iterator[bytes]:
    """Copy the state now, and return an iterator that encodes the chunks.

    The copied maps hold immutable values, so another thread may use the iterator.
    """
    copies = [(section, _copy(section)) for section in sections_of(state)]
    counts = {section.tag: len(items) for section, items in copies if items}
    header = Header(
        FORMAT,
        _schema_beside_items(state),
        state.index,
        state.instances.removal_index,
        events_lost=state.events.lost,
        shipped=state.events.shipped,
        **{field: counts.get(tag, 0) for tag, field in _ALWAYS_COUNTED.items()},
    )
    return _chunks(header, counts, copies)


def _copy(section: Section) -> list[Any] | _Pairs:
    items = section.items()
    return _Pairs(items) if isinstance(items, ItemsView) else list(items)


def _schema_beside_items(state: State) -> int:
    """Return a first value for the schema in a snapshot's header.

    Since schema 12, this is the schema that the cluster has agreed on. Before that, it
    is the lowest schema that can hold the state, not yet considering the items in the
    snapshot's sections. ``_chunks`` raises the value if those items need a newer
    schema.
    """
    if state.rules.counted_snapshots:
        return state.rules.schema
    if state.tombstones.gone.maintenance:
        return SchemaOf.separate_instances
    return (
        SchemaOf.own_checks
        if state.events.shipped == NEVER_SHIPPED
        else SchemaOf.shipped_events
    )


def _chunks(header: Header, counts: dict[str, int], copies: _Copies) -> Iterator[bytes]:
    # The schema is computed here, because that requires looking at every registration.
    # Doing it in ``write`` would block the event loop for too long.
    needed = {section.schema for section, items in copies if items}
    for section, items in copies:
        needed.update(map(section.schema_of, items) if section.schema_of else ())
    header = replace(header, schema=max([header.schema, *needed]))
    if rules_of(header.schema).counted_snapshots:
        header = CountingHeader(**asdict(header), counts=counts)
    yield _encoder.encode(header)
    for section, items in copies:
        rest = iter(sorted(items) if section.is_sorted else items)
        while some := list(islice(rest, ITEMS_PER_CHUNK)):
            yield from _split(section.tag, some)


def _split(tag: str, items: list[Any]) -> Iterator[bytes]:
    """Yield the items as one chunk, or as several if one would be too large.

    Even the largest possible item (see ``limits``) is far below the size limit of a
    chunk.
    """
    chunk = _encoder.encode((tag, items))
    if len(chunk) <= MAX_CHUNK_BYTES or len(items) == 1:
        yield chunk
        return
    half = len(items) // 2
    yield from _split(tag, items[:half])
    yield from _split(tag, items[half:])


def without_tokens(chunks: Iterable[bytes]) -> Iterator[bytes]:
    """Yield a snapshot's chunks without the tokens.

    The resulting snapshot records that its tokens are missing.
    """
    rest = iter(chunks)
    first = next(rest)
    header = msgspec.msgpack.decode(first, type=CountingHeader)
    tags = [section.tag for section in StoredTokens(LIMITS).sections()]
    counts = header.counts or {}
    kept = {tag: count for tag, count in counts.items() if tag not in tags}
    if names := counts.get(HOLDERS_TAG):
        yield _encoder.encode(replace(header, counts=kept | {MARKS_TAG: 1}))
        yield _encoder.encode((MARKS_TAG, [(LEFT_OUT, names)]))
    else:
        yield _encoder.encode(replace(header, counts=kept)) if counts else first
    encoded_tags = tuple(map(_encoder.encode, tags))
    yield from (chunk for chunk in rest if not chunk.startswith(encoded_tags, 1))


def _chunk_type(section: Section) -> type:
    field: Any = ("items", GenericAlias(list, section.item))
    return msgspec.defstruct(section.tag, [field], array_like=True, tag=section.tag)


_CHUNK_TYPES = [_chunk_type(section) for section in sections_of(State(LIMITS))]
_decoder: msgspec.msgpack.Decoder[Any] = msgspec.msgpack.Decoder(
    reduce(or_, _CHUNK_TYPES, CountingHeader)
)


class Reader:
    """Builds a new state from the chunks of a snapshot.

    Raises ValueError for a chunk that it does not understand, for a newer schema, and
    for a snapshot that is incomplete or contradicts itself. The storage layer has
    already checked that the bytes are undamaged.
    """

    def __init__(self, limits: Limits) -> None:
        self._state = State(limits)
        self._sections = dict(zip(_CHUNK_TYPES, sections_of(self._state), strict=True))
        self._header: CountingHeader | None = None
        self._taken: Counter[str] = Counter()

    def take(self, data: bytes) -> None:
        """Add the next chunk."""
        try:
            chunk = _decoder.decode(data)
        except msgspec.DecodeError as error:
            raise ValueError(f"a snapshot chunk is not understood: {error}") from error
        if isinstance(chunk, CountingHeader):
            self._take_header(chunk)
        elif self._header is None:
            raise ValueError("a snapshot does not begin with its header")
        else:
            section = self._sections[type(chunk)]
            for item in chunk.items:
                section.load(*item if type(item) is tuple else (item,))
            self._taken[section.tag] += len(chunk.items)

    def finish(self) -> State:
        """Return the complete state."""
        state, header = self._state, self._header
        if header is None:
            raise ValueError("a snapshot is empty")
        if header.counts is not None:
            # Check that each section had as many items as the header promises. Count
            # the items that were read, not those that are now in the state, because
            # loading one section may also add items that belong to another section.
            for tag in header.counts | self._taken:
                _demand_count(tag, header.counts.get(tag, 0), self._taken[tag])
        for section in self._sections.values():
            if field := _ALWAYS_COUNTED.get(section.tag):
                found = len(section.items())
                _demand_count(section.tag, getattr(header, field), found)
        connect_sections(state)
        return state

    def _take_header(self, header: CountingHeader) -> None:
        if self._header is not None:
            raise ValueError("a snapshot has a second header")
        if header.format != FORMAT:
            raise ValueError(f"not a snapshot of a catalog but of {header.format!r}")
        if header.schema > SCHEMA:
            raise ValueError(
                f"a snapshot has schema {header.schema}; this version knows {SCHEMA}"
            )
        self._header, state = header, self._state
        if (rules := rules_of(header.schema)).counted_snapshots:
            state.rules = rules
        state.index = header.index
        state.instances.removal_index = header.removal_index
        state.events.shipped, state.events.lost = header.shipped, header.events_lost


def _demand_count(tag: str, promised: int, found: int) -> None:
    if found != promised:
        raise ValueError(
            f"a snapshot promises {promised} items in its section {tag!r},"
            f" but holds {found}"
        )
