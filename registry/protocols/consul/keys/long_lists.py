"""Renders long JSON lists of key-value pairs or key names in pieces.

One piece takes about a millisecond to render. Each non-empty piece begins with a comma,
so rendering can resume at any position in the list.
"""

from bisect import bisect_right
from collections.abc import Callable, Iterable, Iterator
from typing import NamedTuple

import orjson

from registry.protocols.consul.keys.documents import pair_document
from registry.state.keys.limits import KIB
from registry.state.keys.records import Pair

# A piece ends after PIECE_PAIRS pairs, or once its keys and values add up to
# PIECE_BYTES.
PIECE_PAIRS, PIECE_BYTES = 250, 128 * KIB


class Form(NamedTuple):
    """How a client wants a list of keys to be formatted."""

    # None means: list the keys with their values. A string means: list only the key
    # names. If the string is not empty, each name is cut off after the first separator
    # that follows the requested prefix. For example, with the prefix `a/` and the
    # separator `/`, the key `a/b/c` is listed as `a/b/`.
    separator: str | None
    is_pretty: bool

    @property
    def ending(self) -> bytes:
        """The bytes that close the list after the last piece."""
        return b"\n]" if self.is_pretty else b"]"


def piece_of(documents: Iterable[object], *, is_pretty: bool = False) -> bytes:
    """Serialize items as a fragment of a JSON list, with a leading comma."""
    if not (items := list(documents)):
        return b""
    text = memoryview(orjson.dumps(items, option=orjson.OPT_INDENT_2 * is_pretty))
    return b"," + text[1 : -2 if is_pretty else -1]


def pieces_of_tree(
    pairs: list[Pair],
    prefix: str,
    form: Form,
    is_readable: Callable[[str], bool] | None,
    at: int = 0,
) -> Iterator[tuple[bytes, int]]:
    """Yield the rendered pieces, starting at ``pairs[at]``.

    Each piece comes with the offset in ``pairs`` at which the next piece starts.
    """
    separator = form.separator
    while at < len(pairs):
        documents: list[object] = []
        size_bytes = 0
        for _ in range(PIECE_PAIRS):
            if at == len(pairs) or size_bytes >= PIECE_BYTES:
                break
            pair, at = pairs[at], at + 1
            if is_readable is not None and not is_readable(pair.key):
                continue
            size_bytes += len(pair.key)
            if separator is None:
                size_bytes += len(pair.value)
                documents.append(pair_document(pair))
            elif separator and (end := pair.key.find(separator, len(prefix))) >= 0:
                documents.append(folder := pair.key[: end + len(separator)])
                at = _offset_after(pairs, folder, at)
            else:
                documents.append(pair.key)
        yield piece_of(documents, is_pretty=form.is_pretty), at


def _offset_after(pairs: list[Pair], folder: str, at: int) -> int:
    """Return the offset of the first pair outside ``folder``, searching from ``at``."""
    if at == len(pairs) or not pairs[at].key.startswith(folder):
        return at
    return bisect_right(pairs, folder, at, key=lambda pair: pair.key[: len(folder)])
