"""The variable that turns registration off, for tests and developers' machines.

This module imports neither ssl nor asyncio, as gunicorn's master uses it.
"""

import logging
import os
from functools import lru_cache

from registry.parsing.scalars import flag

REGISTER_SETTING = "SERVICE_REGISTRY_REGISTER"

_log = logging.getLogger("registry.client")


def is_off() -> bool:
    """Tell if this process must not register, renew or deregister. Raises ValueError.

    It reads the variable each time, as tests set it after their imports.
    """
    # Env files leave quotes around a value.
    text = os.environ.get(REGISTER_SETTING, "").strip().strip("\"'")
    is_on = flag(text) if text else True
    if is_on is None:
        raise ValueError(f"{REGISTER_SETTING} must be true or false, not {text[:20]!r}")
    return not is_on


def off_notice(name: str) -> str:
    """Return the log line about a service that is not registered."""
    return f"{name} is not registered, as {REGISTER_SETTING} turns registration off"


@lru_cache(100)
def warn_of_off(name: str) -> None:
    """Log once that a service is not registered: in production that is a mistake."""
    _log.warning("%s", off_notice(name))
