"""Reads lists from the registry, and makes views of them."""

import asyncio
import logging
import time
from collections.abc import Callable, Iterator
from contextlib import AsyncExitStack, contextmanager
from functools import partial
from urllib.parse import quote

import msgspec

from registry.client.asking.asker import Asker, decoded
from registry.client.asking.caller import CallerName, failing_over, unnoted
from registry.client.asking.misses import Misses
from registry.client.asking.queries import service_path
from registry.client.asking.transport import HttpTransport, ReplicaResponse
from registry.client.errors import Refused, RegistryError
from registry.client.instance import Instance, ServiceSummary
from registry.client.listing import Listing
from registry.client.watching.disk_cache import DiskCache
from registry.client.watching.failovers import Failovers
from registry.client.watching.fallback import Fallback
from registry.client.watching.feed import Feed
from registry.client.watching.list_files import ListFiles, SavedList
from registry.client.watching.polling import InstanceList, listing_of
from registry.client.watching.rechecks import Rechecks
from registry.client.watching.view import View

# How long a client without a caller name waits to get one. During this wait, the client
# asks the registry not to record it as a caller.
#
# The wait is needed because such a client gets its name when it registers, and many
# programs watch other services before they register. Without the wait, the registry
# would show the client twice for a day: once without its name, and once with it.
NAME_WAIT_S = 10.0
# The times that ``ViewSource.refresh`` uses:
#
# - FRESH_S: how long a list counts as fresh after it was read.
# - REFRESH_WITHIN_S: the timeout of one refresh.
# - REFRESH_AGAIN_S: how long refreshes are skipped after one has failed. Because of
#   this pause, an outage of the registry delays only a few calls.
FRESH_S = 1.0
REFRESH_WITHIN_S = 1.0
REFRESH_AGAIN_S = 10.0

_log = logging.getLogger("registry.client")


class ServicePage(msgspec.Struct):
    """The response to ``GET /services``."""

    services: list[ServiceSummary]
    next: str = ""


class ViewSource:
    """Creates a client's views, which are live lists of a service's instances.

    It also owns the ``Feed``, which receives changes from the registry and updates the
    views. The client's methods ``watch`` and ``call`` share this one feed.
    """

    def __init__(
        self,
        asker: Asker,
        transport: HttpTransport,
        caller: CallerName,
        *,
        on_new_cluster: Callable[[], None],
        files: ListFiles | None = None,
    ) -> None:
        """``files`` is the disk cache of the lists; None turns it off."""
        self.asker = asker
        self.disk = DiskCache(files)
        self.fallback = Fallback(asker, transport, self.disk)
        self._rechecks = Rechecks(self._recheck)
        self._caller = caller
        self._awaits_name = True
        self._name_timer: asyncio.TimerHandle | None = None
        self._failovers = Failovers(
            lambda name: self._follow(name, is_cache=True, is_unnoted=True)
        )
        self.feed = Feed(
            asker,
            transport,
            on_new_cluster=on_new_cluster,
            is_unnoted=lambda: self._awaits_name and not caller.name,
            on_forbidden=self._failovers.forbidden,
            cache=self.disk,
        )
        self.misses = Misses(asker)
        caller.on_change = self.feed.renamed

    async def watch(self, name: str) -> View:
        """Watch a service. The client counts as a caller until the view is closed."""
        # If the client has no caller name yet, ask the registry not to record the first
        # read of the service. The client may get a name later, when it registers. It
        # can then reopen its event stream under that name. But the first read cannot be
        # corrected in that way: it would stay recorded under an unnamed caller.
        is_unnamed = not self._caller.name
        view = await self._follow(name, is_cache=False, is_unnoted=is_unnamed)
        if is_unnamed and not view.instances:
            self.misses.add(name)
        if self._name_timer is None:
            loop = asyncio.get_running_loop()
            self._name_timer = loop.call_later(NAME_WAIT_S, self._stop_awaiting_name)
        return await self._failovers.follow(view)

    async def cache(self, name: str) -> View:
        """Return a live view of a service, for the client to keep between calls.

        The registry records the client as a caller when the list is first read. Unlike
        with ``watch``, keeping the view open does not count as calling the service.
        """
        view = await self._follow(name, is_cache=True, is_unnoted=False)
        return await self._failovers.follow(view)

    async def refresh(self, view: View) -> None:
        """Read a service and its failover services again, as the lists may be stale.

        The lists can be stale if the thread that reads the stream was paused. If a read
        fails, the old lists stay in use, and refreshes are skipped for a while.
        """
        try:
            async with asyncio.timeout(REFRESH_WITHIN_S):
                for one in (view, *view.standbys):
                    listing = await self._read(one.name, is_cache=True, is_unnoted=True)
                    self.feed.refresh(one.name, listing)
        except RegistryError, TimeoutError:
            view.fresh_until_s = time.monotonic() + REFRESH_AGAIN_S
        else:
            view.fresh_until_s = time.monotonic() + FRESH_S

    async def _read(self, name: str, *, is_cache: bool, is_unnoted: bool) -> Listing:
        with unnoted(is_unnoted), failing_over(is_cache):
            answer = await self._ask(name)
        return await self._listing(name, answer)

    async def _recheck(self, name: str) -> None:
        with unnoted(), failing_over(True):
            answer = await self._ask(name)
            listing = await self._listing(name, answer)
        self.feed.compare(name, listing, answer.url)

    async def _ask(self, name: str) -> ReplicaResponse:
        with self.noting_refusals(name):
            return await self.asker.read(service_path(name), is_urgent=True)

    async def _listing(self, name: str, answer: ReplicaResponse) -> Listing:
        instances = decoded(answer, InstanceList).instances
        with self.noting_refusals(name):
            return await listing_of(self.asker, name, answer, instances)

    @contextmanager
    def noting_refusals(self, name: str = "") -> Iterator[None]:
        """Delete lists from the disk cache if the registry refuses our token.

        This applies to the requests inside the ``with`` block. After a 401 response,
        all saved lists are deleted. After a 403 response, only the list of the service
        ``name`` is deleted.
        """
        try:
            yield
        except Refused as error:
            if error.status == 401:
                self.disk.delete()
            elif error.status == 403 and name:
                self.disk.delete(name)
            raise

    async def _follow(self, name: str, *, is_cache: bool, is_unnoted: bool) -> View:
        read = partial(self._read, name, is_cache=is_cache, is_unnoted=is_unnoted)
        first = await self.fallback.race(read, name)
        view = self.feed.add(name, first, is_cache=is_cache)
        if isinstance(first, SavedList):
            text = "No replica gives the list of %s: using the last one, %.0f s old"
            _log.warning(text, name, view.age_s)
        view.fresh_until_s = time.monotonic() + FRESH_S
        view.on_miss, view.on_failure = self.misses.add, self._rechecks.add
        self.misses.start()
        self._rechecks.start()
        return view

    def _stop_awaiting_name(self) -> None:
        self._awaits_name = False
        if not self._caller.name:
            self.feed.renamed()

    async def exists(self, name: str, *, is_noted: bool) -> bool:
        """True if a service has instances or a policy. The service is not watched."""
        listing = await self._read(name, is_cache=True, is_unnoted=not is_noted)
        return bool(listing.entries or listing.policy.whole())

    async def peek(self, name: str) -> list[Instance]:
        """Read a service's instances once, without watching the service.

        The registry does not record this client as a caller of the service.
        """
        with unnoted():
            answer = await self._ask(name)
        return decoded(answer, InstanceList).instances

    async def services(
        self, after: str, limit: int, datacenter: str = ""
    ) -> ServicePage:
        """Return the next batch of services, starting after the name ``after``.

        Without ``datacenter``, the batch has the local services.
        """
        query = f"?after={quote(after, safe='')}&limit={limit}"
        if datacenter:
            query += f"&datacenter={quote(datacenter, safe='')}"
        answer = await self.asker.read(f"/services{query}", is_urgent=True)
        return decoded(answer, ServicePage)

    async def close(self) -> None:
        """Close all views and the stream."""
        if self._name_timer is not None:
            self._name_timer.cancel()
        async with AsyncExitStack() as steps:
            steps.push_async_callback(self.disk.close)
            steps.push_async_callback(self.misses.close)
            steps.push_async_callback(self._rechecks.close)
            steps.push_async_callback(self._failovers.close)
            await self.feed.close()
