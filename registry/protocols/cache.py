"""Keeps what was made of the catalog, while its sources stand."""

from collections import OrderedDict
from collections.abc import Hashable
from typing import Generic, TypeVar

# What an entry takes beside its value, with a long name as its key.
_ENTRY_BYTES = 1_024

V = TypeVar("V")


class Cache(Generic[V]):
    """Bounded by bytes; the oldest entry goes first.

    A value is valid for its ``stamp``, such as the index of a service.
    """

    def __init__(self, max_bytes: int) -> None:
        self._max_bytes = max_bytes
        self._entries: OrderedDict[Hashable, tuple[object, V, int]] = OrderedDict()
        self.size_bytes = 0

    def get(self, key: Hashable, stamp: object) -> V | None:
        entry = self._entries.get(key)
        return entry[1] if entry is not None and entry[0] == stamp else None

    def put(self, key: Hashable, stamp: object, value: V, size_bytes: int) -> None:
        if (former := self._entries.pop(key, None)) is not None:
            self.size_bytes -= former[2]
        self._entries[key] = (stamp, value, size_bytes + _ENTRY_BYTES)
        self.size_bytes += size_bytes + _ENTRY_BYTES
        while self.size_bytes > self._max_bytes:
            self.size_bytes -= self._entries.popitem(last=False)[1][2]

    def clear(self) -> None:
        self._entries.clear()
        self.size_bytes = 0
