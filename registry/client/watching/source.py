"""Reads lists from the registry, and makes views of them."""

import asyncio
import time
from collections.abc import Callable
from contextlib import AsyncExitStack
from urllib.parse import quote

import msgspec

from registry.client.asking.asker import Asker, decoded
from registry.client.asking.caller import Caller, failing_over, unnoted
from registry.client.asking.misses import Misses
from registry.client.asking.queries import service_path
from registry.client.asking.transport import HttpTransport
from registry.client.errors import RegistryError
from registry.client.instance import Instance, ServiceSummary
from registry.client.watching.failovers import Failovers
from registry.client.watching.feed import Feed
from registry.client.watching.listing import Listing
from registry.client.watching.polling import InstanceList, listing_of
from registry.client.watching.view import View

# Many services watch others first, and then register. So the stream of a client without
# a name is not noted for this time, or it would be shown as two callers for a day.
NAME_WAIT_S = 10.0
# For ``refresh``: how long a read counts as new, its time limit, and the pause after a
# failure, so that an outage of the registry delays few calls.
FRESH_S = 1.0
REFRESH_WITHIN_S = 1.0
REFRESH_AGAIN_S = 10.0


class ServicePage(msgspec.Struct):
    """The answer to ``GET /services``."""

    services: list[ServiceSummary]
    next: str = ""


class ViewSource:
    """Owns a client's feed, which ``watch`` and ``call`` share."""

    def __init__(
        self,
        asker: Asker,
        transport: HttpTransport,
        caller: Caller,
        *,
        on_new_cluster: Callable[[], None],
    ) -> None:
        self.asker = asker
        self._caller = caller
        self._awaits_name = True
        self._name_timer: asyncio.TimerHandle | None = None
        self._failovers = Failovers(
            lambda name: self._follow(name, is_cache=True, is_unnoted=True)
        )
        self._feed = Feed(
            asker,
            transport,
            on_new_cluster=on_new_cluster,
            is_unnoted=lambda: self._awaits_name and not caller.name,
            on_forbidden=self._failovers.forbidden,
        )
        self.misses = Misses(asker)
        caller.on_change = self._feed.renamed

    async def watch(self, name: str) -> View:
        """Follow a service. The client is its caller until the view is closed."""
        # A registration may follow and name the client. Only the stream can be renamed.
        is_unnamed = not self._caller.name
        view = await self._follow(name, is_cache=False, is_unnoted=is_unnamed)
        if is_unnamed and not view.instances:
            self.misses.add(name)
        if self._name_timer is None:
            loop = asyncio.get_running_loop()
            self._name_timer = loop.call_later(NAME_WAIT_S, self._stop_awaiting_name)
        return await self._failovers.follow(view)

    async def cache(self, name: str) -> View:
        """Follow a service. The registry notes only the first read."""
        view = await self._follow(name, is_cache=True, is_unnoted=False)
        return await self._failovers.follow(view)

    async def refresh(self, view: View) -> None:
        """Read a service and its failover again, as the stream may have stood still.

        If that fails, the lists stay, and the next reads are left out for a while.
        """
        try:
            async with asyncio.timeout(REFRESH_WITHIN_S):
                for one in (view, *view.standbys):
                    listing = await self._read(one.name, is_cache=True, is_unnoted=True)
                    self._feed.refresh(one.name, listing)
        except (RegistryError, TimeoutError):
            view.fresh_until_s = time.monotonic() + REFRESH_AGAIN_S
        else:
            view.fresh_until_s = time.monotonic() + FRESH_S

    async def _read(self, name: str, *, is_cache: bool, is_unnoted: bool) -> Listing:
        with unnoted(is_unnoted), failing_over(is_cache):
            answer = await self.asker.read(service_path(name), is_urgent=True)
        instances = decoded(answer, InstanceList).instances
        return await listing_of(self.asker, name, answer, instances)

    async def _follow(self, name: str, *, is_cache: bool, is_unnoted: bool) -> View:
        listing = await self._read(name, is_cache=is_cache, is_unnoted=is_unnoted)
        view = self._feed.add(name, listing, is_cache=is_cache)
        view.fresh_until_s = time.monotonic() + FRESH_S
        view.on_miss = self.misses.add
        self.misses.start()
        return view

    def _stop_awaiting_name(self) -> None:
        self._awaits_name = False
        if not self._caller.name:
            self._feed.renamed()

    async def exists(self, name: str, *, is_noted: bool) -> bool:
        """Tell if a service has instances or a policy, without following it."""
        listing = await self._read(name, is_cache=True, is_unnoted=not is_noted)
        return bool(listing.entries or listing.policy.whole())

    async def peek(self, name: str) -> list[Instance]:
        """Read a service without becoming its caller."""
        with unnoted():
            answer = await self.asker.read(service_path(name), is_urgent=True)
        return decoded(answer, InstanceList).instances

    async def services(
        self, after: str, limit: int, datacenter: str = ""
    ) -> ServicePage:
        """Return the services whose names follow ``after``; by default, our own."""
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
            steps.push_async_callback(self.misses.close)
            steps.push_async_callback(self._failovers.close)
            await self._feed.close()
