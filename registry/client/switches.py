"""Reads the environment variables that turn features of the library off.

This module imports neither ssl nor asyncio, as gunicorn's master uses it.
"""

import os

from registry.support.parsing.scalars import flag


def is_on(setting: str) -> bool:
    """Return the value of a variable that is true by default. Raises ValueError."""
    # Env files leave quotes around a value.
    text = os.environ.get(setting, "").strip().strip("\"'")
    value = flag(text) if text else True
    if value is None:
        raise ValueError(f"{setting} must be true or false, not {text[:20]!r}")
    return value
