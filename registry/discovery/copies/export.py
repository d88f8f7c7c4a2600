"""Exports our own instances to a link: first the full list, then the changes.

The link of another datacenter (the *reader*) fetches the export page by page. Each item
of a page is one address, with the current state of all its instances. The replica keeps
no state between two pages, because the reader sends a ``Cursor`` that says where to
continue:

    no cursor -> the whole list, by name and address -> the changes since it began -> …

1. A page is ``complete`` if, with this page, the reader has everything up to one log
   index. The catalog can change while the full list is being sent. So the reader has
   everything only after it has also received the changes made since the list began.
2. The full list is sent again if the cursor comes from another cluster, was made for
   other service patterns or permissions, or is older than the changes that ``Watch``
   remembers.
3. No page shows an older state than an earlier page, whichever replica serves it.
4. Nothing that comes from another datacenter is exported, so links form no loop.
5. A page is not complete if one of its instances changed while the page was built, and
   that instance's service elects a leader. Such a page could show the service's new
   leader, while the reader's copy of the former leader still has the leader tag.
"""

from bisect import bisect_left
from collections.abc import Callable, Container, Iterator
from hashlib import sha256
from itertools import groupby, islice
from operator import itemgetter

import msgspec
from msgspec.structs import replace

from registry.discovery.watch import Change, Watch, is_policy
from registry.limits.budgets.pacer import Lane
from registry.state.catalog.commands import Key
from registry.state.catalog.views import Catalog
from registry.support.names.prefix_patterns import matches, overlaps
from registry.support.names.remote_names import is_remote

# The size limit of one page of the export. The page ends after the address with which
# it reaches this size.
PAGE_BYTES = 1024 * 1024


class Cursor(msgspec.Struct, frozen=True, array_like=True):
    """Records how far a reader has got in the export."""

    cluster_id: str
    # A hash of the service patterns that the cursor was made for (``Scope.digest``).
    scope: str
    # The newest log index that any page of this export has shown.
    seen: int
    # The reader needs the changes after this index.
    index: int
    # True while the full list is still being sent.
    is_listing: bool = False
    # The last address that was sent, if the last page stopped partway through the full
    # list or through one log entry's changes. That entry is ``index + 1``. The next
    # page continues after this address. Otherwise the field is None.
    after: Key | None = None


class Scope(msgspec.Struct, frozen=True):
    """Selects the services that are exported to one reader.

    A service must match both what the reader asks for (``wanted``) and what it may see
    (``permitted``). Both fields hold names, or prefixes such as ``shop-*``.
    """

    wanted: tuple[str, ...]
    permitted: tuple[str, ...]

    def has(self, name: str) -> bool:
        """True if the reader gets this service."""
        is_own = bool(name) and not is_remote(name)
        return is_own and matches(self.wanted, name) and matches(self.permitted, name)

    def denied(self) -> list[str]:
        """Return the wanted patterns that overlap none of the permitted patterns."""
        return [one for one in self.wanted if not overlaps(self.permitted, one)]

    def digest(self) -> str:
        """Return a hash of the wanted and the permitted patterns."""
        patterns = sorted(self.wanted), sorted(self.permitted)
        return sha256(msgspec.json.encode(patterns)).hexdigest()[:16]


class Page(msgspec.Struct, frozen=True):
    """One page of the export: rendered addresses, and the cursor for the next page."""

    addresses: list[bytes]
    cursor: Cursor
    # True if this is the first page of the full list.
    is_first: bool
    is_complete: bool


class ExportPages:
    """Builds the export pages on one replica."""

    def __init__(
        self,
        catalog: Catalog,
        watch: Watch,
        lane: Lane,
        render: Callable[[Key], bytes],
        page_bytes: int = PAGE_BYTES,
    ) -> None:
        self._catalog = catalog
        self._watch = watch
        self._lane = lane
        self._render = render
        self._page_bytes = page_bytes

    async def page(self, cluster_id: str, scope: Scope, cursor: Cursor | None) -> Page:
        """Return the next page, without waiting for changes.

        The catalog must already have reached the index ``cursor.seen``.
        """
        index, digest = self._catalog.index, scope.digest()
        # After a schema upgrade that adds data to the export, readers need the full
        # list again. So append one "+" to the digest for each such upgrade. Older
        # cursors then no longer match, and the export starts over.
        rules = self._catalog.rules
        digest += "+" * (rules.exports_held_back + rules.exports_schemes)
        if cursor and (cursor.cluster_id, cursor.scope) == (cluster_id, digest):
            if cursor.is_listing:
                return await self._listed(scope, cursor)
            if (changes := self._watch.since(cursor.index)) is not None:
                return await self._changed(scope, cursor, changes)
        first = Cursor(cluster_id, digest, index, index, is_listing=True)
        return replace(await self._listed(scope, first), is_first=True)

    async def _listed(self, scope: Scope, cursor: Cursor) -> Page:
        found: list[bytes] = []
        size_bytes, last = 0, None
        async for key in self._lane.paced(self._keys(scope, cursor.after)):
            if key is not None:
                found.append(self._render(key))
                if (size_bytes := size_bytes + len(found[-1])) >= self._page_bytes:
                    last = key
                    break
        cursor = replace(
            cursor, seen=self._catalog.index, is_listing=bool(last), after=last
        )
        return Page(found, cursor, is_first=False, is_complete=False)

    def _keys(self, scope: Scope, after: Key | None) -> Iterator[Key | None]:
        """Yield the addresses in scope, and a None before each service.

        The None lets the calling code pause, even while many services are skipped.
        """
        names = self._catalog.names()
        for name in islice(names, bisect_left(names, after[0]) if after else 0, None):
            yield None
            if scope.has(name) and (service := self._catalog.instances.service(name)):
                keys = sorted(service.shown)
                yield from (key for key in keys if after is None or key > after)

    async def _changed(
        self, scope: Scope, cursor: Cursor, changes: list[Change]
    ) -> Page:
        index, size_bytes = self._catalog.index, 0
        found: dict[Key, bytes] = {}
        services: set[str] = set()
        async for at, key in self._lane.paced(_in_order(changes, cursor)):
            if key in found or is_policy(key) or not scope.has(key[0]):
                continue
            for one in (key, *(() if key[0] in services else self._cut_off(key[0]))):
                found[one] = self._render(one)
                size_bytes += len(found[one])
            services.add(key[0])
            if size_bytes >= self._page_bytes:
                cursor = replace(cursor, index=at - 1, after=key)
                break
        else:
            cursor = replace(cursor, index=index, after=None)
        cursor = replace(cursor, seen=self._catalog.index)
        is_complete = cursor.after is None and not self._is_overtaken(found, index)
        return Page([*found.values()], cursor, is_first=False, is_complete=is_complete)

    def _is_overtaken(self, found: Container[Key], index: int) -> bool:
        """True if a page may show an inconsistent leader (rule 5 at the top).

        ``found`` holds the page's addresses. The result is True if one of them changed
        after ``index``, and its service elects a leader. It is also True if the changes
        since ``index`` are no longer known.
        """
        if index == self._catalog.index:
            return False
        if (later := self._watch.since(index)) is None:
            return True
        elections = self._catalog.elections
        return any(key in found and elections.get(key[0]) for _, key in later)

    def _cut_off(self, name: str) -> list[Key]:
        """Return the addresses of a service's ejected instances.

        These addresses are exported again with any change to the service. The reason is
        that ejected instances are listed if the service has no others ("panic mode").
        So a change to another instance can list or unlist them.
        """
        service = self._catalog.instances.service(name)
        if service is None or not service.cut_off:
            return []
        return [key for key, instance in service.shown.items() if instance.is_ejected]


def _in_order(changes: list[Change], cursor: Cursor) -> Iterator[Change]:
    """Yield the changes that the reader lacks, in the same order on every replica."""
    done = (cursor.index + 1, cursor.after) if cursor.after else None
    for _, of_entry in groupby(changes, itemgetter(0)):
        yield from (one for one in sorted(of_entry) if done is None or one > done)
