"""The private names of other libraries that a replica and the proxy use.

Without aiohttp's, connections would not end in order. So both refuse to start if one is
missing.
"""

import asyncio
from asyncio.sslproto import SSLProtocol
from collections.abc import Callable
from inspect import isfunction
from typing import cast

import aiohttp
import uvloop
from aiohttp import web
from aiohttp.client_proto import ResponseHandler

# The release in the lock file. The extra `server` allows only its minor release.
TESTED_VERSION = "3.14.5"
# ``ApiProtocol`` uses these attributes of ``RequestHandler``.
OF_HANDLER = (
    "_buffer_paused",
    "_current_request",
    "_loop",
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
NEEDED: dict[type, tuple[str, ...]] = {
    # The proxy also wraps the parser.
    web.RequestHandler: (*OF_HANDLER, "_parser"),
    # The proxy replaces this.
    aiohttp.TCPConnector: ("_wrap_create_connection",),
    # Large answers and streams use these.
    aiohttp.Payload: ("_size", "_value"),
    # The proxy uses these.
    web.BaseRequest: ("_message",),
    ResponseHandler: (
        "_parser",
        "_pause_transport_reading",
        "_payload",
        "_reading_paused",
    ),
}


def check_aiohttp() -> None:
    """Raise ValueError, which names a release that works, if a name is missing."""
    missing = [
        f"{owner.__name__}.{name}"
        for owner, names in NEEDED.items()
        for name in names
        if not _has(owner, name)
    ]
    if missing:
        raise ValueError(
            f"aiohttp {aiohttp.__version__} lacks {', '.join(missing)}:"
            f" install aiohttp=={TESTED_VERSION}"
        )


def _has(owner: type, name: str) -> bool:
    """True if the class has an attribute, or one of its constructors sets it."""
    constructors = filter(isfunction, (vars(c).get("__init__") for c in owner.__mro__))
    return hasattr(owner, name) or any(
        name in each.__code__.co_names for each in constructors
    )


def tls_protocol(
    loop: asyncio.AbstractEventLoop,
) -> Callable[..., asyncio.BufferedProtocol]:
    """Return the loop's class for TLS. uvloop has its own, but can use asyncio's."""
    if isinstance(loop, uvloop.Loop):
        return cast(type, getattr(uvloop.loop, "SSLProtocol", SSLProtocol))
    return SSLProtocol
