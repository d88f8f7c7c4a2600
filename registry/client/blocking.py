"""The client without asyncio: the same methods as ``AsyncRegistry``, but blocking.

It runs an ``AsyncRegistry`` on an event loop in a thread of its own.
"""

import asyncio
import functools
import logging
import math
import os
import ssl
import time
import weakref
from collections.abc import (
    AsyncIterator,
    Callable,
    Collection,
    Coroutine,
    Iterator,
    Mapping,
    Sequence,
)
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from typing import (
    Any,
    Concatenate,
    Self,
    Unpack,
    cast,
    overload,
)

from registry.client import uwsgi
from registry.client.aio import TIMEOUT_S, AsyncRegistry
from registry.client.asking.queries import Words
from registry.client.calling.calls import Call, Calls, Choice
from registry.client.calling.names import UrlName
from registry.client.errors import ClientClosed
from registry.client.instance import Instance
from registry.client.locking.block import LockBlock
from registry.client.locking.contender import TTL_S as LOCK_TTL_S
from registry.client.locking.lock import Lock
from registry.client.loop_thread import (
    LoopThread,
    close_later,
    never_paused,
    shared,
    wait_for,
)
from registry.client.picking.picks import BY_POLICY, Headers
from registry.client.presence.claim import Details
from registry.client.presence.crashes import crash_of
from registry.client.presence.deputy import Deputy, NoDeputy
from registry.client.presence.keeper import Keeper, Kept, Registered
from registry.client.presence.registrations import DRAIN_S
from registry.client.presence.switch import is_off
from registry.client.signals import DEPARTURES
from registry.client.unentered import warns_unless_entered
from registry.client.watching.disk_cache import MAX_AGE_S
from registry.client.watching.source import REFRESH_WITHIN_S
from registry.client.watching.view import HAND_OVER_S, Change, View

# The context managers that ``keep_registered`` has entered, each with its client. The
# references here keep both from being garbage collected.
_blocks: dict[AbstractContextManager[Registered], Registry] = {}

_NO_DEPUTY = (
    "No child process can keep %s registered: %s. A thread does it, which needs uWSGI's"
    " options enable-threads and lazy-apps. Or set single-interpreter"
)

_log = logging.getLogger("registry.client")


class _Blocking[**P, T]:
    """Wraps an async method of AsyncRegistry as a blocking method of Registry."""

    def __init__(
        self, method: Callable[Concatenate[AsyncRegistry, P], Coroutine[Any, Any, T]]
    ) -> None:
        self._method = method
        self.__doc__ = method.__doc__
        # ``inspect`` and mocks with autospec read the signature from ``__wrapped__``.
        self.__wrapped__ = method

    def __call__(self, client: Registry, /, *args: P.args, **kwargs: P.kwargs) -> T:
        return client._run(lambda inner: self._method(inner, *args, **kwargs))

    @overload
    def __get__(self, client: None, owner: type) -> Self: ...
    @overload
    def __get__(self, client: Registry, owner: type) -> Callable[P, T]: ...
    def __get__(self, client: Registry | None, owner: type) -> Self | Callable[P, T]:
        if client is None:
            return self

        @functools.wraps(self._method)
        def call(*args: P.args, **kwargs: P.kwargs) -> T:
            return self(client, *args, **kwargs)

        return call


class Registry:
    """A client of the service registry, for programs without asyncio.

    It may be used from many threads. After a fork, the child gets a client of its own,
    and existing registrations still belong to the parent.

    >>> with Registry(URLS) as registry:
    ...     with registry.registered("billing", port=8080, drain_s=0) as me:
    ...         [billing] = registry.discover("billing")
    >>> billing.port, billing.service_id == me.service_id
    (8080, True)
    """

    # Set at the first use in each process, not in ``__init__``. The LoopThread creates
    # threading locks, and gevent may not have monkey-patched ``threading`` yet when
    # ``__init__`` runs.
    _thread: LoopThread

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
        """Create a client. It takes the same arguments as AsyncRegistry."""
        self._new = functools.partial(
            AsyncRegistry,
            urls,
            timeout_s=timeout_s,
            headers=headers,
            token=token,
            tls=tls,
            caller=caller,
            cache_dir=cache_dir,
            cache_max_age_s=cache_max_age_s,
        )
        self._inner = self._new()
        self._timeout_s = float(timeout_s)
        self._loop: asyncio.AbstractEventLoop | None = None
        self._deputies: set[Deputy] = set()
        self._pid = os.getpid()
        self._is_closed = False

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, _kind: object = None, error: BaseException | None = None, *_: object
    ) -> None:
        self._inner.registrations.crashed(crash_of(error))
        for deputy in self._deputies.copy():
            deputy.crashed(crash_of(error))
        self.close()

    def close(self) -> None:
        """End all ``registered`` blocks, release all locks, and disconnect.

        Clients that are still open when the process exits are closed automatically.
        """
        self._is_closed = True
        for deputy in self._deputies.copy():
            deputy.leave()
        shared().close(self._inner)
        for block, client in _blocks.copy().items():
            if client is self:
                _release(block)

    register = _Blocking(AsyncRegistry.register)
    heartbeat = _Blocking(AsyncRegistry.heartbeat)
    deregister = _Blocking(AsyncRegistry.deregister)
    discover = _Blocking(AsyncRegistry.discover)
    services = _Blocking(AsyncRegistry.services)
    route = _Blocking(AsyncRegistry.route)
    report = _Blocking(AsyncRegistry.report)

    @warns_unless_entered
    @contextmanager
    def registered(
        self,
        name: str,
        *,
        port: int,
        host: str = "",
        drain_s: float = DRAIN_S,
        **details: Unpack[Details],
    ) -> Iterator[Registered]:
        """Keep an instance registered; see AsyncRegistry.registered."""
        kept = functools.partial(_kept, name, port, host, drain_s, details)
        block: AbstractContextManager[Registered]
        if uwsgi.stops_threads() and not is_off():
            block = self._kept_apart(name, kept)
        else:
            block = kept(*self._running())
        with block as registration:
            yield registration

    @contextmanager
    def _kept_apart(
        self, name: str, kept: Callable[..., AbstractContextManager[Keeper]]
    ) -> Iterator[Registered]:
        """Keep an instance registered when the program runs under uWSGI.

        uWSGI stops the client's background thread, which normally sends the heartbeats.
        So a child process sends them instead. If that child cannot be started, they are
        sent by an extra thread, which this library never pauses.
        """
        inner, loop = self._running()
        with ExitStack() as stack:
            one: Deputy | Keeper
            try:
                one = Deputy(lambda: kept(*self._running()), timeout_s=self._timeout_s)
                stack.callback(self._deputies.discard, one)
                stack.callback(one.leave)
                self._deputies.add(one)
            except NoDeputy as error:
                _log.warning(_NO_DEPUTY, name, error)
                own = self._new()
                stack.callback(lambda: never_paused().close(own))
                one = stack.enter_context(kept(own, _add(own, never_paused())))
            wait_for(loop, inner.registrations.kept_elsewhere(name, one.index))
            try:
                yield one
            except BaseException as error:
                one.crashed(crash_of(error))
                raise

    def keep_registered(
        self,
        name: str,
        *,
        port: int,
        host: str = "",
        drain_s: float = DRAIN_S,
        **details: Unpack[Details],
    ) -> Kept[None]:
        """Like ``registered``, but without a block.

        The instance stays registered until the result is closed, the client is closed,
        or the process ends. You need not keep a reference to the result or to the
        client.
        """
        block = self.registered(name, port=port, host=host, drain_s=drain_s, **details)
        keeper = cast(Keeper | Deputy, block.__enter__())
        _blocks[block] = self
        keeper.close = lambda: _release(block)
        return keeper

    def lock(
        self,
        name: str,
        *,
        ttl_s: float = LOCK_TTL_S,
        wait_s: float | None = None,
        holder: str = "",
    ) -> AbstractContextManager[Lock]:
        """Hold a lock while the ``with`` block runs; see AsyncRegistry.lock.

        The block cannot be interrupted when the lock is lost. So call ``lock.check()``
        before each step, and sleep with ``lock.lost.wait(seconds)``. The end of the
        block raises LockLost if the lock was lost.

        >>> with Registry(URLS) as registry, registry.lock("nightly") as lock:
        ...     lock.lost.is_set()
        False
        """
        return LockBlock(
            "lock(...)",
            lambda: self._running()[0].locks,
            lambda locks, on_change: locks.contender(
                name, ttl_s=ttl_s, holder=holder, on_change=on_change
            ),
            wait_s=wait_s,
        )

    def watch(self, name: str) -> BlockingView:
        """Return a view of a service; see AsyncRegistry.watch.

        >>> with Registry(URLS) as registry:
        ...     billing = registry.watch("billing")
        ...     with registry.registered("billing", port=8080, drain_s=0):
        ...         added = next(change.added for change in billing if change.added)
        >>> added[0].port
        8080
        """
        return BlockingView(name, self._watched, self._refresh)

    def _watched(self, name: str) -> tuple[View, asyncio.AbstractEventLoop]:
        inner, loop = self._running()
        return wait_for(loop, inner.watch(name)), loop

    @contextmanager
    def call(self, name: str, **choice: Unpack[Choice]) -> Iterator[Instance]:
        """Pick an instance for the calls in the block; see AsyncRegistry.call."""
        with self.made(name, **choice) as call:
            yield call.instance

    @contextmanager
    def made(self, name: str, **choice: Unpack[Choice]) -> Iterator[Call]:
        """Like ``call``, but yield a ``Call``, which can report an HTTP status."""
        inner, _ = self._running()
        view = inner.calls.known(name)
        if view is None:
            view = self._run(lambda inner: inner.calls.view(name))
        self._refresh(view)
        with inner.calls.made(view, HAND_OVER_S, **choice) as call:
            yield call

    def found(self, wanted: UrlName, wait_s: float = math.inf) -> tuple[Calls, View]:
        """Return this client's ``Calls``, and a view of the service named in a URL.

        The integrations with HTTP libraries use this.
        """
        inner, _ = self._running()
        view = inner.calls.found(wanted)
        if view is None:
            view = self._run(lambda inner: inner.calls.find(wanted, wait_s))
        self._refresh(view)
        return inner.calls, view

    def _refresh(self, view: View) -> None:
        """Read the view's instance list again if uWSGI may have made it stale.

        Under uWSGI, the background thread that updates the lists may run only while a
        caller waits for it. The list in memory can then be out of date.
        """
        if self._thread.may_stand_still and view.fresh_until_s < time.monotonic():
            # Extend ``fresh_until_s`` first, so that only one thread refreshes.
            view.fresh_until_s = time.monotonic() + REFRESH_WITHIN_S
            with suppress(ClientClosed):  # A closed view keeps its last list.
                self._run(lambda inner: inner.calls.refresh(view))

    def _run[T](self, work: Callable[[AsyncRegistry], Coroutine[Any, Any, T]]) -> T:
        inner, loop = self._running()
        return wait_for(loop, work(inner))

    def _running(self) -> tuple[AsyncRegistry, asyncio.AbstractEventLoop]:
        """Return the AsyncRegistry of this process, and its loop."""
        if self._is_closed:
            raise ClientClosed("this client is closed")
        if self._loop is None or self._pid != os.getpid():
            with shared().starting:
                self._loop = self._start()
        return self._inner, self._loop

    def _start(self) -> asyncio.AbstractEventLoop:
        """Start the client in this process if necessary, and return its loop."""
        is_forked = self._pid != os.getpid()
        if self._loop is not None and not is_forked:
            return self._loop
        if is_forked:
            self._inner = self._new()
        self._thread = shared()
        loop = self._loop = _add(self._inner, self._thread)
        weakref.finalize(self, close_later, self._inner).atexit = False
        # Set this last, because other threads check it without the lock.
        self._pid = os.getpid()
        return loop


class BlockingView:
    """A view of a service, for programs without asyncio; see View.

    ``for change in view`` waits for changes. The view also works in a forked child.
    There, its first use reads the service from the registry again.
    """

    def __init__(
        self,
        name: str,
        watch: Callable[[str], tuple[View, asyncio.AbstractEventLoop]],
        refresh: Callable[[View], None] = lambda _: None,
    ) -> None:
        """Start watching the service ``name``.

        ``watch(name)`` must start a View in the current process, and return that View
        together with the event loop that updates it.
        """
        self.name = name
        self._watch = watch
        self._refresh = refresh
        self._view, self._loop = watch(name)
        self._pid = os.getpid()

    def _here(self) -> View:
        """Return the underlying view; after a fork, start a new one for the child."""
        if self._pid != os.getpid():
            self._view, self._loop = self._watch(self.name)
            self._pid = os.getpid()
        self._refresh(self._view)
        return self._view

    def __repr__(self) -> str:
        return repr(self._view)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Stop following the service. This ends any ``for`` loop over the view."""
        if self._pid == os.getpid():
            # RuntimeError means that the event loop is closed. The view was then closed
            # with it.
            with suppress(RuntimeError):
                self._loop.call_soon_threadsafe(self._view.close)

    @property
    def instances(self) -> tuple[Instance, ...]:
        """The instances that take calls."""
        return self._here().instances

    @property
    def age_s(self) -> float:
        """How out of date the instance list may be, in seconds.

        This is 0 while the client is receiving the service's changes from the registry
        as they happen.
        """
        return self._here().age_s

    def pick(
        self,
        policy: str = BY_POLICY,
        *,
        key: str = "",
        zone: str = "",
        exclude: Collection[str] = (),
        headers: Headers | None = None,
        attributes: Mapping[str, object] | None = None,
        tag: Words = (),
    ) -> Instance:
        """Return the instance for the next call; see View.pick."""
        return self._here().pick(
            policy,
            key=key,
            zone=zone,
            exclude=exclude,
            headers=headers,
            attributes=attributes,
            tag=tag,
        )

    def __iter__(self) -> Iterator[Change]:
        changes, pid = aiter(self._here()), os.getpid()
        while True:
            if pid != os.getpid():  # The program has forked while iterating.
                changes, pid = aiter(self._here()), os.getpid()
            try:
                change = wait_for(self._loop, _next(changes))
            except ClientClosed:
                return
            if change is None:
                return
            yield change


def _add(inner: AsyncRegistry, thread: LoopThread) -> asyncio.AbstractEventLoop:
    """Start a client on the loop of a thread, and return that loop."""
    loop = thread.add(inner)
    inner.locks.blocking = loop, functools.partial(wait_for, loop)
    return loop


@contextmanager
def _kept(
    name: str,
    port: int,
    host: str,
    drain_s: float,
    details: Details,
    inner: AsyncRegistry,
    loop: asyncio.AbstractEventLoop,
) -> Iterator[Keeper]:
    registrations, pid = inner.registrations, os.getpid()
    keeper = wait_for(
        loop,
        registrations.prepare(
            name, host=host, port=port, drain_s=drain_s, details=details
        ),
    )
    within_s = keeper.leaves_within_s
    # Install the SIGTERM handler from the calling thread, not from the loop's thread,
    # as only the main thread can handle signals.
    with DEPARTURES.first(keeper.leave, loop, within_s=within_s) as is_ending:
        wait_for(loop, registrations.begin(keeper, is_ending=is_ending))
        try:
            yield keeper
        except BaseException as error:
            keeper.crashed(crash_of(error))
            raise
        finally:
            if pid == os.getpid():
                # If the client is closed, it has already deregistered the instance.
                with suppress(ClientClosed):
                    wait_for(loop, registrations.end(keeper))


def _release(block: AbstractContextManager[Registered]) -> None:
    if _blocks.pop(block, None) is not None:
        block.__exit__(None, None, None)


async def _next(changes: AsyncIterator[Change]) -> Change | None:
    return await anext(changes, None)
