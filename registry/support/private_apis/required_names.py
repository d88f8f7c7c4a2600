"""The private names of aiohttp that this folder uses.

If an aiohttp release lacked one of them, connections would not close cleanly. So a
replica and the proxy refuse to start if a name is missing.
"""

from inspect import isfunction

import aiohttp
from aiohttp import web
from aiohttp.client_proto import ResponseHandler

# The aiohttp version in the lock file. The extra `server` allows only patch releases of
# the same minor version.
TESTED_VERSION = "3.14.5"
NEEDED: dict[type, tuple[str, ...]] = {
    web.RequestHandler: (
        "_buffer_paused",
        "_current_request",
        "_loop",
        "_message_tail",
        "_messages",
        "_next_keepalive_close_time",
        "_parser",
        "_reading_paused",
        "_request_count",
        "_request_in_progress",
        "_task_handler",
        "_waiter",
    ),
    web.BaseRequest: ("_message",),
    aiohttp.TCPConnector: ("_wrap_create_connection",),
    ResponseHandler: (
        "_parser",
        "_pause_transport_reading",
        "_payload",
        "_reading_paused",
    ),
}


def check_aiohttp() -> None:
    """Raise ValueError if aiohttp lacks a private name that this folder uses.

    The message names an aiohttp version that works.
    """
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
