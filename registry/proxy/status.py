"""The proxy's own routes: ``/-/ready`` and ``/-/metrics``."""

import asyncio
import socket
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from itertools import accumulate

from aiohttp import web

from registry.client.picking.outcomes import GIVEN_UP, HUNG
from registry.http.connections.sockets import detect_dead_peers
from registry.proxy.connections import CallerConnections
from registry.proxy.counters import BUCKETS_S, ProxyCounters, ServiceCounters
from registry.proxy.errors import STATUSES, ProxyError
from registry.proxy.services import Services
from registry.telemetry.log_writer import LineWriter
from registry.telemetry.process_metrics import metric, metric_by, metric_head

MAX_STATUS_CONNECTIONS = 32
_PREFIX = "registry_proxy_"


@dataclass(slots=True)
class ProxyStatus:
    """Answers probes and scrapes."""

    services: Services
    connections: CallerConnections
    by_service: ServiceCounters
    access_lines: LineWriter | None
    is_stopping: bool = False

    def answer(self, path: str) -> web.Response:
        """Answer a request for the proxy's readiness or metrics. Raises ProxyError."""
        match path.partition("?")[0]:
            case "/-/ready":
                why = self._why_not_ready()
                return web.Response(status=503 if why else 200, text=why or "ready\n")
            case "/-/metrics":
                return web.Response(text=self._metrics())
        raise ProxyError("not_found", "the proxy has /-/ready and /-/metrics")

    @asynccontextmanager
    async def serving(self, listener: socket.socket) -> AsyncIterator[None]:
        """Serve these routes at a second port, which has its own connection limit."""

        async def handle(request: web.BaseRequest) -> web.Response:
            return self.answer(request.path)

        own = CallerConnections(MAX_STATUS_CONNECTIONS, ProxyCounters())
        detect_dead_peers(listener)
        loop = asyncio.get_running_loop()
        server = await loop.create_server(own.http_protocol(handle), sock=listener)
        try:
            yield
        finally:
            server.close()
            await own.finish(0.0, asyncio.Event())

    def _why_not_ready(self) -> str:
        """Return why the proxy is not ready, or "".

        Stale instance lists do not make the proxy unready. Otherwise an outage of the
        registry would take down every pod.
        """
        if self.is_stopping:
            return "stopping\n"
        missing = self.services.missing.items()
        return "".join(f"no list of {one.name}: {code}\n" for one, code in missing)

    def _metrics(self) -> str:
        connections, counters = self.connections, self.connections.counters
        views, abandoned = self.services.calls.views, self.services.calls.abandoned
        age_s = max((view.age_s for view in views), default=0.0)
        avoided = sum(view.count_avoided() for view in views)
        dropped = self.access_lines.dropped if self.access_lines else 0
        plain = (
            ("retries_total", "Tries after a call's first.", counters.retries),
            ("given_up_calls_total", "Given up, but not hung.", abandoned[GIVEN_UP]),
            ("hung_calls_total", "Tries that hung at an instance.", abandoned[HUNG]),
            ("avoided_instances", "Sick or unreachable for this proxy.", avoided),
            ("tcp_connections_total", "Relayed by --tcp.", counters.tcp_connections),
            ("connections", "Open connections of callers.", len(connections.open)),
            ("max_connections", "The bound of those connections.", connections.most),
            ("followed_services", "Services whose lists it keeps.", len(views)),
            ("list_age_seconds", "How old these lists may be.", round(age_s, 3)),
            ("access_log_dropped_lines_total", "Lines that were lost.", dropped),
        )
        # Include zeros, so that Prometheus sees the first error as an increase.
        calls = {
            f"{n}xx": counters.answers[n] for n in (*range(1, 6), *counters.answers)
        }
        errors = {code: counters.errors[code] for code in STATUSES}
        parts = [
            metric_by("status", f"{_PREFIX}calls_total", "Answers passed on.", calls),
            metric_by("code", f"{_PREFIX}errors_total", "Its own errors.", errors),
            *(metric(_PREFIX + name, about, value) for name, about, value in plain),
            *self._service_metrics(),
        ]
        return "".join(parts)

    def _service_metrics(self) -> Iterator[str]:
        by_label = self.by_service.by_label.items()
        name = f"{_PREFIX}service_calls_total"
        yield metric_head(name, "Calls, by what the caller got.", "counter")
        for service, calls in by_label:
            for status, count in calls.statuses.items():
                yield f'{name}{{service="{service}",status="{status}"}} {count}\n'
        name = f"{_PREFIX}service_response_seconds"
        yield metric_head(name, "Time to the headers, with all tries.", "histogram")
        for service, calls in by_label:
            counts = accumulate(calls.buckets)
            for bound, count in zip((*BUCKETS_S, "+Inf"), counts, strict=True):
                yield f'{name}_bucket{{service="{service}",le="{bound}"}} {count}\n'
            yield f'{name}_sum{{service="{service}"}} {calls.sum_s:.6f}\n'
            yield f'{name}_count{{service="{service}"}} {sum(calls.buckets)}\n'
