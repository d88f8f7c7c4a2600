"""Reads the environment variables that turn features of the library off.

This module must not import ssl or asyncio. gunicorn's master process imports this
module, and gevent's workers patch ssl and asyncio only later.
"""

import os

from registry.support.parsing.scalars import flag


def is_on(setting: str) -> bool:
    """Read an on/off variable, which is on by default. Raises ValueError."""
    # An env file may have left quotes around the value.
    text = os.environ.get(setting, "").strip().strip("\"'")
    value = flag(text) if text else True
    if value is None:
        raise ValueError(f"{setting} must be true or false, not {text[:20]!r}")
    return value
