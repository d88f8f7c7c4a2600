"""``POST /report``: the outcomes of a client's calls.

The answer counts the accepted reports and says nothing about breakers. The leader
judges those a moment later, by the reports of all replicas. Then ``GET /breakers`` and
``GET /why`` show its verdicts.
"""

from functools import partial
from itertools import compress

import orjson
from aiohttp import web

from registry.errors import NotPermitted
from registry.fields import NAME
from registry.http.access.grants import EVERY, Right
from registry.http.guard import may, permit
from registry.http.reading import parse
from registry.http.warnings import warn
from registry.protocols.native.endpoints import Endpoints, handles
from registry.protocols.native.messages import report_rules
from registry.protocols.native.messages.render import reported_response
from registry.protocols.native.messages.report_rules import reporter_of
from registry.routing.outcomes.reports import Report, ReportAnswer

# Larger than for other requests, so that a thousand reports fit.
MAX_BODY_BYTES = 256 * 1024
_TOO_LARGE = f"reports may have at most {MAX_BODY_BYTES} bytes at once"


class ReportApi(Endpoints):
    """The handler for reports of calls."""

    @handles("POST /report")
    async def report(self, request: web.Request) -> web.Response:
        """Takes all reports of a body, or none if one is invalid.

        Reports that the client may not send are ignored. Raises NotPermitted if it may
        send none of them.
        """
        body = await self._context.read_large_body(request, MAX_BODY_BYTES, _TOO_LARGE)
        request[parse.BODY] = body  # The log of refusals looks there for the service.
        found = report_rules.documents(body, request.content_type)
        reports: list[Report] = []
        refused: set[str] = set()
        checked = report_rules.parsed(found, partial(warn, request))
        lane = self._context.pacer.lane("reports")
        async for part in lane.slices(checked):
            concerned = [self._context.reports.service_of(each) for each in part]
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
        reporter = reporter_of(request.remote)
        answer = ReportAnswer(ignored=len(found) - len(reports))
        async for part in lane.slices(reports):
            answer += self._context.reports.report(part, reporter=reporter)
        return reported_response(orjson.dumps(answer))


def _is_permitted(request: web.Request, service: str | None) -> bool:
    """``service``: see ``Reports.service_of``."""
    if service is None:
        return may(request, Right.REPORT, EVERY)
    # An invalid name belongs to no service, so its report will be counted as unknown.
    return NAME.fullmatch(service) is None or may(request, Right.REPORT, service)
