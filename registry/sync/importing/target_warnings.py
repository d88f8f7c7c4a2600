"""Groups the warnings in this registry's responses to `registry import`."""

import re
from collections.abc import Mapping
from contextlib import suppress

import msgspec

from registry.client.asking.transport import WarningLog
from registry.support.wording.visible import visible
from registry.sync.importing.adapter import Warn

MAX_GROUPS = 100
MAX_SHOWN_CHARS = 1_000
_HEADER = "X-Registry-Warning"
# To group warnings, their texts are compared after removing each word that contains a
# digit. Such words are usually ids, addresses or values.
_DIGIT = re.compile(r"\d")


class _Warned(msgspec.Struct):
    warnings: list[str] = []


class TargetWarnings(WarningLog):
    """Shows each kind of warning once, as thousands of copies may get the same one."""

    def __init__(self, warn: Warn) -> None:
        super().__init__()
        self._warn = warn
        # For each group: its first text, and how many responses had a text of that
        # group.
        self._waiting: dict[str, tuple[str, int]] = {}
        self._shown: set[str] = set()

    def note(
        self, method: str, path: str, headers: Mapping[str, str], body: bytes = b""
    ) -> None:
        texts = [headers[_HEADER]] if _HEADER in headers else []
        if method != "GET" and body.endswith(b"]}"):
            with suppress(msgspec.DecodeError, UnicodeDecodeError):
                texts += msgspec.json.decode(body, type=_Warned).warnings
        for text in (text[:MAX_SHOWN_CHARS] for text in texts):
            group = " ".join(word for word in text.split() if not _DIGIT.search(word))
            is_full = len(self._shown) + len(self._waiting) >= MAX_GROUPS
            if group in self._waiting or not (is_full or group in self._shown):
                first, count = self._waiting.get(group, (text, 0))
                self._waiting[group] = first, count + 1

    def show(self) -> None:
        """Show the groups that are new since the last call."""
        for text, count in self._waiting.values():
            more = f" (and {count - 1} more like this)" if count > 1 else ""
            self._warn(f"this registry warns: {visible(text)}{more}")
        self._shown.update(self._waiting)
        self._waiting.clear()
