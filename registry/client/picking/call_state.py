"""The state of one try of a call: its timing, its progress and its outcome.

Only the time in which a call waits for its instance counts against that instance. In
the diagram, each arrow is a method that stops or restarts the clock for that time:

    connect, write --pause--> the caller produces more upload data --resume--> write
    wait for the headers --answered--> the caller processes the response
    --read_began--> wait for more of the body --read_ended--> the caller processes it
"""

import time
from typing import Any

from registry.client.instance import Instance
from registry.client.picking.outcomes import NOT_CONNECTED, SUCCESS
from registry.selection.results import Meaning

# If the caller stops sending or reading for this long, the server may close the
# connection. Such a failure is not counted against the instance.
LONG_PAUSE_S = 2.0
# A caller may give up waiting for more of a response body. The body then counts as
# stalled in two cases: the wait lasted STALLED_S or more, or it lasted at least twice
# the longest earlier wait for a chunk.
STALLED_S = 1.0


class CallState:
    """The state of one try. Most calls keep most of the defaults below."""

    # The routing key.
    key = ""
    # The path and query of an HTTP request. Empty for a call made with
    # ``Registry.call``.
    path = ""
    outcome, status = "", 0
    # Why the try got no response. It is set even if the instance is not to blame.
    failure = ""
    # The span of the try, if a trace is being recorded; see ``spans``.
    span: Any = None
    # True for a trial call, which goes to an instance that the circuit breaker has
    # ejected. Such an instance is not listed.
    is_trial = False
    # The time at which the request got a connection from the caller's own connection
    # pool. The wait before that time does not count towards the call being overdue.
    # This field is set only for a request that may have to wait for the pool. The httpx
    # integration sets it to infinity until the request has a connection.
    sent_s = 0.0
    answered_s = 0.0
    # True once the call has been reported as overdue.
    is_overdue = False
    # True while the instance waits for more of the request.
    waits_for_caller = False
    # True if the caller has ever paused for ``LONG_PAUSE_S`` while writing the request
    # or reading the response.
    has_paused = False
    # True if we expect the response body to end, for example because it has a
    # Content-Length. If such a body stops arriving, the call may be hanging. Any other
    # body may just be a stream that has nothing to send; see the module ``bodies``.
    must_end = False
    # True if the response's Content-Type is that of a stream.
    is_stream = False
    # A hash of the request, under which the module ``bodies`` remembers whether the
    # last response to the same request ended promptly. It is set only if the headers do
    # not tell whether the body will end: they have no Content-Length, and no
    # Content-Type of a stream.
    request_hash = 0
    # When the current wait for more of the body began; 0 if the caller is not waiting.
    reading_s = 0.0
    # ``flowed_s`` is how long the response body has been arriving: the time from the
    # headers to the latest chunk. ``is_complete`` is True once the whole body has
    # arrived.
    flowed_s, is_complete = 0.0, False
    # How long the caller had waited for a stalled body when it gave up.
    stalled_s = 0.0
    _paused_s = _read_s = _longest_gap_s = 0.0

    # The following fields are set when the try ends.
    meaning: Meaning = "ignored"
    # The seconds that the caller waited for the response headers, or until the try
    # ended if no response came.
    response_s = 0.0
    is_slow = False
    has_hung = False
    # True if the call failed, but the instance is not to blame. Either the call timed
    # out because of an overload, or calls with its routing key keep failing while calls
    # with other routing keys work.
    is_excused = False

    def __init__(self, instance: Instance) -> None:
        self.instance = instance
        self.began_s = time.monotonic()

    def answered(self, status: int) -> None:
        """Record the response's HTTP status, and stop the call's clock.

        The call's latency does not include reading the body.
        """
        self.outcome, self.status = SUCCESS, status
        self.answered_s = time.monotonic()

    def pause(self) -> None:
        """Record that the upload is waiting for the caller to supply more data."""
        self.waits_for_caller, self._paused_s = True, time.monotonic()

    def resume(self) -> None:
        """Record that the upload has made progress, and restart the latency clock.

        Without the restart, a long upload would make the instance look slow.
        """
        now_s = time.monotonic()
        if self.waits_for_caller:
            self.has_paused |= now_s - self._paused_s >= LONG_PAUSE_S
            self.waits_for_caller = False
        if not self.status:
            self.began_s = now_s
        elif self.reading_s:
            self.reading_s = now_s

    def read_began(self) -> None:
        """Record that the caller waits for more of the body."""
        self.reading_s = now_s = time.monotonic()
        self.has_paused |= now_s - (self._read_s or self.answered_s) >= LONG_PAUSE_S

    def read_ended(self, *, is_given_up: bool = False) -> None:
        """Record the end of a wait for the body, if the caller was waiting."""
        if not (since_s := self.reading_s):
            return
        self._read_s, self.reading_s, self.stalled_s = time.monotonic(), 0.0, 0.0
        gap_s = self._read_s - since_s
        if not is_given_up:
            self.flowed_s = self._read_s - self.answered_s
            self._longest_gap_s = max(self._longest_gap_s, gap_s)
        elif gap_s >= min(2 * self._longest_gap_s, STALLED_S):
            self.stalled_s = 0.0 if self.is_stream or self.waits_for_caller else gap_s

    def body_ended(self) -> None:
        """Record that the whole body has arrived."""
        self.flowed_s, self.is_complete = time.monotonic() - self.answered_s, True
        self.reading_s = self.stalled_s = 0.0

    def waited_s(self, now_s: float) -> float:
        """Return how long the call has now been waiting for its instance.

        Two kinds of waiting count: for the headers, and for more of a body that is
        expected to end (unlike a stream).
        """
        if self.waits_for_caller:
            return 0.0
        if not self.outcome:
            return now_s - self.began_s
        return now_s - (self.reading_s or now_s) if self.must_end else 0.0

    @property
    def took_s(self) -> float:
        """How long the caller has waited for the response."""
        return (self.answered_s or time.monotonic()) - self.began_s

    @property
    def result(self) -> str:
        """For logs and spans: the HTTP status (``"503"``), or else the outcome."""
        outcome = self.failure or self.outcome or SUCCESS
        return str(self.status) if self.status and outcome == SUCCESS else outcome

    @property
    def is_reached(self) -> bool:
        """False if the connection to the instance could not be made."""
        return self.outcome != NOT_CONNECTED
