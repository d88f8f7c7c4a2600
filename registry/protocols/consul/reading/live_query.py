"""One query whose response is kept up to date as the catalog changes.

The query also keeps the response's index, and wakes its watchers (blocked requests).
The index is a Raft index, so it means the same on every replica.

1. A response with index i guarantees that the response was the same at every index from
   i until now.
2. A query receives each change with the instance's state at that moment, and compares
   its response before and after the change. It therefore knows the last index at which
   the response changed, even if a later change undid that change.
3. A newly loaded query does not know when its response last changed. It knows only an
   upper bound, its ``ceiling``: the index of the last change of any service that it
   covers. A new query uses the ceiling as its index. If that is too high, a client gets
   one needless response, but it never misses a change. From schema 9 on, two more rules
   raise the ceiling. First, the ceiling includes the last removal of any service,
   because that service's name may have been the queried name in another letter case.
   Second, a query that shows nodes uses the catalog's index, because nodes have no
   index of their own. Before schema 9, these two rules are off, because replicas of
   release 0.2.0 must compute the same ceilings.
4. The ceiling at a given Raft index is the same on every replica, and no response has
   an index above the ceiling. A client that sends a higher index must have got that
   index from another cluster.

A client that sends index j may block if ``index <= j <= ceiling``. By rule 1, the
response that the client has and our current response both equal the response at j.

We rejected the alternative of comparing responses only when a client asks. If the
response went from A to B and back to A, this replica would see no change, and would
block a client that got B from another replica.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import islice

from registry.http.compression import SharedBody
from registry.ports import Clock
from registry.protocols.consul.reading.answer_items import AnswerItems
from registry.protocols.consul.reading.entries import (
    ServiceEntry,
    agent_entry,
    entry_at,
    keys_on,
)
from registry.protocols.consul.reading.queries import Place, Query
from registry.state.catalog.commands import InstanceKey
from registry.state.catalog.records import instance_key
from registry.state.catalog.views import Catalog
from registry.support.names.remote_names import datacenter_of

# Consul's clients treat index 0 as an error, so indexes start at 1. No change has index
# 1, because the log's first entry is never a command.
FIRST_INDEX = 1
# If more changes than this are waiting to be applied, the query is reloaded instead.
MAX_PENDING = 50_000
# A response body is built in chunks, each with this many items.
PIECE = 250
# When the output text of a passing check changes, no watcher is woken, so a query looks
# for new outputs only when it is read. A query with more than FEW_INSTANCES instances
# looks for them at most once every OUTPUTS_EACH_S seconds.
FEW_INSTANCES = 100
OUTPUTS_EACH_S = 60.0
# The most requests to wake per iteration of the event loop. Woken requests run in the
# next iteration, where the pacer cannot measure or limit the time that they take.
MAX_WOKEN = 200
_NO_BODY = SharedBody(())

Change = tuple[InstanceKey, ServiceEntry | None]
# A generator that works in small steps. It yields True when the calling code should
# give control back to the event loop.
Steps = Iterator[bool | None]


@dataclass(frozen=True, slots=True)
class QueryResult:
    """A body that all readers share, and its index."""

    index: int
    ceiling: int
    body: SharedBody


class LiveQuery:
    """Keeps the response of one query up to date.

    It runs no task of its own: the ``QueryCache`` calls ``step`` while ``has_work`` is
    true.
    """

    def __init__(
        self,
        query: Query,
        names: Sequence[str] | None,
        catalog: Catalog,
        clock: Clock,
        last_change: Callable[[], int],
        follow: Callable[[InstanceKey], object],
    ) -> None:
        """``names`` lists the services that the query covers, or is None for all.

        ``last_change`` returns the index of the last change of any service. A query for
        one node calls ``follow`` for each instance that it loads.
        """
        self._follow = follow
        self._last_change = last_change
        self.query = query
        self.names = names
        self._catalog = catalog
        self._clock = clock
        self._items = AnswerItems(query)
        self._index = self._ceiling = FIRST_INDEX
        self._pending: deque[tuple[int, Sequence[Change]]] = deque()
        self._pending_count = 0
        self._round: Steps | None = None
        self._body = _NO_BODY
        # The value of ``_items.edits`` when the body was built.
        self._body_of = -1
        # `_outputs_at_s` is when the query last looked for new check outputs.
        # `has_new_outputs` says whether an output may have changed since then.
        # `_are_outputs_due` says whether the outputs must be refreshed before the next
        # response.
        self._outputs_at_s = 0.0
        self.has_new_outputs = False
        self._are_outputs_due = False
        # The index at which the watchers were last woken.
        self._woken_at = 0
        # A sentinel that is replaced on each change, and serves as the version.
        self._revision: object = object()
        # Set by ``version`` and cleared by the cache, to detect unused queries.
        self.was_read = False
        self.is_loaded = False
        # True once the cache has dropped this query, which then gets no more changes.
        self.is_dropped = False
        # The requests that wait for the response. Each gets a response that includes
        # all changes made before the request arrived.
        self.readers: dict[asyncio.Future[QueryResult], None] = {}
        # Maps each blocked request to the index that its client sent. The request is
        # woken when the query's index exceeds that index.
        self.watchers: dict[asyncio.Future[None], int] = {}

    @property
    def size_bytes(self) -> int:
        """An estimate of the query's memory."""
        return self._items.size_bytes

    @property
    def has_work(self) -> bool:
        """True if ``step`` has something to do."""
        is_behind = self._pending or not self.is_loaded
        return bool(self._round is not None or is_behind or self.readers)

    def version(self) -> object:
        """Return a value that changes whenever the response may have changed.

        Return None once the query has been dropped from the cache.
        """
        self.was_read = True
        if self.has_new_outputs:
            self._look_at_outputs()
        return self._revision

    def drop(self) -> None:
        """Free the response. From now on, ``version`` returns None."""
        self.is_dropped, self.has_new_outputs, self._revision = True, False, None
        self._items, self._body, self._body_of = AnswerItems(self.query), _NO_BODY, -1
        self._pending.clear()
        self._round = None

    def has_passed(self, index: int) -> bool:
        """Return True if the response is known to have changed after this index."""
        return self._index > index

    def shows(self, place: Place) -> bool:
        """Return True if the response has an item with this sort key."""
        return self._items.shows(place)

    def note(self, index: int, changes: Sequence[Change]) -> None:
        """Queue the changes of one log entry, to be applied later."""
        self._ceiling, self._revision = max(self._ceiling, index), object()
        self._pending.append((index, changes))
        # The queued changes contain the check outputs as of now. Those may be outdated
        # by the time the changes are applied.
        self.has_new_outputs = True
        self._pending_count += len(changes)
        if self._pending_count > MAX_PENDING:
            self.reload(self.names)

    def reload(self, names: Sequence[str] | None) -> None:
        """Start over, because changes were lost or the covered services changed."""
        self.names, self._revision = names, object()
        self._pending.clear()
        self._pending_count = 0
        self._round = None
        self.is_loaded = False

    def step(self) -> bool:
        """Do a few microseconds of work.

        Return True if the calling code should now yield to the event loop.
        """
        if self._round is None:
            self._round = self._catch_up()
        try:
            return bool(next(self._round))
        except StopIteration:
            self._round = None
            return False

    def _catch_up(self) -> Steps:
        if not self.is_loaded:
            yield from self._load()
        readers = list(self.readers)
        ceiling = self._raise_ceiling()
        for _ in range(len(self._pending)):
            index, changes = self._pending.popleft()
            self._pending_count -= len(changes)
            if (yield from self._items.put_all(changes)):
                self._index = max(self._index, index)
        if readers:
            yield from self._update_outputs()
            yield from self._lay_out()
            answer = QueryResult(self._index, ceiling, self._body)
            for number, reader in enumerate(readers, 1):
                self.readers.pop(reader, None)
                if not reader.done():
                    reader.set_result(answer)
                yield number % MAX_WOKEN == 0
        yield from self._wake()

    def _load(self) -> Steps:
        """Load the response from the catalog, in steps.

        If the catalog changes between steps, the changes are queued and applied
        afterwards.
        """
        catalog = self._catalog
        self._items, self._body_of = AnswerItems(self.query), -1
        self._outputs_at_s = self._clock.now_s()
        for name, address in self.query.agents:
            agent = agent_entry(name, address)
            yield from self._items.put(instance_key(agent.instance.registration), agent)
        if self.query.only_node:
            for key in keys_on(catalog, self.query.node):
                self._follow(key)
                yield from self._load_keys((key,))
        else:
            yield from self._load_services()
        self._index = self._raise_ceiling()
        self._woken_at = 0
        self.is_loaded = True

    def _load_services(self) -> Steps:
        catalog = self._catalog
        for name in self._all_names() if self.names is None else self.names:
            self._ceiling = max(self._ceiling, catalog.service_index(name))
            view = catalog.service(name) if self.query.may_see(name) else None
            instances = () if view is None else view.every()
            yield from self._load_keys(instance_key(i.registration) for i in instances)
            yield None
        if self.query.listing.has_machines and not self.query.is_remote:
            records = catalog.machines.find()
            yield from self._load_keys(instance_key(r.registration) for r in records)

    def _all_names(self) -> Iterable[str]:
        if not self.query.is_remote:
            return self._catalog.names()
        names, there = self._catalog.instances.remote_names.all(), self.query.datacenter
        return (name for name in names if datacenter_of(name) == there)

    def _load_keys(self, keys: Iterable[InstanceKey]) -> Steps:
        for key in keys:
            yield from self._items.put(key, entry_at(self._catalog, key))

    def _raise_ceiling(self) -> int:
        catalog, name = self._catalog, self.query.stored_name
        own = catalog.service_index(name)
        if self.query.listing.has_machines:
            own = (
                catalog.index
                if catalog.rules.consul_merged_reads
                else self._last_change()
            )
        elif catalog.rules.consul_merged_reads:
            own = max(own, catalog.instances.removal_index)
        self._ceiling = max(self._ceiling, own)
        return self._ceiling

    def _look_at_outputs(self) -> None:
        now_s, is_small = self._clock.now_s(), len(self._items.outputs) <= FEW_INSTANCES
        if is_small or now_s >= self._outputs_at_s + OUTPUTS_EACH_S:
            self.has_new_outputs, self._are_outputs_due = False, True
            self._outputs_at_s, self._revision = now_s, object()

    def _update_outputs(self) -> Steps:
        if self.has_new_outputs:
            self._look_at_outputs()
        if not self._are_outputs_due:
            return
        self._are_outputs_due = False
        catalog, outputs = self._catalog, self._items.outputs
        for key in list(outputs):
            if self._pending:  # Queued changes must be applied first.
                self._are_outputs_due = True
                return
            entry = entry_at(catalog, key)
            if entry is not None and entry.outputs != outputs.get(key):
                yield from self._items.put(key, entry)
            yield None

    def _lay_out(self) -> Steps:
        if self._body_of == self._items.edits:
            return
        parts, pieces = self.query.listing.layout(self._items.texts()), []
        while piece := b"".join(islice(parts, PIECE)):
            pieces.append(piece)
            yield None
        self._body, self._body_of = SharedBody(pieces), self._items.edits

    def _wake(self) -> Steps:
        if self._woken_at == self._index:
            return
        self._woken_at = self._index
        due = [w for w, index in self.watchers.items() if index < self._index]
        for number, watcher in enumerate(due, 1):
            if not watcher.done():
                watcher.set_result(None)
            yield number % MAX_WOKEN == 0
