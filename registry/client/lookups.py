"""Resolves host names with the system's resolver, in threads of our own.

``registry.support.outbound.resolver`` says why we avoid aiodns. A client has two more
reasons:

- aiodns's threads cannot be paused for a fork.
- It blocks the whole process if gevent patches threads after its import.
"""

import asyncio
import socket
import threading
import time
import weakref
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any, TypeVar

from aiohttp.abc import ResolveResult

from registry.client.private_apis.greenlets import are_threads_green
from registry.support.outbound.resolver import HostResolver, result

T = TypeVar("T")

# Limits the threads, so that a hanging resolver does not cost a new thread per try.
MAX_THREADS = 64

_loops: weakref.WeakSet[asyncio.AbstractEventLoop] = weakref.WeakSet()


def has_lookups(loop: asyncio.AbstractEventLoop) -> bool:
    """Tell if this is a blocking client's loop, with ``Lookups`` as its executor."""
    return loop in _loops


class Lookups(ThreadPoolExecutor):
    """Runs each job in a daemon thread of its own. Only one thread may submit.

    Python joins the threads of the standard pool when the process ends. After a fork
    that skips Python's hooks, the child would wait forever for its parent's threads.
    This class inherits from ThreadPoolExecutor only because asyncio demands it.
    """

    def __init__(self) -> None:
        super().__init__()
        self._started: list[threading.Thread] = []
        self._is_green = are_threads_green()

    def serve(self, loop: asyncio.AbstractEventLoop) -> None:
        """Become the default executor of this loop, which resolves its host names."""
        loop.set_default_executor(self)
        _loops.add(loop)

    def submit(
        self, job: Callable[..., T], /, *args: Any, **kwargs: Any
    ) -> "Future[T]":
        """Start a job. Raises OSError, like a failed lookup, if too many hang."""
        future: Future[T] = Future()

        def run() -> None:
            if future.set_running_or_notify_cancel():
                try:
                    future.set_result(job(*args, **kwargs))
                except BaseException as error:
                    future.set_exception(error)

        if are_threads_green() and not self._is_green:
            # gevent or eventlet has turned threads into greenlets since the loop was
            # created. Such a loop never yields to a greenlet, so a new "thread" would
            # never run. Run the job right here instead.
            run()
            return future
        running = [one for one in self._started if one.is_alive()]
        if len(running) >= MAX_THREADS:
            raise OSError("too many look-ups of host names are waiting for an answer")
        thread = threading.Thread(target=run, name="registry-lookup", daemon=True)
        thread.start()
        self._started = [*running, thread]
        return future

    def join(self, within_s: float) -> None:
        """Wait for the jobs that have started."""
        until_s = time.monotonic() + within_s
        for thread in self._started:
            thread.join(max(0.0, until_s - time.monotonic()))


class SystemResolver(HostResolver):
    """A resolver for aiohttp's connectors. Create it on the loop that will use it.

    Its base class shares the loop's few threads. There, look-ups that hang for dead
    replicas would delay those for the others, and the end of the process.
    """

    def __init__(self) -> None:
        super().__init__()
        # A blocking client's loop has such threads already, and pauses them for a fork.
        # Under gevent ours would be greenlets, which uvloop never lets run.
        uses_base_class = has_lookups(asyncio.get_running_loop()) or are_threads_green()
        self._threads = None if uses_base_class else Lookups()

    async def _ask_system(
        self, host: str, port: int, family: socket.AddressFamily
    ) -> list[ResolveResult]:
        if self._threads is None:
            return await super()._ask_system(host, port, family)
        loop = asyncio.get_running_loop()
        return await loop.run_in_executor(self._threads, _find, host, port, family)


def _find(name: str, port: int, wanted: int) -> list[ResolveResult]:
    flags = socket.AI_ADDRCONFIG
    found = socket.getaddrinfo(name, port, wanted, socket.SOCK_STREAM, 0, flags)
    return [
        # A link-local IPv6 address needs its interface, which is the last item.
        result(name, f"{host}%{rest[-1]}" if rest and rest[-1] else str(host), port)
        for *_, (host, _, *rest) in found
    ]
