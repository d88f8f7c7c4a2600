"""Private names of other libraries, and what happens without them.

The fast path needs some of aiohttp's. They are checked when the server starts: if a
release lacks one, aiohttp answers every request, and a log message says so.
"""

import asyncio
from asyncio.sslproto import SSLProtocol
from collections.abc import Callable
from typing import cast

import uvloop
from aiohttp import web

NEEDED = (
    "_buffer_paused",
    "_current_request",
    "_message_tail",
    "_messages",
    "_next_keepalive_close_time",
    "_paused",
    "_reading_paused",
    "_request_count",
    "_request_in_progress",
    "_task_handler",
    "_waiter",
)


def missing_names() -> list[str]:
    """Return the names that the fast path needs and this aiohttp does not have."""
    slots = {s for c in web.RequestHandler.__mro__ for s in getattr(c, "__slots__", ())}
    return [name for name in NEEDED if name not in slots]


def tls_protocol(
    loop: asyncio.AbstractEventLoop,
) -> Callable[..., asyncio.BufferedProtocol]:
    """Return the loop's class for TLS. uvloop has its own, but can use asyncio's."""
    if isinstance(loop, uvloop.Loop):
        return cast(type, getattr(uvloop.loop, "SSLProtocol", SSLProtocol))
    return SSLProtocol
