"""The variable that turns registration off, for tests and developers' machines.

This module must not import ssl or asyncio. gunicorn's master process imports this
module, and gevent's workers patch ssl and asyncio only later.
"""

import logging
from functools import lru_cache

from registry.client.switches import is_on

REGISTER_SETTING = "SERVICE_REGISTRY_REGISTER"

_log = logging.getLogger("registry.client")


def is_off() -> bool:
    """True if registration is turned off. Raises ValueError for an invalid value.

    The variable is read on each call, as tests set it after their imports.
    """
    return not is_on(REGISTER_SETTING)


def off_notice(name: str) -> str:
    """Return the log line about a service that is not registered."""
    return f"{name} is not registered, as {REGISTER_SETTING} turns registration off"


@lru_cache(100)
def warn_of_off(name: str) -> None:
    """Log once per service that registration is turned off.

    This is a warning, because turning registration off in production would be a
    mistake.
    """
    _log.warning("%s", off_notice(name))
