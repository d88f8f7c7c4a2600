"""Reads lists from the registry, and makes views of them."""

import asyncio
from collections.abc import Callable
from contextlib import AsyncExitStack
from functools import partial
from urllib.parse import quote

import msgspec

from registry.client.asking.asker import Asker, decoded
from registry.client.asking.caller import Caller, unnoted
from registry.client.asking.queries import service_path
from registry.client.asking.transport import HttpTransport
from registry.client.instance import Instance, ServiceSummary
from registry.client.watching.feed import Feed
from registry.client.watching.polling import InstanceList
from registry.client.watching.view import View

# Many services watch others first, and then register. So the stream of a client without
# a name is not noted for this time, or it would be shown as two callers for a day.
NAME_WAIT_S = 10.0


class ServicePage(msgspec.Struct):
    """The answer to ``GET /services``."""

    services: list[ServiceSummary]
    next: str = ""


class ViewSource:
    """Owns a client's feeds: one for the services in use, and one for idle ones."""

    def __init__(
        self,
        asker: Asker,
        transport: HttpTransport,
        caller: Caller,
        *,
        on_new_cluster: Callable[[], None],
    ) -> None:
        self._asker = asker
        feed = partial(Feed, asker, transport, on_new_cluster=on_new_cluster)
        self._caller = caller
        self._awaits_name = True
        self._name_timer: asyncio.TimerHandle | None = None
        self._used = feed(is_unnoted=lambda: self._awaits_name and not caller.name)
        self._idle = feed(is_unnoted=lambda: True)
        caller.on_change = self._used.renamed

    async def watch(self, name: str) -> View:
        """Read a service, and follow it."""
        answer = await self._asker.read(service_path(name))
        listed = decoded(answer, InstanceList)
        if self._name_timer is None:
            loop = asyncio.get_running_loop()
            self._name_timer = loop.call_later(NAME_WAIT_S, self._stop_awaiting_name)
        return self._used.add(name, listed.instances, answer.index)

    def _stop_awaiting_name(self) -> None:
        self._awaits_name = False
        if not self._caller.name:
            self._used.renamed()

    def set_aside(self, view: View) -> View:
        """Replace a view by one that does not make the client a caller."""
        return self._used.move(view, self._idle)

    def resume(self, view: View) -> View:
        """Undo ``set_aside``."""
        return self._idle.move(view, self._used)

    async def peek(self, name: str) -> list[Instance]:
        """Read a service without becoming its caller."""
        with unnoted():
            answer = await self._asker.read(service_path(name))
        return decoded(answer, InstanceList).instances

    async def names(self, after: str, limit: int) -> tuple[list[str], bool]:
        """Return the service names that follow ``after``, and if there are more."""
        query = f"?after={quote(after, safe='')}&limit={limit}"
        page = decoded(await self._asker.read(f"/services{query}"), ServicePage)
        return [one.service_name for one in page.services], bool(page.next)

    async def close(self) -> None:
        """Close all views and streams."""
        if self._name_timer is not None:
            self._name_timer.cancel()
        async with AsyncExitStack() as steps:
            steps.push_async_callback(self._idle.close)
            await self._used.close()
