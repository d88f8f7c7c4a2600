"""Caches what a DNS name refers to, until a relevant service or node changes."""

from sys import getsizeof

from registry.limits.budgets.cache import Cache

MAX_NAMES_BYTES = 32 * 1024**2
# The estimated memory overhead of a cache entry, excluding its strings, and the
# overhead of each service or node name that the entry depends on.
_ENTRY_BYTES = 450
_SOURCE_BYTES = 280


class KnownNames[T]:
    """Maps DNS names in wire format to their meanings, such as a service or a node.

    Each entry also has *sources*: the lower-case names of all services and nodes that
    were looked up to resolve the DNS name, whether they exist or not. The entry is
    dropped when one of its sources changes. For example, ``blue.web`` means the tag
    ``blue`` of the service ``web``, but only until a service named ``blue.web``
    appears.
    """

    def __init__(self) -> None:
        self._meanings: Cache[bytes, T] = Cache(
            MAX_NAMES_BYTES, overhead=_ENTRY_BYTES, on_drop=self._dropped
        )
        self._sources: dict[bytes, tuple[str, ...]] = {}
        self._dependents: dict[str, set[bytes]] = {}
        self.get = self._meanings.get

    @property
    def size_bytes(self) -> int:
        return self._meanings.size

    def put(self, name: bytes, meaning: T, sources: set[str]) -> None:
        """Cache the meaning of a name that is not cached yet."""
        self._sources[name] = tuple(sources)
        # The size is doubled, because `meaning` stores parts of the name a second time.
        size_bytes = 2 * getsizeof(name)
        for source in sources:
            self._dependents.setdefault(source, set()).add(name)
            size_bytes += _SOURCE_BYTES + getsizeof(source)
        self._meanings.put(name, meaning, size_bytes)

    def changed(self, source: str) -> None:
        """Drop the cached names whose meaning depends on this service or node."""
        if source in self._dependents:
            for name in list(self._dependents[source]):
                self._meanings.drop(name)

    def clear(self) -> None:
        self._meanings.clear()
        self._sources.clear()
        self._dependents.clear()

    def _dropped(self, name: bytes, _: T) -> None:
        for source in self._sources.pop(name):
            self._dependents[source].remove(name)
            if not self._dependents[source]:
                del self._dependents[source]
