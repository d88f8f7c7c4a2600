"""Creates a span for each HTTP call. Imported only if `--trace` is set.

While a call runs, its span is the current span. The client library therefore adds a
child span for each try (``registry/client/calling/spans.py``). The OpenTelemetry SDK
sends the spans from its own thread.
"""

import logging
import os
import threading
from importlib.metadata import entry_points

from aiohttp import web
from opentelemetry import context, trace
from opentelemetry.propagators.composite import CompositePropagator
from opentelemetry.sdk.resources import SERVICE_NAME, Resource
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import BatchSpanProcessor, SpanExporter

from registry.client.calling.calls import Call
from registry.proxy.heads import trace_id_in
from registry.proxy.span_attributes import KNOWN_METHODS, of_method, of_request, of_try

# How long the proxy waits at shutdown for the collector to take the last spans.
FLUSH_S = 2.0
_JSON_EXPORTER = "otlp_json_http"
# These loggers would print every invalid trace header that a caller sends.
_NOISY_LOGGERS = ("opentelemetry.trace.span", "opentelemetry.baggage.propagation")


class Tracing:
    """The OpenTelemetry SDK, configured by its standard ``OTEL_`` variables."""

    def __init__(self, caller: str) -> None:
        """Set up the SDK. An invalid OTEL_ variable may raise any exception."""
        self.propagator = _propagator()
        self.methods = _words("OTEL_INSTRUMENTATION_HTTP_KNOWN_METHODS", KNOWN_METHODS)
        # By default, a try's span keeps the name that earlier releases used, `try
        # SERVICE`, as queries and dashboards may rely on it. Users can opt in to the
        # name from OpenTelemetry's HTTP conventions.
        opted_in = _words("OTEL_SEMCONV_STABILITY_OPT_IN")
        self.renames_tries = "http" in opted_in or "http/dup" in opted_in
        resource = Resource.create({"registry.caller": caller} if caller else {})
        if str(resource.attributes[SERVICE_NAME]).startswith("unknown_service"):
            name = f"{caller or 'registry'}-proxy"
            resource = resource.merge(Resource({SERVICE_NAME: name}))
        self._provider = TracerProvider(resource=resource, shutdown_on_exit=False)
        for exporter in _exporters():
            self._provider.add_span_processor(BatchSpanProcessor(exporter))
        trace.set_tracer_provider(self._provider)
        self.tracer = self._provider.get_tracer("registry")
        for name in _NOISY_LOGGERS:
            logging.getLogger(name).setLevel(logging.ERROR)

    def begin(self, request: web.BaseRequest, path: str) -> ProxySpan:
        """Continue the caller's trace in the running task, or begin one."""
        return ProxySpan(self, request, path)

    def close(self) -> None:
        """Send the last spans, waiting at most ``FLUSH_S``.

        Without this limit, the SDK would wait 30 s for a dead collector.
        """
        closing = threading.Thread(target=self._provider.shutdown, daemon=True)
        closing.start()
        closing.join(FLUSH_S)


class ProxySpan:
    """The span of one call."""

    def __init__(self, tracing: Tracing, request: web.BaseRequest, path: str) -> None:
        self._tracing, headers = tracing, request.headers
        carrier = {
            name: [one for one in headers.getall(name) if one.isascii()]
            for name in tracing.propagator.fields
            if name in headers
        }
        self._callers_trace_id = trace_id_in(headers)
        # Drop a `traceparent` that is invalid or repeated. The SDK would otherwise use
        # the first of several.
        if not self._callers_trace_id:
            carrier.pop("traceparent", None)
        self._method = of_method(request.method, tracing.methods)
        self._verb = request.method if request.method in tracing.methods else "HTTP"
        self._span = tracing.tracer.start_span(
            self._verb,
            tracing.propagator.extract(carrier, context.Context()),
            trace.SpanKind.SERVER,
            self._method | of_request(request, path),
        )
        self._token = context.attach(trace.set_span_in_context(self._span))

    @property
    def trace_id(self) -> str:
        """The trace id, in hex; empty if the SDK is turned off."""
        number = self._span.get_span_context().trace_id
        return trace.format_trace_id(number) if number else ""

    def begin_try(self, call: Call, resend_count: int) -> dict[str, str]:
        """Prepare the tracing of one try, and return its trace headers.

        The try's span gets the attributes of an HTTP client span. The returned headers
        replace the caller's trace headers in the request to the instance.
        OpenTelemetry's ``baggage`` header is not among them, so the instance gets that
        header as the caller sent it.
        """
        if call.span is not None:
            call.span.set_attributes(self._method | of_try(call, resend_count))
            if self._tracing.renames_tries:
                call.span.update_name(f"{self._verb} {call.service}")
        headers: dict[str, str] = {}
        span = call.span or self._span
        # If the SDK is turned off, it returns the caller's own (remote) span. In that
        # case, leave the headers unchanged.
        if not span.get_span_context().is_remote:
            own = trace.set_span_in_context(span, context.Context())
            self._tracing.propagator.inject(headers, own)
        if "traceparent" in headers and self.trace_id != self._callers_trace_id:
            # The proxy has begun a new trace, so drop the caller's `tracestate`.
            headers.setdefault("tracestate", "")
        return headers

    def end(self, service: str, status: int, error: str) -> None:
        """End the span.

        ``service`` goes into the span's name, which tracing backends index. So pass
        only a registered service's name, or "".
        """
        span = self._span
        context.detach(self._token)
        if service:
            span.update_name(f"{self._verb} {service}")
            span.set_attribute("registry.service", service)
        if status:
            span.set_attribute("http.response.status_code", status)
        # A 4xx is not a server error, even if the proxy itself has refused the call.
        if status >= 500 or (error and status < 400):
            span.set_attribute("error.type", error or str(status))
            span.set_status(trace.StatusCode.ERROR)
        span.end()


def _propagator() -> CompositePropagator:
    """Build the propagator of trace headers, and skip formats that are missing.

    OpenTelemetry's default propagator would fail if a format is not installed.
    """
    installed = entry_points(group="opentelemetry_propagator")
    names = _words("OTEL_PROPAGATORS", "tracecontext,baggage")
    if missing := [one for one in names if one not in (*installed.names, "none")]:
        logging.getLogger("registry.proxy").warning(
            "OTEL_PROPAGATORS names %s, which the proxy lacks."
            " Such headers pass unchanged",
            ", ".join(missing),
        )
    found = [installed[one].load()() for one in names if one in installed.names]
    return CompositePropagator([] if "none" in names else found)


def _words(variable: str, default: str = "") -> list[str]:
    return (os.environ.get(variable) or default).replace(",", " ").split()


def _exporters() -> list[SpanExporter]:
    """Build the exporters.

    OTLP over HTTP is always sent as JSON, even if the settings ask for protobuf. A
    collector accepts both at the same URL.
    """
    installed = entry_points(group="opentelemetry_traces_exporter")
    protocol = os.environ.get("OTEL_EXPORTER_OTLP_TRACES_PROTOCOL") or os.environ.get(
        "OTEL_EXPORTER_OTLP_PROTOCOL", ""
    )
    exporters = []
    for name in _words("OTEL_TRACES_EXPORTER", "otlp"):
        if name == "otlp" and protocol.strip() == "grpc":
            raise ValueError(
                "the proxy sends OTLP only over HTTP: set OTEL_EXPORTER_OTLP_PROTOCOL"
                " to http/protobuf or http/json, and use the collector's HTTP port"
            )
        if (entry := _JSON_EXPORTER if name == "otlp" else name) in installed.names:
            exporters.append(installed[entry].load()())
        elif name == "otlp":
            raise ModuleNotFoundError(name="opentelemetry.exporter")
        elif name != "none":
            raise ValueError(
                f"OTEL_TRACES_EXPORTER names {name}, which is not installed"
            )
    return exporters
