"""Records each try of a call as a span in the application's trace.

This module never imports OpenTelemetry, and starts no trace: a try gets a span only
inside a span that is being recorded. The try's span does not become the current span,
because a try may end in another task or thread, and after the next try has begun.

If OpenTelemetry or one of its plugins fails, the span is lost, but the call is not
affected.
"""

import sys
from contextlib import suppress
from functools import cache
from typing import Any

from registry.client.picking.call_state import CallState
from registry.client.picking.outcomes import CANCELLED, SUCCESS

_API = "opentelemetry.trace"


def begin_span(call: CallState, service: str, kind: str) -> None:
    """Start a span for this try, if a trace is being recorded.

    The span is stored in ``call.span``. ``kind`` is the name of a member of
    OpenTelemetry's SpanKind.
    """
    trace = sys.modules.get(_API)
    # Do nothing unless the application has imported OpenTelemetry. If the module lacks
    # ``use_span``, another thread is still importing it.
    if trace is None or not hasattr(trace, "use_span"):
        return
    if trace.get_current_span().is_recording():
        attributes = {
            "registry.service": service,
            "registry.instance.id": call.instance.service_id,
            "server.address": call.instance.host,
            "server.port": call.instance.port,
        }
        with suppress(Exception):
            call.span = _tracer().start_span(
                f"try {service}", kind=trace.SpanKind[kind], attributes=attributes
            )


def end_span(call: CallState) -> None:
    """End the span of a try that has ended."""
    span = call.span
    span.set_attribute("registry.result", call.result)
    if call.status:
        span.set_attribute("http.response.status_code", call.status)
    # A try that its caller has cancelled is not an error: its ``failure`` is empty.
    has_failed = call.failure or call.outcome not in ("", SUCCESS, CANCELLED)
    if call.status >= 400 or has_failed:
        span.set_attribute("error.type", call.result)
        span.set_status(sys.modules[_API].StatusCode.ERROR)
    with suppress(Exception):
        span.end()


@cache
def _tracer() -> Any:
    """Return the tracer. It works even if the provider is configured later."""
    return sys.modules[_API].get_tracer("registry")
