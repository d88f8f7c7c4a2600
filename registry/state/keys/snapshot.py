"""The snapshot format of the key and lock stores.

A snapshot has the catalog first, then the locks, and then the keys. Each of the two
stores is written like this:

    chunk 1   the header: positions, and how many items follow
    then      pairs, stamps, sessions and lock-delays, each in as many chunks as needed

A store that was never used has no chunks, so older versions can read such a snapshot. A
backup for a client without permission to read keys has only a header, which records
that the keys were left out.
"""

from collections.abc import Callable, Iterable, Iterator
from itertools import count
from typing import cast

import msgspec
from msgspec.structs import replace

from registry.state.keys.limits import KIB, KeyLimits
from registry.state.keys.records import LockDelay, NodeSession, Pair, Session
from registry.state.keys.store import Store

# The size limit of a chunk, unless a single item is larger. Restoring one chunk takes
# about a millisecond.
CHUNK_BYTES = 256 * KIB
ITEMS_PER_CHUNK = 250


class _Chunk(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    pass


class _Header(_Chunk, frozen=True, tag="keys"):
    keys_changed_at: int
    sessions_changed_at: int
    counts: tuple[int, int, int, int]
    # If the keys were left out of this snapshot, how many the store had; otherwise 0.
    keys_left_out: int = 0


class _LocksHeader(_Header, frozen=True, tag="locks"):
    pass


class _Items(_Chunk, frozen=True):
    # The number of this chunk, counted from 0 after the header.
    number: int


class _Pairs(_Items, frozen=True, tag="pairs"):
    items: list[Pair]


class _Stamps(_Items, frozen=True, tag="stamps"):
    items: list[tuple[str, int]]


class _Sessions(_Items, frozen=True, tag="sessions"):
    items: list[Session]


class _MixedSessions(_Sessions, frozen=True, tag="mixed_sessions"):
    # One flag for each session in ``items``: True if that session is a ``NodeSession``.
    # This kind of chunk exists since schema 13.
    end_with_node: list[bool]


class _Delays(_Items, frozen=True, tag="lock_delays"):
    # A delay with many keys is split into several consecutive items.
    items: list[LockDelay]


_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(
    _Header | _LocksHeader | _Pairs | _Stamps | _Sessions | _MixedSessions | _Delays
).decode
_HEADER_TAG, _LOCKS_TAG = _encode("keys"), _encode("locks")


def is_first(chunk: bytes) -> bool:
    """True if this is the first chunk of a snapshot's keys."""
    return chunk.startswith(_HEADER_TAG, 1)


def is_first_of_locks(chunk: bytes) -> bool:
    """True if this is the first chunk of a snapshot's locks."""
    return chunk.startswith(_LOCKS_TAG, 1)


def write(store: Store, *, of_locks: bool = False) -> Iterator[bytes]:
    """Return an iterator over the chunks of a snapshot of the store.

    The store's content is copied during this call, so the iterator may then be used
    from any thread.
    """
    if not store.was_used:
        return iter(())
    kind = _LocksHeader if of_locks else _Header
    header = kind(store.keys_changed_at, store.sessions_changed_at, _counts(store))
    # Copy the stamps in insertion order, which is the same on every replica, and far
    # quicker than sorted order.
    stamps = cast(dict[str, int], store.stamps)
    return _chunks(
        header,
        store.all_pairs(),
        zip(list(dict.keys(stamps)), list(dict.values(stamps)), strict=True),
        list(store.sessions.values()),
        list(store.delays.values()),
    )


def without_keys(chunks: Iterable[bytes]) -> Iterator[bytes]:
    """Yield a snapshot's chunks, but reduce the key store's chunks to a header."""
    for chunk in chunks:
        if is_first(chunk):
            header = msgspec.msgpack.decode(chunk, type=_Header)
            yield _encode(
                replace(header, counts=(0, 0, 0, 0), keys_left_out=header.counts[0])
            )
            return
        yield chunk


def _counts(store: Store) -> tuple[int, int, int, int]:
    return len(store.pairs), len(store.stamps), len(store.sessions), len(store.delayed)


def _chunks(
    header: _Header,
    pairs: list[Pair],
    stamps: Iterator[tuple[str, int]],
    sessions: list[Session],
    delays: list[LockDelay],
) -> Iterator[bytes]:
    yield _encode(header)
    numbers = count()
    yield from _cut(_Pairs, numbers, iter(pairs), lambda pair: pair.size_bytes)
    yield from _cut(_Stamps, numbers, stamps, _encoded_bytes)
    yield from _cut(_sessions_chunk, numbers, iter(sessions), _encoded_bytes)
    parts = (
        replace(delay, keys=delay.keys[at : at + ITEMS_PER_CHUNK])
        for delay in delays
        for at in range(0, len(delay.keys), ITEMS_PER_CHUNK)
    )
    yield from _cut(_Delays, numbers, parts, _encoded_bytes)


def _sessions_chunk(number: int, items: list[Session]) -> _Sessions:
    flags = [isinstance(each, NodeSession) for each in items]
    if any(flags):
        return _MixedSessions(number, items, flags)
    return _Sessions(number, items)


def _sessions_in(chunk: _Sessions) -> list[Session]:
    if not isinstance(chunk, _MixedSessions):
        return chunk.items
    return [
        NodeSession(*msgspec.structs.astuple(each)) if ends_with_node else each
        for each, ends_with_node in zip(chunk.items, chunk.end_with_node, strict=True)
    ]


def _encoded_bytes(item: object) -> int:
    return len(_encode(item))


def _cut[T](
    chunk_of: Callable[[int, list[T]], _Items],
    numbers: Iterator[int],
    items: Iterator[T],
    size: Callable[[T], int],
) -> Iterator[bytes]:
    """Group the items into chunks of limited size, and yield each one encoded.

    The items are grouped before they are encoded, because their values may be large.
    """
    some: list[T] = []
    size_bytes = 0
    for item in items:
        item_bytes = size(item)
        if len(some) == ITEMS_PER_CHUNK or (
            some and size_bytes + item_bytes > CHUNK_BYTES
        ):
            yield _encode(chunk_of(next(numbers), some))
            some, size_bytes = [], 0
        some.append(item)
        size_bytes += item_bytes
    if some:
        yield _encode(chunk_of(next(numbers), some))


class Reader:
    """Builds a new store from snapshot chunks.

    Raises ValueError if they are invalid.
    """

    def __init__(self, limits: KeyLimits, former: Store | None = None) -> None:
        """The new store reuses equal records of ``former``, to save memory."""
        self._store = Store(limits)
        self._former = former or self._store
        self._numbers = count()
        self._header: _Header | None = None

    def forget_former(self) -> None:
        """Drop the reference to the former store, so that it can be freed.

        Its records are no longer reused after this.
        """
        self._former = self._store

    @property
    def keys_left_out(self) -> int:
        """How many keys the snapshot lacks; see ``without_keys``."""
        return 0 if self._header is None else self._header.keys_left_out

    def take(self, data: bytes) -> None:
        """Add the next chunk."""
        try:
            chunk = _decode(data)
        except msgspec.DecodeError as error:
            raise ValueError(f"a chunk of keys is not understood: {error}") from error
        if isinstance(chunk, _Header) != (self._header is None):
            raise ValueError("the keys of a snapshot need one header, at the beginning")
        if isinstance(chunk, _Items) and chunk.number != next(self._numbers):
            raise ValueError("a chunk of keys is missing, repeated or out of order")
        store = self._store
        match chunk:
            case _Header():
                self._header = chunk
                store.keys_changed_at = chunk.keys_changed_at
                store.sessions_changed_at = chunk.sessions_changed_at
            case _Pairs():
                for pair in chunk.items:
                    if pair.key in store.pairs:
                        raise ValueError("a snapshot holds a key twice")
                    store.load_pair(self._shared_pair(pair))
            case _Stamps():
                for folder, position in chunk.items:
                    store.load_stamp(folder, position)
            case _Sessions():
                for session in _sessions_in(chunk):
                    store.load_session(self._shared_session(session))
            case _Delays():
                for part in chunk.items:
                    store.load_delay(part)

    def _shared_pair(self, pair: Pair) -> Pair:
        known = self._former.pairs.get(pair.key)
        if known is None or known.value != pair.value:
            return pair
        return known if known == pair else replace(pair, value=known.value)

    def _shared_session(self, session: Session) -> Session:
        known = self._former.sessions.get(session.id)
        if known is None:
            return replace(session, terms=session.terms.shared())
        if known.renewed_at != session.renewed_at:
            known = replace(known, renewed_at=session.renewed_at)
        return known if known == session else session

    def finish(self) -> Store:
        """Return the complete store, which is empty if there were no chunks."""
        store = self._store
        if self._header is not None and self._header.counts != _counts(store):
            raise ValueError(
                f"a snapshot promises {self._header.counts} keys, stamps, sessions and"
                f" delayed keys, but holds {_counts(store)}"
            )
        if not store.held.keys() <= store.sessions.keys():
            raise ValueError("a snapshot holds a locked key without its session")
        return store
