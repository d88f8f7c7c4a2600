"""Logs what the registry finds odd in this client's requests, such as unknown fields.

An answer has its warnings at the end of its JSON object, or in a header.
"""

import logging
from collections.abc import Mapping

import msgspec

from registry.client.decoding import decode

HEADER = "X-Registry-Warning"
# Longer than all warnings of an answer. An answer itself can have megabytes.
_MAX_BYTES = 32 * 1024
_FIELD = b'"warnings":'
# Each warning is logged once, until so many others have come.
MAX_REMEMBERED = 100

_log = logging.getLogger("registry.client")


class _Warned(msgspec.Struct):
    warnings: list[str]


class WarningLog:
    """The warnings that one client got."""

    def __init__(self) -> None:
        self._logged: dict[str, None] = {}

    def note(
        self, method: str, path: str, headers: Mapping[str, str], body: bytes = b""
    ) -> None:
        """Log the warnings of an answer that are new."""
        texts = [headers[HEADER]] if HEADER in headers else []
        if body.endswith(b"]}"):
            texts += _at_the_end(body)
        for text in texts:
            if text in self._logged:
                continue
            self._logged[text] = None
            if len(self._logged) > MAX_REMEMBERED:
                del self._logged[next(iter(self._logged))]
            # The rest of the path can be an id, which says nothing.
            place = "/".join(path.partition("?")[0].split("/")[:2])
            _log.warning("The registry warns about %s %s: %s", method, place, text)


def _at_the_end(body: bytes) -> list[str]:
    at = body.rfind(_FIELD, max(0, len(body) - _MAX_BYTES))
    if at < 0:
        return []
    try:
        return decode(b"{" + body[at:], _Warned).warnings
    except (msgspec.DecodeError, UnicodeDecodeError):
        return []  # A field of another object inside the answer.
