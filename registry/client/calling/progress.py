"""Tracks an upload's progress, so that only a request that stalls times out."""

import asyncio
from collections.abc import Callable, Iterable, Iterator

from registry.client.picking.call_state import CallState

# An upload is written in pieces of at most this size. HTTP libraries apply their
# timeout to each write as a whole, so one large write could time out although it is
# making progress.
PIECE_BYTES = 64 * 1024


def pieces(part: bytes, call: CallState) -> Iterator[bytes]:
    """Yield one part of an upload in pieces, and record the progress in ``call``.

    After the last piece, the call counts as waiting for the caller's next part.
    """
    for at in range(0, len(part), PIECE_BYTES):
        call.resume()
        yield part[at : at + PIECE_BYTES]
    call.pause()


def uploaded(parts: Iterable[bytes], call: CallState) -> Iterator[bytes]:
    """Yield a whole upload in pieces, and record its progress in ``call``."""
    call.pause()
    for part in parts:
        yield from pieces(part, call)
    call.resume()


class HeadersTimer:
    """Calls ``expire`` when the instance has kept a call waiting for ``limit_s``."""

    def __init__(
        self,
        call: CallState,
        limit_s: float,
        expire: Callable[[], None],
        waited_s: float = 0.0,
    ) -> None:
        self._call, self._limit_s, self._expire = call, limit_s, expire
        self._loop = asyncio.get_running_loop()
        self._timer = self._loop.call_later(limit_s - waited_s, self._check)

    def cancel(self) -> None:
        """Stop the timer, because the response has begun or the try has ended."""
        self._timer.cancel()

    def _check(self) -> None:
        waited_s = 0.0 if self._call.waits_for_caller else self._call.took_s
        if waited_s < self._limit_s:
            self._timer = self._loop.call_later(self._limit_s - waited_s, self._check)
        else:
            self._expire()
