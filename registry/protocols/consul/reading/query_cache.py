"""Updates and schedules the live queries, and limits their number and size.

A change in the catalog costs nothing if no query covers the changed service. Otherwise
the change is queued immediately, and a background task applies it to the responses
later, in small steps.
"""

import asyncio
from collections import Counter, OrderedDict
from collections.abc import Callable, Iterable
from contextlib import AbstractContextManager, ExitStack
from dataclasses import dataclass

from registry.errors import Overloaded
from registry.limits.budgets.cache import Cache
from registry.limits.budgets.holdings import Holdings, refusal
from registry.limits.budgets.pacer import Pacer
from registry.ports import Clock
from registry.protocols.consul import annotations
from registry.protocols.consul.reading.entries import entry_at
from registry.protocols.consul.reading.live_query import Change, LiveQuery, QueryResult
from registry.protocols.consul.reading.queries import Query
from registry.protocols.spellings import Spellings
from registry.state.catalog.commands import InstanceKey
from registry.state.catalog.machine import Listener
from registry.state.catalog.records import instance_key, is_machine
from registry.state.catalog.views import Catalog
from registry.support.names.remote_names import datacenter_of, is_remote, link_name

# The maximum number of services that one name matches when letter case is ignored.
MAX_SPELLINGS = 100
# If a log entry changes more instances than this, the affected queries do not receive
# each change. They are reloaded in small steps instead.
MAX_NOTED = 2_000

ANSWER_WITHIN_S = 30.0
# A query is removed from the cache after it has been unused for this long. This is
# longer than a blocking query can wait. So the query is still cached if its client
# sends one blocking query to another replica, and then comes back.
UNUSED_S = 660.0
SWEEP_EACH_S = 30.0
# A query whose response is at most this large is served even if the cache's memory
# limit is reached.
SMALL_BYTES = 16 * 1024
# The approximate memory of a query, excluding its response.
QUERY_BYTES = 4_500

# The key by which queries are grouped, so that a change finds the queries that it may
# affect. The first part is the name of a service, or of the link to another datacenter.
# The second part is the name of a node. Both are in lower case, and either may be
# empty.
_Scope = tuple[str, str]
_ALL: _Scope = ("", "")


@dataclass(frozen=True, slots=True)
class Bounds:
    """The cache's limits.

    At a limit, unused queries are evicted. If that is not enough, new queries are
    refused. The user who has the most queries in the cache is refused first.
    """

    queries: int = 20_000
    # The most queries for one scope: one service name, one node, or all services. Each
    # change must be passed to every query of its scope.
    of_scope: int = 1_000
    size_bytes: int = 256 * 1024**2


class CoveredServices:
    """Finds the services that match a query's name in any letter case, as in Consul.

    The index of spellings is built only when the first query asks for a name.
    """

    def __init__(self, catalog: Catalog) -> None:
        self._catalog = catalog
        self._spellings: Spellings | None = None

    def of(self, query: Query) -> tuple[str, ...] | None:
        """Return the names of the services that a query reads, or None if it reads all.

        As in Consul, letter case is ignored, so a query for ``shop`` also reads
        ``Shop``, provided that the client may see that service.

        Before schema 9, we behave like replicas of release 0.2.0: if a service has
        exactly the queried name, the query reads only that service.
        """
        name = query.stored_name
        if not query.service:
            return None
        # Consul's clients must name a remote service with `?dc=`, not `NAME@DC`.
        if is_remote(query.service):
            return ()
        if (
            not self._catalog.rules.consul_merged_reads
            and self._catalog.counts(name)[0]
        ):
            return (name,)
        if self._spellings is None:
            self._spellings = Spellings(self._catalog)
            self.changed(self._catalog.names())
        others = [one for one in self._spellings.of(name.lower()) if one != name]
        # If two names differ only in letter case, the service that registered second
        # can be blocked: lookups omit its instances. Sort the blocked services last.
        # Keep them in the list, though, because the response must change when a service
        # becomes blocked or unblocked.
        others.sort(key=self._catalog.senior_of)
        return (name, *filter(query.may_see, others))[:MAX_SPELLINGS]

    def changed(self, names: Iterable[str]) -> None:
        """Note that the services in ``names`` may have been added or removed.

        This updates the index that finds services regardless of letter case.
        """
        if self._spellings is not None:
            for name in names:
                self._spellings.follow(name)

    def forget(self) -> None:
        """Discard the index that finds services regardless of letter case.

        Call this if any service may have been added or removed. The index is rebuilt
        when it is next needed.
        """
        self._spellings = None


class QueryCache(Listener):
    """Keeps the responses of the live queries up to date with the catalog.

    Invariants:

    1. Each query in ``_queries`` is also in ``_scopes``, under its scope.
    2. If a query for one node has loaded an instance or a machine record, ``_node_of``
       has an entry for that instance or record.
    """

    def __init__(
        self, catalog: Catalog, clock: Clock, pacer: Pacer, bounds: Bounds | None = None
    ) -> None:
        self._catalog = catalog
        self._clock = clock
        self._lane = pacer.lane("Consul queries")
        self._bounds = bounds or Bounds()
        self.covered = CoveredServices(catalog)
        self._scopes: dict[_Scope, dict[Query, LiveQuery]] = {}
        # The nodes for which at least one query exists.
        self._nodes: set[str] = set()
        # Maps an instance to its node. After an instance moves, the catalog no longer
        # knows the old node, whose queries must be updated too.
        self._node_of: dict[InstanceKey, str] = {}
        # The index of the last change of any service; None until a query needs it.
        self._changed_at: int | None = None
        self._merges = catalog.rules.consul_merged_reads
        self._queries = Cache(
            self._bounds.size_bytes, on_drop=self._dropped, extra_bytes=QUERY_BYTES
        )
        # The number and size of each user's queries, for the limits. A shared query is
        # charged to the user that asked for it first.
        self._held: Holdings[Query] = Holdings()
        self._held_bytes: Holdings[Query] = Holdings()
        # The queries with work to do. They take turns.
        self._busy: OrderedDict[LiveQuery, None] = OrderedDict()
        self._worker: asyncio.Task[None] | None = None

    def __len__(self) -> int:
        return len(self._queries)

    def using(self, query: Query, user: str = "") -> AbstractContextManager[LiveQuery]:
        """Return a context manager that provides a query and keeps it in the cache.

        Raises Overloaded.
        """
        live = self._queries.get(query) or self._add(query, user)
        return self._queries.using(live.query, self._clock.now_s)

    async def answer(self, live: LiveQuery) -> QueryResult:
        """Return a result that includes all changes applied so far.

        Raises Overloaded.
        """
        if live.is_dropped:
            raise _too_large()
        reader = self._read(live)
        if reader.done():
            return reader.result()
        try:
            async with asyncio.timeout(ANSWER_WITHIN_S):
                return await reader
        except TimeoutError:
            detail = f"the answer was not ready within {ANSWER_WITHIN_S:g} s"
            raise Overloaded(detail) from None
        finally:
            live.readers.pop(reader, None)

    def answer_now(self, live: LiveQuery) -> QueryResult | None:
        """Like ``answer``, but never wait.

        Return None if the result is not ready, or if the query was dropped.
        """
        if live.is_dropped:
            return None
        with self.using(live.query):
            reader = self._read(live)
        live.readers.pop(reader, None)
        return reader.result() if reader.done() else None

    def _read(self, live: LiveQuery) -> asyncio.Future[QueryResult]:
        if self._merges != self._catalog.rules.consul_merged_reads:
            self.restored()
        reader: asyncio.Future[QueryResult] = asyncio.get_running_loop().create_future()
        live.readers[reader] = None
        if len(live.readers) == 1:
            self._work_on(live, self._lane.grace())
        self._schedule(live)
        return reader

    def change(self, live: LiveQuery, index: int) -> asyncio.Future[None]:
        """Return a future that completes once the query's index exceeds ``index``."""
        watcher: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        if live.has_passed(index) or live.is_dropped:
            watcher.set_result(None)
            return watcher
        watching = ExitStack()
        watching.enter_context(self.using(live.query))
        live.watchers[watcher] = index
        watching.callback(live.watchers.pop, watcher)
        watcher.add_done_callback(lambda _: watching.close())
        return watcher

    def instances_changed(self, keys: list[InstanceKey]) -> None:
        self.covered.changed(filter(None, dict.fromkeys([key[0] for key in keys])))
        scopes, catalog = self._scopes, self._catalog
        if self._changed_at is not None and not catalog.rules.consul_merged_reads:
            indexes = [catalog.service_index(key[0]) for key in keys]
            self._changed_at = max([self._changed_at, *indexes])
        if not scopes:
            return
        keys = list(dict.fromkeys(keys))
        if len(keys) > MAX_NOTED:
            self._reload_for(keys)
            return
        index = catalog.index
        by_scope: dict[_Scope, list[Change]] = {}
        for key in keys:
            heard = self._scopes_of(key)
            # Pass a change on only if this log entry has advanced the service's index,
            # or if the change is about a machine. The index stays the same if a drain
            # is changed for an instance that is not registered.
            if heard and (is_machine(key) or catalog.service_index(key[0]) == index):
                change = (key, entry_at(catalog, key))
                for scope in heard:
                    by_scope.setdefault(scope, []).append(change)
        for scope, changes in by_scope.items():
            for live in scopes[scope].values():
                self._notify(live, index, changes)

    def _reload_for(self, keys: list[InstanceKey]) -> None:
        """Reload the queries that may be affected by changes of these instances."""
        # If there are queries about nodes, look at every changed instance, since each
        # may be on a different node. Otherwise one instance per service is enough.
        if self._nodes:
            scopes = {scope for key in keys for scope in self._scopes_of(key)}
        else:
            one_of_each = {key[0]: key for key in keys}.values()
            scopes = {scope for key in one_of_each for scope in self._scopes_of(key)}
        for scope in sorted(scopes):
            for live in self._scopes[scope].values():
                live.reload(self.covered.of(live.query))
                self._schedule(live)

    def outputs_changed(self, keys: list[InstanceKey]) -> None:
        if not self._scopes:
            return
        catalog, showing = self._catalog, set(keys)
        # The checks of a machine are shown with each of its instances.
        for key in set(filter(is_machine, keys)):
            if (record := catalog.machines.shown.get(key)) is not None:
                guests = catalog.instances.on_machine(record.registration)
                showing.update(instance_key(guest.registration) for guest in guests)
        for scope in {scope for key in showing for scope in self._scopes_of(key)}:
            for live in self._scopes[scope].values():
                live.has_new_outputs = True

    def _scopes_of(self, key: InstanceKey) -> list[_Scope]:
        """Return the scopes of the queries that a change of ``key`` may affect."""
        concerned = {(key[0].lower(), "")}
        if is_remote(key[0]):
            concerned.add((link_name(datacenter_of(key[0])), ""))
        else:
            concerned.update((_ALL, *self._nodes_of(key)))
        return [scope for scope in concerned if scope in self._scopes]

    def _nodes_of(self, key: InstanceKey) -> list[_Scope]:
        """Return the scopes of a changed instance's former node and present node."""
        if not self._nodes:
            return []
        names = [self._node_of.pop(key, "")]
        catalog = self._catalog
        instance = catalog.instance_or_machine(key)
        if instance is not None and not instance.registration.datacenter:
            names.append(annotations.node_name(instance.registration).lower())
            if names[-1] in self._nodes:
                self._node_of[key] = names[-1]
        return [("", name) for name in names if name]

    def _last_change(self) -> int:
        if self._changed_at is None:
            # The catalog keeps the index of the last removal under the empty name.
            names = ("", *self._catalog.names())
            self._changed_at = max(map(self._catalog.service_index, names))
        return self._changed_at

    def restored(self) -> None:
        """Reload the queries that are in use, and drop the others."""
        self.covered.forget()
        self._changed_at, self._merges = None, self._catalog.rules.consul_merged_reads
        for query in list(self._queries.unused()):
            self._queries.drop(query)
        self._node_of.clear()
        for live in self._queries.values():
            live.reload(self.covered.of(live.query))
            self._schedule(live)

    def counters(self) -> dict[str, float]:
        """Return the cache's metrics."""
        return {
            "registry_consul_queries": len(self),
            "registry_consul_query_bytes": self._queries.size,
        }

    async def run(self) -> None:
        """Periodically drop the queries that are no longer used."""
        while True:
            await asyncio.sleep(SWEEP_EACH_S)
            await self.sweep()

    async def sweep(self) -> None:
        """Drop the queries that were not used for ``UNUSED_S``."""
        before_s = self._clock.now_s() - UNUSED_S
        # A read that the fast path answers from its own cache does not pass through
        # `using`. It only calls the query's `version`, which sets `was_read`. So mark
        # those queries as recently used now, or they would be dropped below.
        read = [live for live in self._queries.values() if live.was_read]
        async for live in self._lane.paced(read):
            if not live.is_dropped:
                with self.using(live.query):
                    live.was_read = False
        while self._queries.drop_idle(before_s):
            await self._lane.pause()

    def _notify(self, live: LiveQuery, index: int, changes: list[Change]) -> None:
        names = self.covered.of(live.query)
        if names != live.names:
            live.reload(names)
        elif names is None:
            if not live.query.listing.has_machines:
                changes = [change for change in changes if change[0][0]]
            if changes:
                live.note(index, changes)
        elif own := [change for change in changes if change[0][0] in names]:
            live.note(index, own)
        self._schedule(live)

    def _add(self, query: Query, user: str) -> LiveQuery:
        bounds, scope = self._bounds, _scope_of(query)
        if len(others := self._scopes.get(scope, {})) >= bounds.of_scope:
            self._drop_one(one for one in others if not self._queries.is_in_use(one))
        if len(others) >= bounds.of_scope:
            held = Counter(map(self._held.user_of, others))
            most = max(held.values(), default=0)
            if why := refusal(held[user], most, len(others), bounds.of_scope):
                raise _too_many(f"{bounds.of_scope} different queries like this", why)
        if len(self) >= bounds.queries:
            self._drop_one(self._queries.unused())
        if why := self._held.refusal(user, bounds.queries):
            raise _too_many(f"{bounds.queries} different queries", why)
        live = LiveQuery(
            query,
            self.covered.of(query),
            self._catalog,
            self._clock,
            self._last_change,
            self._nodes_of,
        )
        self._scopes.setdefault(scope, {})[query] = live
        self._held.put(user, query)
        if query.only_node:
            self._nodes.add(query.only_node)
        self._queries.put(query, live, 0)
        return live

    def _drop_one(self, unused: Iterable[Query]) -> None:
        if (query := next(iter(unused), None)) is not None:
            self._queries.drop(query)

    def _dropped(self, query: Query, live: LiveQuery) -> None:
        live.drop()
        self._busy.pop(live, None)
        scope = _scope_of(query)
        del self._scopes[scope][query]
        self._held.remove(query)
        self._held_bytes.remove(query)
        if not self._scopes[scope]:
            del self._scopes[scope]
            self._nodes.discard(query.only_node)
            if not self._nodes:
                self._node_of.clear()

    def _fail(self, live: LiveQuery, error: Exception) -> None:
        self._queries.drop(live.query)
        for reader in live.readers:
            if not reader.done():
                reader.set_exception(error)
        for watcher in live.watchers:
            if not watcher.done():
                watcher.set_result(None)

    def _schedule(self, live: LiveQuery) -> None:
        if live.has_work and not live.is_dropped:
            self._busy[live] = None
            if self._worker is None or self._worker.done():
                self._worker = asyncio.create_task(self._work())

    async def _work(self) -> None:
        while self._busy:
            live, _ = self._busy.popitem(last=False)
            has_woken_many = self._work_on(live, self._lane.has_time)
            self._schedule(live)
            if has_woken_many:
                await asyncio.sleep(0)
            if self._busy:
                await self._lane.pause()

    def _work_on(self, live: LiveQuery, has_time: Callable[[], bool]) -> bool:
        """Run a query's steps while there is time, but at least one step.

        Return True if many requests were woken, so the calling code should yield to the
        event loop.
        """
        before, has_woken_many = live.size_bytes, False
        is_new = not (live.is_loaded or live.watchers)
        try:
            while live.has_work:
                if (has_woken_many := live.step()) or not has_time():
                    break
        except Exception as defect:  # Fail only this query's readers.
            self._fail(live, defect)
            return False
        self._queries.resize(live.query, live.size_bytes)
        user = self._held.user_of(live.query)
        if live.size_bytes != before and not live.is_dropped:
            self._held_bytes.put(user, live.query, live.size_bytes)
        is_full = bool(self._held_bytes.refusal(user, self._bounds.size_bytes + 1))
        if is_new and not self._queries.has_room_for(live.size_bytes):
            is_full = True
        if is_full and live.size_bytes > max(before, SMALL_BYTES):
            self._fail(live, _too_large())
        return has_woken_many


def _scope_of(query: Query) -> _Scope:
    return query.stored_name.lower(), query.only_node


def _too_many(what: str, why: str) -> Overloaded:
    return Overloaded(f"this replica follows {what}, and {why}; ask another replica")


def _too_large() -> Overloaded:
    return Overloaded(
        "the answers that this replica follows take too much memory; ask for less, or"
        " ask another replica"
    )
