"""Suggests the most similar service name for each unknown name that is looked up.

The searches run in the background: a search of a large catalog takes seconds, and the
list of outages must not wait for it.
"""

import asyncio
from collections.abc import Collection, Hashable, Iterable
from itertools import chain

from registry.discovery.hidden_names import Sees
from registry.discovery.nearest import nearest_names
from registry.limits.budgets.cache import Cache
from registry.replication.context import ReplicaContext
from registry.support.names.remote_names import is_remote

WAIT_S = 0.2
MAX_SEARCHES, MAX_RESULTS = 40, 1_000
# A result is cached for KEPT_FACTOR times as long as its search took, but at most for
# MAX_KEPT_S.
KEPT_FACTOR, MAX_KEPT_S = 1_000, 3_600.0

# A cache key: the client's permissions to discover services, and the unknown name.
_Key = tuple[Hashable, str]


class Suggestions:
    """Searches for similar service names, and caches the results for all requests."""

    def __init__(self, context: ReplicaContext) -> None:
        self._catalog = context.catalog
        self._now_s = context.clock.now_s
        self._lane = context.pacer.lane("suggestions")
        self._one_at_a_time = asyncio.Lock()
        self._searches: dict[_Key, asyncio.Task[None]] = {}
        # The most similar name for each key, and the time at which that result expires.
        self._results: Cache[_Key, tuple[str | None, float]] = Cache(MAX_RESULTS)

    async def of(
        self, names: Collection[str], permissions: Hashable, sees: Sees
    ) -> list[str | None]:
        """Return the most similar known name for each of ``names``.

        An entry is None if no name is similar, or if its search has not finished.
        Results are cached by ``permissions``, so clients with equal ``permissions``
        must be able to discover the same services.
        """
        keys, searches = [(permissions, name) for name in names], self._searches
        for key in keys:
            is_due = self._results.get(key, (None, 0.0))[1] <= self._now_s()
            if is_due and key not in searches and len(searches) < MAX_SEARCHES:
                searches[key] = asyncio.create_task(self._search(key, sees))
        if running := [searches[key] for key in keys if key in searches]:
            await asyncio.wait(running, timeout=WAIT_S)
        return [self._results.get(key, (None, 0.0))[0] for key in keys]

    def _candidates(self, name: str) -> Iterable[str]:
        """Return the names that may be suggested for ``name``.

        A local name such as ``shop`` is never suggested for a remote name such as
        ``shop@west``, or the reverse.
        """
        if is_remote(name):
            return self._catalog.instances.remote_names.all()
        return chain(self._catalog.names(), list(self._catalog.outages.down))

    async def _search(self, key: _Key, sees: Sees) -> None:
        try:
            async with self._one_at_a_time:
                began_s = self._now_s()
                known = self._candidates(key[1])
                found = await nearest_names(key[1], filter(sees, known), 1, self._lane)
            kept_s = min(MAX_KEPT_S, KEPT_FACTOR * (self._now_s() - began_s))
            result = found[0] if found else None, self._now_s() + kept_s
            self._results.put(key, result, 1)
        finally:
            del self._searches[key]
