"""Warns of options that a method does not have.

Released versions accepted any keyword, so an unknown one is no error.
"""

import logging
from functools import lru_cache

_log = logging.getLogger("registry.client")


@lru_cache(100)
def warn_of_unknown(method: str, option: str) -> None:
    """Log once that an option is ignored."""
    advice = ": to choose by tags, write tag=..." if option == "tags" else ""
    _log.warning("%s() has no option %r, and ignores it%s", method, option, advice)
