"""``POST /report``: the outcomes of a client's calls.

The answer counts the accepted reports and says nothing about breakers. The leader
judges those a moment later, by the reports of all replicas. Then ``GET /breakers`` and
``GET /why`` show its verdicts.
"""

from collections.abc import Sequence
from functools import partial
from itertools import compress

import orjson

from registry.errors import InvalidField, NotPermitted
from registry.fields import NAME
from registry.http.access.grants import EVERY, Right
from registry.http.answers import JSON_TYPE, Reply
from registry.http.callers import address_of, identity_of
from registry.http.guard import judged_grant, may, permit
from registry.http.reading import parse
from registry.http.request import Request
from registry.http.warnings import warn
from registry.protocols.native.endpoints import Endpoints, handles
from registry.protocols.native.messages import report_rules
from registry.protocols.native.messages.report_rules import reporter_of
from registry.routing.outcomes.reports import AddTraffic, Report, ReportAnswer
from registry.services.callers.lookups import PICK

# Larger than for other requests, so that a thousand reports fit.
MAX_BODY_BYTES = 256 * 1024
MAX_SINGLE_BYTES = 4 * 1024
_TOO_LARGE = f"reports may have at most {MAX_BODY_BYTES} bytes at once"


class ReportApi(Endpoints):
    """The handler for reports of calls."""

    @handles("POST /report")
    async def report(self, request: Request) -> Reply:
        """Takes all reports of a body, or none if one is invalid.

        Reports that the client may not send are ignored. Raises NotPermitted if it may
        send none of them.
        """
        body = await self._context.read_large_body(request, MAX_BODY_BYTES, _TOO_LARGE)
        request[parse.BODY] = body  # The log of refusals looks there for the service.
        taken = self._context.reports
        take = partial(
            taken.report,
            reporter=reporter_of(request.remote),
            add_traffic=self._traffic_of(request),
        )
        if (
            (one := _single(body)) is not None
            and self._context.discovery.is_fresh()
            and (
                not judged_grant(request)
                or _is_permitted(request, taken.service_of(one))
            )
        ):
            return _reported(take((one,)))
        content_type = request.headers.get("Content-Type", "").partition(";")[0]
        found = report_rules.documents(body, content_type.strip().lower())
        reports: list[Report] = []
        refused: set[str] = set()
        checked = report_rules.parsed(found, partial(warn, request))
        lane = self._context.pacer.lane("reports")
        async for part in lane.slices(checked):
            concerned = [taken.service_of(each) for each in part]
            permitted = {of: _is_permitted(request, of) for of in set(concerned)}
            refused |= {of for of in permitted if of and not permitted[of]}
            reports += compress(part, (permitted[of] for of in concerned))
        try:
            permit(request, Right.REPORT, *sorted(refused))
        except NotPermitted as error:
            if not reports:
                raise
            warn(request, f"some reports were ignored: {error.detail}")
        await self._context.reach()
        answer = ReportAnswer(ignored=len(found) - len(reports))
        async for part in lane.slices(reports):
            answer += take(part)
        return _reported(answer)

    def _traffic_of(self, request: Request) -> AddTraffic | None:
        if (identity := identity_of(request)) is None:
            return None
        address = address_of(request)
        traffic, client = self._context.traffic, (*identity, address)

        def add(service: str, calls: int, errors: int, sample: Sequence[float]) -> None:
            # A client that picks from its own list sends nothing but reports.
            self._context.lookups.note_found((service, PICK, *identity), address)
            if errors < calls:
                self._context.reports.note_success(service, client)
            traffic.add(
                service, client, calls=calls, errors=errors, latencies_ms=sample
            )

        return add


def _single(body: bytes) -> Report | None:
    """Return the report if the body is exactly one, and valid: clients send many.

    An object in one line means the same in JSON and in NDJSON.
    """
    if len(body) > MAX_SINGLE_BYTES or b"\n" in body or b"\r" in body:
        return None
    try:
        document = orjson.loads(body)
        if not isinstance(document, dict) or not document.keys() <= report_rules.FIELDS:
            return None  # Also for other spellings, which may cause warnings.
        return report_rules.report("", document)
    except (orjson.JSONDecodeError, InvalidField):
        return None


def _reported(answer: ReportAnswer) -> Reply:
    return Reply(202, (JSON_TYPE,), orjson.dumps(answer))


def _is_permitted(request: Request, service: str | None) -> bool:
    """``service``: see ``Reports.service_of``."""
    if service is None:
        return may(request, Right.REPORT, EVERY)
    # An invalid name belongs to no service, so its report will be counted as unknown.
    return NAME.fullmatch(service) is None or may(request, Right.REPORT, service)
