"""The client library: register a service, and find and call others.

``AsyncRegistry`` is for asyncio, ``Registry`` for everything else. Both have the same
methods, and neither needs the server or its packages. docs/guides/python.md is the
guide.

Names are imported when they are first used, so that the command line can use parts of
this package without waiting for the import of aiohttp.
"""

from importlib import import_module
from importlib.util import find_spec

from registry.support.wording.shadowed_modules import hiding_files

# We define this constant instead of importing it from `typing`. If the user's program
# has its own file named typing.py, that file would shadow the standard module, and the
# import would fail.
TYPE_CHECKING = False
if TYPE_CHECKING:
    from registry.client.aio import AsyncRegistry
    from registry.client.blocking import BlockingView, Registry
    from registry.client.errors import (
        CatalogFull,
        ClientClosed,
        InvalidRequest,
        LockHeld,
        LockLost,
        NoInstance,
        Refused,
        RegistryError,
        ServiceIdTaken,
        Unavailable,
        UnknownService,
        UnknownServiceId,
    )
    from registry.client.instance import Instance, Pick, ServiceSummary
    from registry.client.locking.lock import Lock
    from registry.client.presence.keeper import Kept, Registered, RegistrationStatus
    from registry.client.seed import ServiceRegistryClient
    from registry.client.watching.view import Change, View

__all__ = [
    "AsyncRegistry",
    "BlockingView",
    "CatalogFull",
    "Change",
    "ClientClosed",
    "Instance",
    "InvalidRequest",
    "Kept",
    "Lock",
    "LockHeld",
    "LockLost",
    "NoInstance",
    "Pick",
    "Refused",
    "Registered",
    "RegistrationStatus",
    "Registry",
    "RegistryError",
    "ServiceIdTaken",
    "ServiceRegistryClient",
    "ServiceSummary",
    "Unavailable",
    "UnknownService",
    "UnknownServiceId",
    "View",
]

# The modules that define the public names. They are imported in this order until one
# has the name. So the first modules must not import aiohttp, and each module must come
# before the modules that import it.
_MODULES = (
    "errors",
    "instance",
    "locking.lock",
    "watching.view",
    "presence.keeper",
    "aio",
    "blocking",
    "seed",
)


def __getattr__(name: str) -> object:
    """Import a public name, or a module such as ``registry.client.errors``."""
    if name in __all__:
        modules = (import_module(f"{__name__}.{module}") for module in _MODULES)
        try:
            value = next(getattr(one, name) for one in modules if hasattr(one, name))
        except (ImportError, AttributeError) as error:
            # One of the user's files may shadow a module that we import. If so, raise
            # an ImportError that says so. An AttributeError would not reach the user:
            # `from registry.client import …` replaces it with an ImportError of its
            # own, which hides the cause.
            if advice := hiding_files(error):
                raise ImportError(advice) from error
            raise
        globals()[name] = value
        return value
    if find_spec(f"{__name__}.{name}"):
        return import_module(f"{__name__}.{name}")
    raise AttributeError(f"module {__name__!r} has no attribute {name!r}")


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__})
