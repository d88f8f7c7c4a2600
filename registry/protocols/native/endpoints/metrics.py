"""`GET /metrics`: the metrics of this replica, and of the services."""

from collections.abc import Iterator
from dataclasses import replace

from aiohttp import web

from registry.diagnosis.service_states.series import ServiceSeries
from registry.http.access.rules import OPEN
from registry.http.mounts import Route
from registry.protocols.frontend import Context
from registry.protocols.native.endpoints import Endpoint, Endpoints
from registry.protocols.native.rules import METRICS
from registry.telemetry.metrics import CONTENT_TYPE, services_text


class MetricsApi(Endpoints):
    """The handler for Prometheus' scrapes."""

    subject = "Running"

    def __init__(self, context: Context) -> None:
        super().__init__(context)
        max_services = context.config.metrics.max_services
        self._series = ServiceSeries(context, context.versions, max_services)

    def routes(self) -> Iterator[Route]:
        """With `auth.open_metrics`, the route needs no token."""
        is_open = self._context.config.auth.open_metrics
        for route in super().routes():
            yield replace(route, rule=OPEN) if is_open else route

    @Endpoint(
        "GET /metrics", "Metrics for Prometheus", rule=METRICS, answer="text/plain"
    )
    async def metrics(self, request: web.Request) -> web.Response:
        """Return the metrics in Prometheus' text format."""
        context, config = self._context, self._context.config
        # `auth.open_metrics` lets anyone read the metrics, but that must not reveal the
        # names or the metadata of services.
        may_discover = not config.auth.open_metrics or context.gate.is_open
        with_details = may_discover or config.metrics.open_details
        samples = await self._series.samples(with_details=with_details)
        of_services = await services_text(samples, context.pacer.lane("metrics"))
        return web.Response(
            body=context.metrics.exposition() + of_services,
            headers={"Content-Type": CONTENT_TYPE},
        )
