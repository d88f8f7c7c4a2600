"""Regular expressions for ``matches``. They use RE2, which has Consul's syntax.

Python's ``re`` can take exponential time, and would block the event loop that Raft
needs. RE2's time is at most proportional to the length of the text times the length of
the pattern, with counted repetitions expanded. A match cannot be paused, so the
expanded length is limited.

A compiled pattern takes more memory the more it is used, and a replica keeps thousands
of filters. To limit that memory, filters do not hold their compiled patterns. A filter
looks its patterns up in a bounded cache on each use.
"""

from collections.abc import Callable
from functools import lru_cache
from typing import Any

import re2

from registry.protocols.consul.reading.filtering.pattern_length import (
    written_out_length,
)
from registry.protocols.consul.reading.filtering.simple_patterns import for_re2
from registry.protocols.plain_errors import shown

# The maximum total length of a filter's regular expressions, after repetitions are
# written out: ``a{3}`` counts as ``aaa``. The limit is large enough for ``^.{1,255}$``,
# and for every pattern that release 0.3.0 accepted (see ``simple_patterns``).
MAX_WRITTEN_OUT = 300
# The memory limit of one compiled pattern. At the limit, RE2 searches more slowly.
MAX_BYTES = 128 * 1024
# The size of our cache of compiled patterns. In addition, the re2 library keeps the 128
# patterns that it compiled last.
MAX_CACHED = 256

_TOO_LONG = (
    "the counts are too large: written out, a filter's patterns may have"
    f" {MAX_WRITTEN_OUT} characters; write + or * in place of a count"
)
_TOO_LARGE = (
    "repetitions or Unicode classes are too large: a compiled pattern may take"
    f" {MAX_BYTES // 1024} KiB; write + or * in place of a count"
)


class Patterns:
    """Compiles one filter's patterns, and limits their total expanded length."""

    def __init__(self) -> None:
        self._written_out = 0

    def compile(self, pattern: str) -> Callable[[str], bool]:
        """Return a predicate that searches a text for the pattern.

        Raises ValueError.
        """
        source = _source(pattern)
        try:
            _compiled(source)
        except re2.error as error:
            raise ValueError(_explained(error.args[0], pattern)) from None
        self._written_out += written_out_length(pattern)
        if self._written_out > MAX_WRITTEN_OUT:
            raise ValueError(_TOO_LONG)
        return lambda text: _compiled(source).search(_encoded(text)) is not None


@lru_cache(MAX_CACHED)
def _source(pattern: str) -> bytes:
    return _encoded(for_re2(pattern))


@lru_cache(MAX_CACHED)
def _compiled(source: bytes) -> Any:
    options = re2.Options()
    options.max_mem = MAX_BYTES
    options.never_capture = True
    options.log_errors = False  # Otherwise RE2 writes its errors to stderr.
    return re2.compile(source, options)


def _explained(message: bytes, pattern: str) -> str:
    problem, _, part = message.decode(errors="replace").partition(": ")
    if problem.startswith("pattern too large"):
        return _TOO_LARGE
    # RE2's message may quote the pattern as ``for_re2`` translated it. Show the quote
    # only if it is part of the pattern that the client sent.
    return f"{problem}: {shown(part)}" if part and part in pattern else problem


def _encoded(text: str) -> bytes:
    """Encode a text as UTF-8, allowing lone surrogates.

    RE2 can match lone surrogates, but its Python binding fails to encode them.
    """
    return text.encode(errors="surrogatepass")
