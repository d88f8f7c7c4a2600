"""Answers the writes of the fast path, as aiohttp and the middleware do for the others.

It counts them, turns errors into problem documents, and records what was wrong.
"""

from collections.abc import Mapping, Sequence
from time import perf_counter

from aiohttp import web

from registry.errors import RegistryError
from registry.http.answers import INDEX_HEADER, NODE_HEADER
from registry.http.connections.connection import remote_of
from registry.http.fast import encoding
from registry.http.fast.fast_path import Caller
from registry.http.problems import problem_response, unexpected
from registry.http.warnings import add_warnings, bounded
from registry.protocols.frontend import Context
from registry.protocols.native.messages.render import written_body, written_response
from registry.telemetry.counters import SampledLatencies

# How often a write is timed: seldom enough to cost nothing where there are thousands.
TIMED_EACH_S = 0.005

_PLACE = "<place>"


class WriteAnswers:
    """The answers of one route. A client that has gone is counted all the same."""

    def __init__(self, route: str, status: str, context: Context) -> None:
        """``status`` is the word in the body of a write that took effect."""
        self.route = route
        self._status = status
        self._records = context.refusal_log
        self._observer = context.metrics
        self._node_id = context.node_id
        self._dates = encoding.Dates()
        self._head = _written_head(context.node_id)
        # Ids have no characters that JSON would escape.
        self._before_id, self._after_id = written_body(_PLACE, status).split(
            _PLACE.encode()
        )
        # Sampled from one write every few milliseconds: the first after ``time_at_s``.
        self.latencies = SampledLatencies()
        self.time_at_s = 0.0

    def begin_timing(self, now_s: float) -> float:
        """Return the time that ``end_timing`` needs."""
        self.time_at_s = now_s + TIMED_EACH_S
        return perf_counter()

    def end_timing(self, began_s: float) -> None:
        self.latencies.observe(perf_counter() - began_s)

    def done(self, written: Sequence[tuple[Caller, str]], index: int) -> None:
        """Answer the writes that took effect at one index, each with its id."""
        if not written:
            return
        self._count(200, len(written))
        after_id, before_id, length = self._after_id, b"", -1
        for caller, service_id in written:
            if len(service_id) != length:
                length = len(service_id)
                size = len(self._before_id) + length + len(after_id)
                head = self._head % (index, size)
                before_id = encoding.whole(head, self._dates.now(), self._before_id)
            try:
                caller.answer_write(before_id + service_id.encode() + after_id)
            except Exception as error:
                self._close(caller, error)

    def done_with_warnings(
        self,
        caller: Caller,
        peer: object,
        written: tuple[str, int],
        subject: Mapping[str, str],
        noted: Sequence[str],
    ) -> None:
        """Answer one write that took effect; ``written`` is its id and the index."""
        response = written_response(written[0], self._status, written[1])
        self._send(caller, peer, response, subject, noted)

    def refuse(
        self,
        caller: Caller,
        peer: object,
        error: Exception,
        subject: Mapping[str, str],
        noted: Sequence[str] = (),
    ) -> None:
        """Answer with the problem document of an error."""
        if not isinstance(error, RegistryError):
            error = unexpected(error, "POST", self.route)
        self._records.record(f"POST {self.route}", remote_of(peer), subject, error)
        self._send(caller, peer, problem_response(error), subject, noted)

    def _send(
        self,
        caller: Caller,
        peer: object,
        response: web.Response,
        subject: Mapping[str, str],
        noted: Sequence[str],
    ) -> None:
        response.headers[NODE_HEADER] = self._node_id
        if texts := bounded(noted):
            add_warnings(response, texts)
            self._records.record_warnings(
                f"POST {self.route}", remote_of(peer), subject, texts
            )
        self._count(response.status, 1)
        try:
            caller.answer_write(encoding.answer(response, self._dates.now()))
        except Exception as error:
            self._close(caller, error)

    def _close(self, caller: Caller, error: Exception) -> None:
        """A defect on one connection must not keep the others from their answers."""
        unexpected(error, "POST", self.route)
        if caller.transport is not None:
            caller.transport.abort()

    def _count(self, status: int, count: int) -> None:
        self._observer.observe_request("POST", self.route, status, count)
        self.latencies.answered += count


def _written_head(node_id: str) -> bytes:
    """Return what every write that took effect is answered with, as a template.

    Made of an ordinary answer, with places for the index and the length of the body.
    """
    response = written_response("", "", 0)
    response.headers[INDEX_HEADER] = _PLACE
    response.headers[NODE_HEADER] = node_id
    head = encoding.head(response, 0).replace(b"%", b"%%")
    head = head.replace(b"Content-Length: 0", b"Content-Length: %d")
    return head.replace(_PLACE.encode(), b"%d")
