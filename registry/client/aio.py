"""The client for asyncio: every method of the library, as a coroutine."""

import asyncio
import os
import ssl
import uuid
from collections.abc import AsyncGenerator, AsyncIterator, Coroutine, Mapping, Sequence
from contextlib import (
    AbstractAsyncContextManager,
    AsyncExitStack,
    asynccontextmanager,
    suppress,
)
from typing import Any, Self, Unpack, cast
from urllib.parse import quote

from registry.client.asking.addresses import DEFAULT_URL, URL_SETTING, replica_urls
from registry.client.asking.asker import Asker, decoded
from registry.client.asking.caller import CallerName
from registry.client.asking.queries import (
    RouteOptions,
    Words,
    route_path,
    service_path,
    tags_of,
)
from registry.client.asking.transport import HttpTransport
from registry.client.authorities import tls_context
from registry.client.background import in_background
from registry.client.calling.calls import Call, Calls, Choice
from registry.client.calling.reporter import Reporter, name_of
from registry.client.calling.trials import Trials
from registry.client.credentials import Authorization
from registry.client.errors import ClientClosed, UnknownServiceId
from registry.client.instance import Instance, MetadataValue, Pick, ServiceSummary
from registry.client.locking.block import LockBlock
from registry.client.locking.contender import TTL_S as LOCK_TTL_S
from registry.client.locking.lock import Lock
from registry.client.locking.locks import Locks
from registry.client.options import warn_of_unknown
from registry.client.presence.claim import Details, claim_of
from registry.client.presence.crashes import crash_of
from registry.client.presence.keeper import Keeper, Kept, Registered
from registry.client.presence.registrations import DRAIN_S, Registrations
from registry.client.presence.switch import is_off, warn_of_off
from registry.client.signals import DEPARTURES
from registry.client.unentered import warns_unless_entered
from registry.client.watching.disk_cache import MAX_AGE_S, files_for
from registry.client.watching.polling import InstanceList
from registry.client.watching.source import ServicePage, ViewSource
from registry.client.watching.view import HAND_OVER_S, View

TIMEOUT_S = 10.0

# The running tasks of ``keep_registered``, each with its client. The references here
# keep both from being garbage collected.
_holders: dict[asyncio.Task[None], AsyncRegistry] = {}


class AsyncRegistry:
    """A client of the service registry, for asyncio.

    >>> async def main():
    ...     async with AsyncRegistry(URLS) as registry:
    ...         async with registry.registered("billing", port=8080, drain_s=0) as me:
    ...             [billing] = await registry.discover("billing")
    ...             return billing.port, billing.service_id == me.service_id
    >>> asyncio.run(main())
    (8080, True)

    ``urls`` are the addresses of all replicas, or the address of a load balancer in
    front of them. By default they are read from ``SERVICE_REGISTRY_URL``, and if that
    is not set, ``http://localhost:8100`` is used.

    A client belongs to the event loop in which it is first used. ``close`` ends
    everything that it has started; ``async with`` calls it.
    """

    def __init__(
        self,
        urls: str | Sequence[str] = (),
        *,
        timeout_s: float = TIMEOUT_S,
        headers: Mapping[str, str] | None = None,
        token: str = "",
        tls: ssl.SSLContext | None = None,
        caller: str = "",
        cache_dir: str | os.PathLike[str] = "",
        cache_max_age_s: float = MAX_AGE_S,
    ) -> None:
        """Make a client; it connects when it is first used.

        - ``timeout_s``: the timeout of each call, including retries.
        - ``headers``: sent with each request, for example for a proxy.
        - ``token``: by default the value of ``SERVICE_REGISTRY_TOKEN``, or the content
          of the file that ``SERVICE_REGISTRY_TOKEN_FILE`` names. The file may change
          while the client is used.
        - ``tls``: for a client certificate. By default the client trusts the
          certificate authorities in the file that ``SERVICE_REGISTRY_CA_FILE`` names,
          or else the system's.
        - ``caller``: the name under which the registry shows this client among the
          callers of a service; ``-`` hides the client. Default: the value of
          ``SERVICE_REGISTRY_CALLER``, or the service that the client or process has
          registered.
        - ``cache_dir``: a folder for the instance lists and policies of ``call`` and
          ``watch``, and for the replica addresses learned from the cluster. With it,
          the program can restart while none of ``urls`` responds.
        - ``cache_max_age_s``: how long a cached list may be used after the registry
          last confirmed it.

        Raises ValueError for a wrong argument or setting.
        """
        is_off()  # Fail early if SERVICE_REGISTRY_REGISTER has an invalid value.
        given = replica_urls(urls or os.environ.get(URL_SETTING) or DEFAULT_URL)
        authorization = Authorization(given, token)
        # Settings often arrive as strings, for example from the environment.
        self._timeout_s = timeout_s = float(timeout_s)
        self._caller = CallerName(caller)
        self._transport = HttpTransport(
            headers,
            authorization=authorization,
            tls=tls or tls_context(given),
            caller=self._caller,
        )
        self._asker = Asker(
            authorization.urls,
            self._transport,
            timeout_s=timeout_s,
            reads_ca_setting=tls is None,
        )
        self.locks = Locks(self._asker)
        self.registrations = Registrations(
            self._asker, self._caller, timeout_s=timeout_s, locks=self.locks
        )
        self._views = ViewSource(
            self._asker,
            self._transport,
            self._caller,
            on_new_cluster=self.registrations.renew_all,
            files=files_for(
                cache_dir,
                cache_max_age_s,
                urls=given,
                caller=caller,
                token=token,
                headers=headers,
            ),
        )
        disk = self._views.disk
        self._transport.learn_for(self._asker.replicas, disk if disk.is_on else None)
        self._reporter = Reporter(self._asker)
        self._reporter.is_followed = self._views.feed.is_followed
        self._views.feed.on_news = self._reporter.hurry
        trials = Trials(self._asker, self._reporter)
        self.calls = Calls(self._views, self._reporter, trials)
        self._closer: AsyncGenerator[None] | None = None

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, _kind: object = None, error: BaseException | None = None, *_: object
    ) -> None:
        self.registrations.crashed(crash_of(error))
        await self.close()

    async def close(self) -> None:
        """End all ``registered`` blocks, release all locks, and disconnect."""
        # All steps run, even if one of them is cancelled.
        async with AsyncExitStack() as steps:
            closer, self._closer = self._closer, None
            if closer is not None:
                steps.push_async_callback(closer.aclose)
            steps.callback(self._caller.close)
            steps.push_async_callback(self._transport.close)
            steps.push_async_callback(self._close_views_and_reporter)
            steps.push_async_callback(self.calls.close)
            steps.push_async_callback(self.locks.close)
            for holder, client in _holders.copy().items():
                if client is self:
                    steps.push_async_callback(_release, holder)
            await self.registrations.end_all()

    async def _close_views_and_reporter(self) -> None:
        """Close the views and the reporter at the same time.

        Either may have to wait while the registry is down.
        """
        last_report = in_background(self._reporter.close(), name="registry last report")
        try:
            await self._views.close()
        finally:
            await last_report

    async def _disconnect_with_loop(self) -> AsyncGenerator[None]:
        # This generator closes the connections when ``asyncio.run`` ends: after all
        # tasks have ended, ``asyncio.run`` closes every open async generator.
        try:
            yield
        finally:
            await self._transport.close()

    # -- registering

    @warns_unless_entered
    @asynccontextmanager
    async def registered(
        self,
        name: str,
        *,
        port: int,
        host: str = "",
        drain_s: float = DRAIN_S,
        **details: Unpack[Details],
    ) -> AsyncIterator[Registered]:
        """Keep an instance of ``name`` registered while the ``with`` block runs.

        The library sends the heartbeats, and registers again under the same id if the
        registry has lost the registration. At the end of the block, and on SIGTERM, the
        instance is first removed from the service's list. Then it has ``drain_s``
        seconds to serve callers that still have an older list. An exception that leaves
        the block is reported as a crash.

        - ``host``: by default the local address from which this machine reaches the
          registry.
        - ``details``: see ``registry.client.presence.claim.Details``.

        Raises Refused, for example for a wrong field. If no replica can be reached, the
        block runs anyway, and the instance is listed as soon as a replica responds.
        With ``SERVICE_REGISTRY_REGISTER=false`` the block runs, and nothing is sent.
        """
        keeper = await self.registrations.prepare(
            name, host=host, port=port, drain_s=drain_s, details=details
        )
        loop, within_s = asyncio.get_running_loop(), keeper.leaves_within_s
        # Install the SIGTERM handler before registering. The instance is listed even
        # before the registry's response arrives, so a SIGTERM during that wait must
        # already take it off the list.
        with DEPARTURES.first(keeper.leave, loop, within_s=within_s) as is_ending:
            await self.registrations.begin(keeper, is_ending=is_ending)
            try:
                yield keeper
            except BaseException as error:
                keeper.crashed(crash_of(error))
                raise
            finally:
                await self.registrations.end(keeper)

    async def keep_registered(
        self,
        name: str,
        *,
        port: int,
        host: str = "",
        drain_s: float = DRAIN_S,
        **details: Unpack[Details],
    ) -> Kept[Coroutine[Any, Any, None]]:
        """Like ``registered``, but without a block.

        The instance stays registered until the result is closed, the client is closed,
        or ``asyncio.run`` ends. You need not keep a reference to the result or to the
        client.

        >>> async def main():
        ...     async with AsyncRegistry(URLS) as registry:
        ...         me = await registry.keep_registered("mail", port=8025, drain_s=0)
        ...         listed = await registry.discover("mail")
        ...         await me.close()
        ...         return len(listed), await registry.discover("mail")
        >>> asyncio.run(main())
        (1, [])
        """
        if self._closer is None:
            self._closer = self._disconnect_with_loop()
            await anext(self._closer)
        block = self.registered(name, port=port, host=host, drain_s=drain_s, **details)
        entered: asyncio.Future[Registered] = asyncio.Future()

        async def hold() -> None:
            async with block as registration:
                entered.set_result(registration)
                await asyncio.Future()

        holder = in_background(hold(), name=f"hold {name}")
        _holders[holder] = self
        holder.add_done_callback(_holders.pop)
        either: list[asyncio.Future[Any]] = [entered, holder]
        try:
            await asyncio.wait(either, return_when=asyncio.FIRST_COMPLETED)
        except asyncio.CancelledError:
            await _release(holder)
            raise
        if holder.cancelled():
            raise ClientClosed("this client is closed")
        if holder.done():
            holder.result()  # Raises the error that made the registration fail.
        keeper = cast(Keeper, entered.result())
        keeper.close = lambda: _release(holder)
        return keeper

    async def register(
        self, name: str, host: str, port: int, **details: Unpack[Details]
    ) -> str:
        """Register an instance, and return its id. The caller sends the heartbeats."""
        claim = claim_of(name, host, port, details, new_id=str(uuid.uuid4()))
        if is_off():
            warn_of_off(str(name))
        else:
            await self._asker.write("POST", "/register", claim)
            self._caller.registered(name, is_kept=False)
        return claim.service_id

    async def heartbeat(
        self, service_id: str, *, status: str = "", note: str = "", check: str = ""
    ) -> None:
        """Send a heartbeat for a registration.

        ``status`` can be ``healthy`` or ``unhealthy``, to report the health of the
        service with a ``note``. If ``check`` is the id of a TTL check, ``status`` is
        the status of that check, and can also be ``warning``. Raises UnknownServiceId
        if the registration has ended; then register again.
        """
        if is_off():
            return
        report = {"status": status, "note": note} if status else None
        if check:
            report = {"check": check, "status": status, "note": note}
        path = f"/heartbeat/{quote(service_id, safe='')}"
        await self._asker.renew(path, report, timeout_s=self._timeout_s)

    async def deregister(self, service_id: str) -> None:
        """End a registration. It is no error if it has ended already."""
        if is_off():
            return
        path = f"/deregister/{quote(service_id, safe='')}"
        with suppress(UnknownServiceId):
            await self._asker.write("DELETE", path)

    # -- locks

    def lock(
        self,
        name: str,
        *,
        ttl_s: float = LOCK_TTL_S,
        wait_s: float | None = None,
        holder: str = "",
    ) -> AbstractAsyncContextManager[Lock]:
        """Hold a lock while the ``async with`` block runs.

        If the lock is lost, the block is cancelled and raises LockLost, before the
        registry can grant the lock again.

        - ``ttl_s``: how long the lock stays held after this process has died.
        - ``wait_s``: raise LockHeld after this time. Default: wait for ever.
        - ``holder``: the holder's name, for display. Default: this machine and process.

        >>> async def main():
        ...     async with AsyncRegistry(URLS) as registry:
        ...         async with registry.lock("nightly") as lock:
        ...             return lock.is_held
        >>> asyncio.run(main())
        True
        """
        return LockBlock(
            "lock(...)",
            lambda: self.locks,
            lambda locks, on_change: locks.contender(
                name, ttl_s=ttl_s, holder=holder, on_change=on_change
            ),
            wait_s=wait_s,
        )

    # -- finding and calling services

    async def discover(
        self,
        name: str,
        *,
        zone: str = "",
        tag: Words = (),
        metadata: Mapping[str, MetadataValue] | None = None,
        status: str = "",
    ) -> list[Instance]:
        """Ask the registry for the healthy instances of a service.

        - ``zone``, ``tag``, ``metadata``: return only instances that have all of them.
        - ``status``: return instances with this status instead, or ``all``.

        The list is empty if there are none, or if the service is unknown.
        """
        path = service_path(name, zone=zone, tag=tag, metadata=metadata, status=status)
        return decoded(await self._asker.read(path), InstanceList).instances

    async def services(self) -> list[ServiceSummary]:
        """Return all services, sorted by name."""
        found: list[ServiceSummary] = []
        after = ""
        while True:
            query = f"?after={quote(after, safe='')}" if after else ""
            page = decoded(await self._asker.read(f"/services{query}"), ServicePage)
            found += page.services
            if page.next <= after:
                return found
            after = page.next

    async def watch(self, name: str) -> View:
        """Return a view of a service; the registry keeps the view up to date.

        >>> async def main():
        ...     async with AsyncRegistry(URLS) as registry:
        ...         billing = await registry.watch("billing")
        ...         async with registry.registered("billing", port=8080, drain_s=0):
        ...             async for change in billing:
        ...                 if change.added:
        ...                     return billing.pick().port
        >>> asyncio.run(main())
        8080
        """
        return await self._views.watch(name)

    @asynccontextmanager
    async def call(
        self, name: str, **choice: Unpack[Choice]
    ) -> AsyncIterator[Instance]:
        """Pick an instance for the calls in the ``with`` block, and report the outcome.

        The instance comes from a list in memory, by the policy of the service. Network
        errors, and exceptions with an HTTP status of 500 or more (such as those of
        ``raise_for_status``), count as failures. The registry's circuit breaker ejects
        an instance that fails for many callers.

        ``choice``: see ``registry.client.calling.calls.Choice``. With ``tag="leader"``
        only an instance with that tag is picked. Raises NoInstance.

        >>> async def main():
        ...     async with AsyncRegistry(URLS) as registry:
        ...         await registry.register("invoices", "10.0.0.7", 8080)
        ...         async with registry.call("invoices") as instance:
        ...             return instance.url("/v1")
        >>> asyncio.run(main())
        'http://10.0.0.7:8080/v1'
        """
        with self.calls.made(await self._callee(name, choice), **choice) as call:
            yield call.instance

    @asynccontextmanager
    async def made(self, name: str, **choice: Unpack[Choice]) -> AsyncIterator[Call]:
        """Like ``call``, but yield a ``Call`` with ``instance`` and ``timeout_s``.

        The block can also report the HTTP status of the response, with
        ``Call.answered``.
        """
        with self.calls.made(await self._callee(name, choice), **choice) as call:
            yield call

    async def _callee(self, name: str, choice: Choice) -> View:
        view = self.calls.known(name) or await self.calls.view(name)
        if "tag" in choice:
            tags = choice["tag"] = tags_of(choice["tag"])
            await view.await_hand_over(tags, HAND_OVER_S)
        return view

    async def route(self, name: str, **options: Unpack[RouteOptions]) -> Pick:
        """Let the registry pick an instance by the policy of the service.

        Unlike ``call`` this costs a request for each pick. Pass the result to
        ``report`` after the call. Raises NoInstance or UnknownService.
        """
        for option in options.keys() - RouteOptions.__optional_keys__:
            warn_of_unknown("route", option)
        return decoded(await self._asker.read(route_path(name, **options)), Pick)

    async def report(
        self,
        pick: Pick,
        outcome: str = "success",
        *,
        status: int = 0,
        latency_ms: float = 0.0,
    ) -> None:
        """Report the outcome of a call to an instance that ``route`` has picked.

        ``outcome`` is ``success``, ``error``, ``timeout``, ``connect_error``,
        ``reset``, ``rejected`` or ``cancelled``.
        """
        body = {
            "service": pick.service,
            "instance": name_of(pick.instance),
            "outcome": outcome,
            "latency_ms": latency_ms,
        }
        if pick.pick:
            body["pick"] = pick.pick
        if status:
            body["status"] = status
        to = pick.report_to.removesuffix("/report")
        await self._asker.report("/report", body, to=to, is_once=bool(pick.pick))


async def _release(holder: asyncio.Task[None]) -> None:
    """Cancel a task of ``keep_registered``, and wait until it has deregistered."""
    if not holder.cancelling():
        holder.cancel()
    await asyncio.wait([holder])
