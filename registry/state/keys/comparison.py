"""Finds the keys that differ between two stores."""

from collections.abc import Iterator

from registry.model import ServiceName
from registry.state.catalog.snapshots.comparison import Difference
from registry.state.keys.records import Pair
from registry.state.keys.store import Store


def differences(first: Store, second: Store) -> Iterator[Difference]:
    """Yield the keys whose value or flags differ, showing sizes but no values.

    Each ``Difference`` has the key in its field ``service``.
    """
    for key in sorted(first.pairs.keys() | second.pairs.keys()):
        one, other = first.pairs.get(key), second.pairs.get(key)
        if not (one and other and (one.value, one.flags) == (other.value, other.flags)):
            yield Difference("key", ServiceName(key), "", _shown(one), _shown(other))


def _shown(pair: Pair | None) -> str | None:
    if pair is None:
        return None
    return f"{len(pair.value)} bytes, ModifyIndex {pair.modified_at}"
