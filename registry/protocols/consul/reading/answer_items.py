"""The serialized, sorted items of one query's response. No I/O.

An item is one element of the response, such as a service or a check. When an instance
changes, only that instance's items are updated.
"""

from bisect import bisect_left, insort
from collections.abc import Generator, Iterable, Iterator
from hashlib import blake2b

import msgspec
import orjson

from registry.model import Registration, Status
from registry.protocols.consul import annotations
from registry.protocols.consul.reading.checks import PASSING
from registry.protocols.consul.reading.documents import Document, node_service, stamped
from registry.protocols.consul.reading.entries import ServiceEntry
from registry.protocols.consul.reading.queries import Place, Query
from registry.state.catalog.commands import InstanceKey
from registry.state.catalog.records import POSITION_BITS, is_forced_open

# The estimated memory overhead of an item or a per-instance entry, excluding its text.
OVERHEAD_BYTES = 400

# Identifies one version of an item: its sort key, its rank (see `AnswerShape.rank`),
# and a hash of its content. The hash includes only those fields whose change must wake
# a blocking query.
Identity = tuple[Place, int, bytes]


class _Rendered(msgspec.Struct, gc=False):
    created: int
    modified: int
    text: bytes = b""
    # The number of instances that contribute this item to the response.
    count: int = 0


class AnswerItems:
    """The items of one response, and which instance contributed each item.

    Invariants:

    1. ``_order`` holds the keys of ``_items``, sorted.
    2. An item's ``count`` is the number of times that it appears in ``_of_instance``.
    """

    def __init__(self, query: Query) -> None:
        self._query = query
        self._items: dict[Identity, _Rendered] = {}
        self._order: list[Identity] = []
        self._of_instance: dict[InstanceKey, tuple[Identity, ...]] = {}
        # For each instance in the response: the outputs of its named checks at the time
        # when the instance was serialized.
        self.outputs: dict[InstanceKey, tuple[str, ...]] = {}
        # These two fields are used only if `query.has_last_resort` is true. Such a
        # query lists ejected instances when no other instance is left. Of the healthy
        # instances that match the query, `_ejected` holds those that a circuit breaker
        # has ejected, and `_callable` holds the others.
        self._callable: set[InstanceKey] = set()
        self._ejected: dict[InstanceKey, ServiceEntry] = {}
        # Maps each instance in the response to its registration, so that ``put_all``
        # can notice a changed instance even if the body stays the same. This is filled
        # only if ``query.listing.follows_instances`` is true.
        self._followed: dict[InstanceKey, Registration] = {}
        self._item_bytes = 0
        # Maps each changed place (sort key) to the digest of the item that was there
        # before. This field is None unless ``put_all`` is running.
        self._before: dict[Place, bytes | None] | None = None
        # Incremented on each change of the body.
        self.edits = 0

    @property
    def size_bytes(self) -> int:
        """The estimated memory of the items, plus a response body built from them."""
        notes = len(self._of_instance) + len(self._callable) + len(self._ejected)
        return 2 * self._item_bytes + (len(self._items) + notes) * OVERHEAD_BYTES

    def put(self, key: InstanceKey, entry: ServiceEntry | None) -> Iterator[None]:
        """Add or update an instance, or remove it if ``entry`` is None.

        Yields after each instance that it serializes, so that the calling code can
        pause.
        """
        if self._query.has_last_resort:
            had_choice = bool(self._callable)
            self._classify(key, entry)
            if had_choice != bool(self._callable):
                for other, ejected in list(self._ejected.items()):
                    self._show(other, ejected)
                    yield
        self._show(key, entry)
        yield

    def put_all(
        self, changes: Iterable[tuple[InstanceKey, ServiceEntry | None]]
    ) -> Generator[None, None, bool]:
        """Apply one log entry's changes. Return True if blocking queries must wake.

        The items are compared before and after all the changes. So if one instance
        stops contributing an item, and another instance starts contributing the same
        item, that item does not count as changed.
        """
        before: dict[Place, bytes | None] = {}
        self._before = before
        has_changed = False
        for key, entry in changes:
            former = self._followed.get(key)
            yield from self.put(key, entry)
            has_changed = has_changed or _differ(former, self._followed.get(key))
        self._before = None
        return has_changed or any(
            self._shown_at(at) != was for at, was in before.items()
        )

    def shows(self, place: Place) -> bool:
        """Return True if the response has an item with this sort key."""
        return self._shown_at(place) is not None

    def texts(self) -> Iterator[tuple[Place, bytes]]:
        """Yield the items in order. Do not call ``put`` while iterating."""
        last: Place | None = None
        for identity in self._order:
            if identity[0] != last:
                last = identity[0]
                yield last, self._items[identity].text

    def _classify(self, key: InstanceKey, entry: ServiceEntry | None) -> None:
        self._callable.discard(key)
        self._ejected.pop(key, None)
        if entry is None or entry.instance.status is not Status.HEALTHY:
            return
        if is_forced_open(entry.instance) or not self._query.is_candidate(entry):
            return
        if entry.instance.is_ejected:
            self._ejected[key] = entry
        else:
            self._callable.add(key)

    def _show(self, key: InstanceKey, entry: ServiceEntry | None) -> None:
        former = self._of_instance.pop(key, ())
        self.outputs.pop(key, None)
        self._followed.pop(key, None)
        if entry is not None:
            if key in self._ejected and not self._callable:
                entry = msgspec.structs.replace(entry, is_listed=True)
            # Add before removing, so that an unchanged item is never counted as gone.
            items = self._query.items(entry)
            if added := tuple([self._add(*item, entry) for item in items]):
                self._of_instance[key] = added
                if self._query.listing.follows_instances:
                    self._followed[key] = entry.instance.registration
                if outputs := entry.outputs:
                    self.outputs[key] = outputs
        for identity in former:
            self._remove(identity)

    def _add(
        self, place: Place, document: Document | None, entry: ServiceEntry
    ) -> Identity:
        text = b"" if document is None else orjson.dumps(document)
        digest = b"" if document is None else _digest(document)
        identity = (place, self._query.listing.rank(entry), digest)
        item = self._items.get(identity)
        if item is None:
            created = entry.instance.registration.generation >> POSITION_BITS
            item = self._items[identity] = _Rendered(created, entry.index)
            self._note(place)
            insort(self._order, identity)
            self.edits += 1
        item.count += 1
        text = stamped(text, item.created, item.modified)
        if text and self._query.is_pretty:
            text = orjson.dumps(orjson.loads(text), option=orjson.OPT_INDENT_2) + b"\n"
        if text != item.text:
            self._item_bytes += len(text) - len(item.text)
            item.text = text
            self.edits += 1
        return identity

    def _remove(self, identity: Identity) -> None:
        item = self._items[identity]
        item.count -= 1
        if not item.count:
            del self._items[identity]
            self._note(identity[0])
            del self._order[bisect_left(self._order, identity)]
            self._item_bytes -= len(item.text)
            self.edits += 1

    def _note(self, place: Place) -> None:
        """Remember the hash of the item that the response shows for a sort key.

        Call this before changing the items with that sort key. ``put_all`` later
        compares the hash, to find out whether the response has changed.
        """
        if self._before is not None and place not in self._before:
            self._before[place] = self._shown_at(place)

    def _shown_at(self, place: Place) -> bytes | None:
        """Return the digest of the item that is shown at a place (sort key)."""
        at = bisect_left(self._order, (place,))
        is_there = at < len(self._order) and self._order[at][0] == place
        return self._order[at][2] if is_there else None


def _differ(one: Registration | None, other: Registration | None) -> bool:
    if one is None or other is None or one is other:
        return one is not other
    has_moved = annotations.node_name(one) != annotations.node_name(other)
    return has_moved or node_service(one) != node_service(other)


def _digest(document: Document) -> bytes:
    """Return a hash of ``document`` that ignores the outputs of passing checks.

    A change of such an output must not wake blocking queries. Note that this function
    modifies ``document``: it erases those outputs.
    """
    for check in document.get("Checks", (document,)):
        if check.get("Status") == PASSING:
            check["Output"] = ""
    text = orjson.dumps(document, option=orjson.OPT_SORT_KEYS)
    return blake2b(text, digest_size=16).digest()
