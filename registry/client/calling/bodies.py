"""Distinguishes a response body that hangs from a stream that is idle.

When no more of a body arrives, that can be a fault or a normal pause. There are three
cases:

1. The body is expected to end (``must_end``). Either it has a Content-Length, or the
   last response to the same request ended promptly.
2. The body has the content type of a stream, so it need not end.
3. For any other body, the client decides whether it hangs by checking whether the
   service's other instances respond meanwhile: see ``Avoidance._hangs``.

This module does no I/O.
"""

from collections.abc import Hashable, Mapping

from registry.client.picking.call_state import STALLED_S, CallState

EVENT_STREAM = "text/event-stream"
STREAM_TYPES = (
    EVENT_STREAM,
    "application/grpc",
    "application/json-seq",
    "application/jsonl",
    "application/stream+json",
    "application/x-ndjson",
    "multipart/x-mixed-replace",
)
MAX_REQUESTS = 4_096


class Bodies:
    """Remembers which requests get a response body that ends promptly.

    Threads can share it without a lock: at worst, a race condition makes it forget a
    request.
    """

    def __init__(self) -> None:
        # The hashes of the requests whose last response had no Content-Length, but
        # whose body ended promptly.
        self._prompt: set[int] = set()

    def began(
        self, call: CallState, request: Hashable, headers: Mapping[str, str]
    ) -> None:
        """Record in ``call`` whether the response is a stream or is expected to end.

        ``headers`` are the response's headers, and must be case-insensitive.
        """
        if "Content-Length" in headers:
            call.must_end = True
        elif (kind := headers.get("Content-Type", "")).startswith(STREAM_TYPES):
            call.is_stream = True
        else:
            call.request_hash = hash((request, call.status, kind))
            call.must_end = call.request_hash in self._prompt

    def ended(self, call: CallState) -> None:
        """Remember whether this call's response body has ended promptly.

        This is for a response whose headers did not show whether its body would end;
        ``began`` has given such a call a ``request_hash``. If the body has ended within
        STALLED_S, the next response to the same request is expected to end too.
        """
        if call.flowed_s >= STALLED_S:
            self._prompt.discard(call.request_hash)
        elif call.is_complete:
            if len(self._prompt) >= MAX_REQUESTS:
                self._prompt.clear()
            self._prompt.add(call.request_hash)
        call.must_end = call.request_hash in self._prompt
