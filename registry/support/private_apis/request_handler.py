"""Exposes the private state of aiohttp's server-side connection handler."""

import asyncio
from operator import attrgetter
from typing import Any, cast

from aiohttp import web

from registry.support.private_apis.parsers import LenientParser


class RequestHandler(web.RequestHandler):
    """The base class of the HTTP protocols of the replica and the proxy."""

    __slots__ = ()
    # These four properties are read for each request, and ``attrgetter`` is faster than
    # a method.
    loop = cast(asyncio.AbstractEventLoop, property(attrgetter("_loop")))
    # The number of requests whose headers have arrived completely.
    request_count = cast(int, property(attrgetter("_request_count")))
    # True from the start of a handler until its response is sent.
    is_handling = cast(bool, property(attrgetter("_request_in_progress")))
    # The request whose handler is running.
    request = cast(web.BaseRequest | None, property(attrgetter("_current_request")))

    @property
    def has_queued(self) -> bool:
        """True if a parsed request, or a parser's error, waits for the handler."""
        return bool(self._messages)

    @property
    def has_more_input(self) -> bool:
        """True if aiohttp has read anything beyond the current request."""
        return bool(self._messages or self._message_tail)

    @property
    def is_full(self) -> bool:
        """True if aiohttp has paused reading."""
        return self._buffer_paused or self._reading_paused

    @property
    def is_waiting(self) -> bool:
        """True if aiohttp waits for the next request."""
        return self._waiter is not None and not self._waiter.done()

    @property
    def is_finishing(self) -> bool:
        """True if aiohttp has just responded, and is about to wait for a request."""
        return not (self._waiter or self._messages or self._request_in_progress)

    @property
    def task(self) -> asyncio.Task[None] | None:
        """The task that runs the handlers, unless it has ended."""
        task = self._task_handler
        return None if task is None or task.done() else task

    @property
    def answered_s(self) -> float:
        """The time of the last response."""
        return self._next_keepalive_close_time - self.keepalive_timeout

    def keep_open(self, idle_s: float) -> None:
        """Restart the connection's idle timeout, with ``idle_s`` as its length.

        Call this for a request that is handled without aiohttp. aiohttp does not see
        such a request, and would think that the connection is idle.
        """
        self._next_keepalive_close_time = self._loop.time() + idle_s

    def drop_queued(self) -> None:
        """Drop the requests that wait for the handler."""
        self._messages.clear()

    def parse_leniently(self) -> None:
        """Accept the headers that ``LenientParser`` describes."""
        self._parser = cast(Any, LenientParser(self._parser, self._messages))


def target_as_sent(request: web.BaseRequest) -> str:
    """Return the target from the request line, exactly as it was sent.

    aiohttp's ``raw_path`` may lack the host of an absolute URL.
    """
    return request._message.path
