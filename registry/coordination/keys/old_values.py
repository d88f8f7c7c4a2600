"""Aborts slow responses that keep too many outdated values in memory.

A large response shows the keys as of one moment, and keeps their values in memory until
its client has read them. When a value is replaced or deleted, and a response in
progress could still hold it, the value's size is added to a counter. A response is
aborted once the counter has grown by more than ``MAX_BYTES`` since the response began.
So the oldest responses are aborted first, and all responses together stay within the
limit.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from registry.state.keys.limits import MIB
from registry.state.keys.machine import KeysListener, KeysMachine
from registry.state.keys.records import Pair

MAX_BYTES = 64 * MIB
# The approximate memory overhead of a pair, in addition to its key and value.
PAIR_BYTES = 200


@dataclass(frozen=True, eq=False)
class _Holder:
    prefix: str
    counted_before_bytes: int
    cut_off: Callable[[], None]


class OldValues(KeysListener):
    def __init__(self, keys: KeysMachine) -> None:
        self._keys = keys
        # The responses in progress, oldest first.
        self._holders: dict[_Holder, None] = {}
        # No response in progress holds a pair that was written after this position.
        self._newest_at = 0
        self._counted_bytes = 0
        keys.listen(self)

    @contextmanager
    def holding(self, prefix: str, cut_off: Callable[[], None]) -> Iterator[None]:
        """Track a response that holds keys with this prefix.

        ``cut_off`` is a function that must abort the response.
        """
        holder = _Holder(prefix, self._counted_bytes, cut_off)
        self._holders[holder] = None
        self._newest_at = self._keys.store.keys_changed_at
        try:
            yield
        finally:
            self._holders.pop(holder, None)

    def keys_restored(self) -> None:
        """After a restore, count every old key and value as replaced.

        The size of the old store is unknown, so the new store's size is the estimate.
        """
        store = self._keys.store
        self._count(store.size_bytes + PAIR_BYTES * len(store.pairs))

    def pairs_replaced(self, pairs: list[Pair]) -> None:
        if self._holders:
            prefixes = tuple({holder.prefix for holder in self._holders})
            self._count(
                sum(
                    pair.size_bytes + PAIR_BYTES
                    for pair in pairs
                    if pair.modified_at <= self._newest_at
                    and pair.key.startswith(prefixes)
                )
            )

    def _count(self, size_bytes: int) -> None:
        self._counted_bytes += size_bytes
        for holder in list(self._holders):
            if self._counted_bytes - holder.counted_before_bytes <= MAX_BYTES:
                return
            del self._holders[holder]
            holder.cut_off()
