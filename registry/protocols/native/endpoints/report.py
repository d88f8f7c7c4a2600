"""``POST /report``: the outcomes of a client's calls.

The response counts the accepted reports and says nothing about breakers. The leader
evaluates the breakers a moment later, using the reports of all replicas. Then ``GET
/breakers`` and ``GET /why`` show its decisions.
"""

from collections.abc import Sequence
from functools import partial
from itertools import compress

import msgspec
import orjson
from msgspec.structs import replace

from registry.errors import InvalidField, NotCaughtUp, NotPermitted
from registry.http.access.grants import EVERY, Permission
from registry.http.access.rules import Rule
from registry.http.answers import JSON_TYPE, Reply
from registry.http.callers import client_of
from registry.http.connections.request_queue import Priority
from registry.http.guard import judged_grant, may, permit
from registry.http.reading import parse
from registry.http.request import PlainRequest, Request
from registry.http.warnings import warn
from registry.limits.budgets.pacer import SLICE
from registry.protocols.frontend import Context
from registry.protocols.native import problems
from registry.protocols.native.endpoints import Endpoint, Endpoints
from registry.protocols.native.messages import report_rules
from registry.protocols.native.messages.report_rules import reporter_of
from registry.routing.outcomes.reports import Report
from registry.wire.fields import ANY_NAME
from registry.wire.routing import ReportAnswer

# The body limit is higher than for other requests, so that a thousand reports fit.
MAX_BODY_BYTES = 256 * 1024
MAX_SINGLE_BYTES = 4 * 1024
_TOO_LARGE = f"reports may have at most {MAX_BODY_BYTES} bytes at once"
_LF, _CR = b"\n\r"
# A module-level alias, because looking up an enum member is slow.
_REPORT = Permission.REPORT


class ReportApi(Endpoints):
    """The handler for reports of calls."""

    subject = "Picking"

    def __init__(self, context: Context) -> None:
        super().__init__(context)
        self._traffic_of = context.traffic_of
        # Reports are accepted only once the replica has caught up. Once a replica has
        # caught up, it counts as caught up for good (invariant I10 in
        # docs/internals/architecture.md), so this flag can be cached.
        self._has_caught_up = False
        context.metrics.register_settling(context.reports.settle)

    @Endpoint(
        "POST /report",
        "Report the outcome of calls: one report, a list, or one per line (NDJSON)",
        rule=Rule(Permission.REPORT, is_routine=True),
        priority=Priority.BATCH,
        is_fast=True,
        body=report_rules.SCHEMA,
        example={
            "service": "my-service",
            "instance": "10.0.0.9:8500",
            "outcome": "success",
        },
        answer=ReportAnswer,
        status=202,
        refused=(*problems.BODY, NotCaughtUp),
    )
    async def report(self, request: Request) -> Reply:
        """Accept all reports of a body, or none if one is invalid.

        Reports that the client may not send are ignored. Raises NotPermitted if it may
        send none of them.
        """
        context, taken = self._context, self._context.reports
        if type(request) is PlainRequest:
            body = request.sent.body
        else:
            body = await context.read_large_body(request, MAX_BODY_BYTES, _TOO_LARGE)
        client = client_of(request)
        add_traffic = None if client is None else self._traffic_of(client)
        reporter = reporter_of(request.remote, client[0] or client[1] if client else "")
        # A body with a single line parses the same as JSON and as NDJSON, so the fast
        # path can ignore the content type.
        line = body.rstrip(b"\r\n")
        is_single = (
            self._has_caught_up
            and len(line) <= MAX_SINGLE_BYTES
            and _LF not in line
            and _CR not in line
        )
        if (
            is_single
            and (ok := report_rules.success(line)) is not None
            and may(request, _REPORT, ok.service)
            and taken.take_success(
                ok.service, ok.instance, ok.status, ok.latency_ms, reporter, add_traffic
            )
        ):
            return _ONE_ACCEPTED
        # Store the body on the request. If the request is refused, the log of refused
        # requests reads the service's name from the stored body.
        request[parse.BODY] = body
        content_type = request.headers.get("Content-Type", "").partition(";")[0]
        content_type = content_type.strip().lower()
        calm = report_rules.successes(body, content_type)
        take = partial(
            taken.report,
            reporter=reporter,
            add_traffic=add_traffic,
            may_defer=True,
            are_calm=bool(calm),
        )
        is_short = self._has_caught_up and 0 < len(calm) <= SLICE
        if is_short and all(
            _is_permitted(request, n) for n in {c.service for c in calm}
        ):
            return self._answered(take(calm), calm)
        if (
            is_single
            and (one := _single(line)) is not None
            and (
                not judged_grant(request)
                or _is_permitted(request, taken.service_of(one))
            )
        ):
            return self._answered(take((one,)), (one,))
        found = [] if calm else report_rules.documents(body, content_type)
        reports: list[Report] = []
        refused: set[str] = set()
        checked = calm or report_rules.parsed(found, partial(warn, request))
        lane = context.pacer.lane("reports")
        # Use smaller slices if there are routing key hashes: such a report can take
        # five times as long to process.
        size = SLICE // 5 if b"key_hash" in body else SLICE
        async for part in lane.slices(checked, size):
            concerned = [taken.service_of(each) for each in part]
            permitted = {of: _is_permitted(request, of) for of in set(concerned)}
            refused |= {of for of in permitted if of and not permitted[of]}
            reports += compress(part, (permitted[of] for of in concerned))
        try:
            permit(request, Permission.REPORT, *sorted(refused))
        except NotPermitted as error:
            if not reports:
                raise
            warn(request, f"some reports were ignored: {error.detail}")
        await context.reach()
        self._has_caught_up = True
        answer = ReportAnswer(ignored=len(calm or found) - len(reports))
        async for part in lane.slices(reports, size):
            answer += take(part)
        return self._answered(answer, reports)

    def _answered(self, answer: ReportAnswer, reports: Sequence[Report]) -> Reply:
        names = {one.service for one in reports if not one.outcome}
        known = {n: ms for n in names if (ms := self._context.traffic.overdue_ms(n))}
        return _reported(replace(answer, overdue_ms=known) if known else answer)


def _single(line: bytes) -> Report | None:
    """Parse a line that holds one valid report, or else return None."""
    try:
        document = orjson.loads(line)
        if not isinstance(document, dict) or not document.keys() <= report_rules.FIELDS:
            # Unknown or misspelled fields need the slow path, which warns about them.
            return None
        return report_rules.report("", document)
    except orjson.JSONDecodeError, InvalidField:
        return None


def _reported(answer: ReportAnswer) -> Reply:
    return Reply(202, (JSON_TYPE,), msgspec.json.encode(answer))


_ONE_ACCEPTED = _reported(ReportAnswer(accepted=1))


def _is_permitted(request: Request, service: str | None) -> bool:
    """True if the client may send reports about a service.

    ``service`` is None if it is unknown. The client then needs the permission for all
    services.
    """
    if service is None:
        return may(request, Permission.REPORT, EVERY)
    # Permit an invalid name: no service has it, so the report is only counted as
    # unknown.
    return ANY_NAME.fullmatch(service) is None or may(
        request, Permission.REPORT, service
    )
