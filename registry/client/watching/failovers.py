"""Watches the failover services that are named in a watched service's policy.

The view of a failover service is called a *standby*. Standbys are loaded in advance, so
a failover also works while the registry is down. As on the replicas, failovers do not
chain: the failover of a failover service is ignored.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterable
from functools import partial

from registry.client.background import in_background
from registry.client.errors import ClientClosed, Refused, RegistryError
from registry.client.watching.view import View

# A new policy takes effect once the instances of its failover services have loaded, but
# at the latest after this time. The delay is needed because, under the new policy, the
# failover services may be the only ones that can take calls.
LOADING_S = 1.0
# The pause before the next try to read a failover service that could not be read.
AGAIN_S = 5.0

_log = logging.getLogger("registry.client")


class Failovers:
    """Watches the failover services of each watched service.

    A service's policy can name failover services. For each view of such a service, this
    class keeps a view of each failover service. These extra views are called
    *standbys*.

    Invariant: each open view whose policy has a failover is in ``_loaders``.
    """

    def __init__(self, open_view: Callable[[str], Awaitable[View]]) -> None:
        self._open_view = open_view
        self._loaders: dict[View, asyncio.Task[None]] = {}
        # All loader tasks, including cancelled tasks that have not ended yet.
        self._running: set[asyncio.Task[None]] = set()
        self._loading: dict[View, asyncio.Event] = {}

    async def follow(self, view: View) -> View:
        """Watch the failover services of ``view`` until ``view`` is closed.

        Wait for their first load, but no longer than ``LOADING_S``.
        """
        view.on_failover = partial(self._adjust, view)
        self._adjust(view)
        try:
            if view in self._loading:
                await self._loading[view].wait()
        except asyncio.CancelledError:
            view.close()
            raise
        return view

    def forbidden(self, name: str) -> None:
        """Close the views that watch ``name`` as a failover service.

        This is called when the token may no longer discover ``name``.
        """
        for view in list(self._loaders):
            if any(standby.name == name for standby in view.standbys):
                _keep(view, [one.name for one in view.standbys if one.name != name])
                self._adjust(view)

    async def close(self) -> None:
        """Wait for the end of all tasks. The views must be closed first."""
        await asyncio.gather(*self._running, return_exceptions=True)

    def _adjust(self, view: View) -> None:
        names = () if view.is_closed else view.failover
        if view in self._loaders:
            self._loaders.pop(view).cancel()
        if names:
            view.holds_policy = True
            self._loading.setdefault(view, asyncio.Event())
            task = in_background(self._load(view, names), name="registry failover")
            self._loaders[view] = task
            self._running.add(task)
            task.add_done_callback(self._running.discard)
        else:
            self._release(view)

    async def _load(self, view: View, names: tuple[str, ...]) -> None:
        timer = asyncio.get_running_loop().call_later(LOADING_S, self._release, view)
        try:
            errors = await self._open_missing(view, names)
        finally:
            timer.cancel()
        self._release(view)
        for name, error in errors.items():
            _log.warning(
                "Calls to %s cannot fail over to %s: %s", view.name, name, error
            )
        while errors:
            view.has_run_out = False
            await asyncio.sleep(AGAIN_S)
            # Try again to read the failover services that failed to load. But if the
            # registry refused all those reads, try again only if a call has needed the
            # failover since the last try. The reason is that each refused read adds a
            # line to the registry's log.
            is_refused = all(isinstance(error, Refused) for error in errors.values())
            if view.has_run_out or not is_refused:
                errors = await self._open_missing(view, names)
                _keep(view, names)

    async def _open_missing(
        self, view: View, names: tuple[str, ...]
    ) -> dict[str, RegistryError]:
        errors: dict[str, RegistryError] = {}
        for name in names:
            if any(standby.name == name for standby in view.standbys):
                continue
            try:
                standby = await self._open_view(name)
            except ClientClosed:
                return {}
            except RegistryError as error:
                errors[name] = error
            else:
                view.standbys += (standby,)
        return errors

    def _release(self, view: View) -> None:
        # Apply the new policy first, and close the unneeded failover views afterwards.
        # Until the policy is replaced, other threads may still pick from those views.
        view.release_policy()
        _keep(view, () if view.is_closed else view.failover)
        if view in self._loading:
            self._loading.pop(view).set()


def _keep(view: View, names: Iterable[str]) -> None:
    """Keep only the view's failover views that are in ``names``, in that order.

    The other failover views are closed.
    """
    former = {standby.name: standby for standby in view.standbys}
    view.standbys = tuple(former.pop(name) for name in names if name in former)
    for standby in former.values():
        standby.close()
