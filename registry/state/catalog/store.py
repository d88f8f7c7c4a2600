"""The interface that each store of the catalog implements."""

from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Iterator, Mapping, Sized
from typing import Any, ClassVar, Protocol

from msgspec import Struct

from registry.model import ServiceId
from registry.state.catalog.commands import Key


class Section(Struct, frozen=True):
    """One list of items in a snapshot. Its tag and item type must not change.

    An empty section is not written, so adding a section does not change the snapshots
    of states that do not use it.
    """

    tag: str
    # The type of one item. It must be immutable, as another thread encodes it.
    item: Any
    # The schema that a snapshot with such items needs.
    schema: int
    # Returns the items. Their order must be the same on every replica, also after
    # ``load``. A dict's insertion order qualifies, provided that only commands change
    # the dict.
    items: Callable[[], Collection[object]]
    # Adds one item, and may raise ValueError. A tuple is passed as several arguments.
    load: Callable[..., object]
    # True if the order of the items may differ between replicas, so that they must be
    # sorted for writing.
    is_sorted: bool = False
    # A function that returns the schema that one item needs. Most sections have none,
    # because all their items need the same schema. It is set only for item types that
    # gained fields before schema 12: an item that uses such a field needs a newer
    # schema than an item that does not.
    schema_of: Callable[[Any], int] | None = None


def of_map(tag: str, item: Any, schema: int, entries: dict[Any, Any]) -> Section:
    """Return a snapshot section that saves and loads a plain dict.

    Loading only sets the dict's items, so use this only if no index depends on them.
    """
    return Section(tag, item, schema, entries.items, entries.__setitem__)


class Store(ABC):
    """The base class of each part of the catalog's state. ``Stores`` lists them all."""

    # The methods that apply commands, by the type of the command. Each takes the
    # position and the command, and returns an ``Outcome``.
    HANDLERS: ClassVar[dict[type, Callable[..., Any]]] = {}
    # A store that overrides ``concerns`` must set this to one of its own maps. While
    # that map is empty, the store cannot affect a new instance, so the call of
    # ``concerns`` is skipped.
    concerns_while: Sized | None = None

    def concerns(self, key: Key, service_id: ServiceId, is_separate: bool) -> bool:
        """True if this store affects the registration of a new instance.

        Such a registration cannot take the fast path in ``new_instances``.
        """
        return False

    def sections(self) -> Iterator[Section]:
        """Yield the snapshot sections of this store.

        Everything else in the store must be rebuilt from stored data on a restore (I8).
        """
        return iter(())

    @abstractmethod
    def discard(self, count: int) -> bool:
        """Free up to ``count`` entries of each large map; return True when done.

        Called repeatedly after a restore has replaced this store. See ``free``.
        """


class _Freeable(Sized, Protocol):
    def popitem(self) -> object: ...


def free(count: int, *maps: _Freeable) -> bool:
    """Remove up to ``count`` entries of each map; return True if all are empty."""
    for entries in maps:
        for _ in range(min(count, len(entries))):
            entries.popitem()
    return not any(maps)


def getter[V](entries: Mapping[Any, V]) -> Callable[[str], V | None]:
    """Return ``entries.get``, typed so that it accepts any ``str`` as the key."""
    return entries.get
