"""``POST /report`` with the report of one call.

Clients that report each call by itself send as many reports as calls. The same rules
and the same use case apply as in the ordinary handler. If the report may have to be
refused, this file does nothing and leaves the answer to that handler.
"""

from functools import partial

import orjson

from registry.errors import InvalidField
from registry.http.answers import NODE_HEADER
from registry.http.connections.connection import remote_of
from registry.http.fast import encoding
from registry.http.fast.cache_period import CachePeriods
from registry.http.fast.parser import PlainRequest
from registry.protocols.frontend import Context
from registry.protocols.native.messages import report_rules
from registry.protocols.native.messages.render import reported_response
from registry.protocols.native.messages.report_rules import reporter_of
from registry.routing.outcomes.reports import Report
from registry.telemetry.counters import SampledLatencies

REPORT_ROUTE = "/report"
# The report of one call is much shorter.
MAX_BODY_BYTES = 4 * 1024
_TARGET = REPORT_ROUTE.encode()


class FastReports:
    """Takes reports of one call each."""

    def __init__(self, context: Context, periods: CachePeriods) -> None:
        self._reports = context.reports
        self._periods = periods
        self._node_id = context.node_id
        # The heads of answers by their bodies, of which there are only a few.
        self._heads: dict[bytes, bytes] = {}
        # Reports since the last scrape.
        self.taken = 0
        # Sampled from one answer every few milliseconds.
        self.latencies = SampledLatencies()

    def knows(self, request: PlainRequest) -> bool:
        """Return True if this may be a report of one call."""
        return (
            request.target == _TARGET
            and request.method == b"POST"
            and 0 < len(request.body) <= MAX_BODY_BYTES
        )

    def answer(self, request: PlainRequest, peer: object, now_s: float) -> bytes | None:
        """Return the whole answer; None: the ordinary handler must answer.

        ``peer`` is the client's address, as aiohttp keeps it. ``now_s`` is the event
        loop's time.
        """
        if not self.knows(request):
            return None
        periods = self._periods
        if now_s >= periods.check_at_s:  # Only these are timed.
            periods.at(now_s)
            return self.latencies.timed(partial(self.answer, request, peer, now_s))
        period = periods.present
        report = single_report(request.body)
        if period is None or report is None:
            return None
        reporter = reporter_of(remote_of(peer))
        body = orjson.dumps(self._reports.report((report,), reporter=reporter))
        head = self._heads.get(body) or self._head(body)
        self.taken += 1
        return encoding.whole(head, period.date, body)

    def take_count(self) -> int:
        """Return the number of reports since the last call."""
        taken, self.taken = self.taken, 0
        return taken

    def _head(self, body: bytes) -> bytes:
        response = reported_response(body)
        response.headers[NODE_HEADER] = self._node_id
        head = self._heads[body] = encoding.head(response, len(body))
        return head


def single_report(body: bytes) -> Report | None:
    """Return a valid report if the body is exactly one, whatever its content type.

    An object in one line means the same in JSON and in NDJSON.
    """
    if b"\n" in body or b"\r" in body:
        return None
    try:
        document = orjson.loads(body)
        if not isinstance(document, dict) or not document.keys() <= report_rules.FIELDS:
            return None  # Also for other spellings, which may cause warnings.
        return report_rules.report("", document)
    except (orjson.JSONDecodeError, InvalidField):
        return None
