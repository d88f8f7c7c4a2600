"""One query whose response is kept up to date as the catalog changes.

A client sends the index of the response that it already has. If the response has not
changed since, the request blocks until it does. Such a request is called a *watcher*.
The query keeps the response's index, and wakes its watchers. The index is a Raft index,
so it means the same on every replica. These rules hold:

1. If a response has index i, the response has been the same from index i until now.
2. A query is told of each change of an instance, together with the instance's state at
   that moment. It compares its response before and after the change. So it knows the
   index at which the response last changed, even if a later change undid an earlier
   one.
3. A newly loaded query does not know when its response last changed. It knows only an
   upper bound, called its ``ceiling``: the index of the last change of any service that
   it covers. The query starts with the ceiling as its index. If that is too high, a
   client gets one needless response, but it never misses a change.
4. At a given Raft index, every replica computes the same ceiling, and no response has
   an index above it. So if a client sends a higher index, it must have got that index
   from another cluster.

From schema 9 on, the ceiling of rule 3 is raised in two ways:

- It includes the last removal of any service. The removed service may have had the
  queried name in another letter case.
- For a query that shows nodes, it is the index of the whole catalog, because nodes have
  no index of their own.

Before schema 9, neither applies, because replicas of release 0.2.0 must compute the
same ceilings.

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
# A response includes the output text of each check. If a passing check's output
# changes, blocking queries are not woken. Instead, a query refreshes the outputs when a
# client reads it. If the query has more than FEW_INSTANCES instances, it does so at
# most once every OUTPUTS_EACH_S seconds.
FEW_INSTANCES = 100
OUTPUTS_EACH_S = 60.0
# At most this many waiting requests are woken in one iteration of the event loop. They
# all run in the next iteration. The pacer, which normally keeps an iteration short,
# cannot measure or limit the time that they take there.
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
        """Create a query, which is loaded later by ``step``.

        ``names`` lists the services that the query covers, or is None for all services.
        ``last_change()`` returns the index of the last change of any service.
        ``follow`` is used only by a query about one node. That query calls it for each
        instance that it loads, so that the cache can remember the instance's node.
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
        # True once the ``QueryCache`` has removed this query. From then on, the query
        # is no longer told about changes in the catalog.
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
