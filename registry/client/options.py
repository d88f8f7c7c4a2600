"""Converts the options of the client's methods, and warns of unknown options."""

import logging
from functools import lru_cache

import msgspec

from registry.client.errors import InvalidRequest

_log = logging.getLogger("registry.client")


@lru_cache(100)
def warn_of_unknown(method: str, option: str) -> None:
    """Log once that an option is ignored.

    Earlier releases accepted any keyword, so raising an error would break existing
    programs.
    """
    advice = ": to choose by tags, write tag=..." if option == "tags" else ""
    _log.warning("%s() has no option %r, and ignores it%s", method, option, advice)


def number[N: (int, float)](value: object, kind: type[N], field: str) -> N:
    """Convert a setting, which may be a string, to a number. Raises InvalidRequest."""
    try:
        return msgspec.convert(value, kind, strict=False)
    except msgspec.ValidationError:
        raise InvalidRequest.of(
            field, f"{field} must be a number, not {value!r}"
        ) from None
