"""Builds Envoy's settings for --access-log, with the same fields as the proxy's log."""

from registry.commands.connect.envoy.settings import EnvoySettings
from registry.protocols.xds.resources import Document, extension

_TRACE_ID = (
    "re.extract(request.headers['traceparent'], '^[0-9a-f]{2}-([0-9a-f]{32})-', r'\\1')"
)
_FIELDS = {
    "timestamp": "%START_TIME%",
    "protocol": "http",
    "method": "%REQ(:METHOD):320%",
    "path": "%PATH(NQ:PATH):1024%",
    "status": "%RESPONSE_CODE%",
    "error": "%RESPONSE_FLAGS_LONG%",
    "response_ms": "%RESPONSE_DURATION%",
    "duration_ms": "%DURATION%",
    "instance": "%UPSTREAM_HOST%",
    "try_count": "%UPSTREAM_REQUEST_ATTEMPT_COUNT%",
    "tried_instances": "%UPSTREAM_HOSTS_ATTEMPTED%",
    "request_id": "%REQ(X-REQUEST-ID):320%",
    "trace_id": f"%CEL({_TRACE_ID})%",
}
HOST = "%REQ(:AUTHORITY):320%"
_NOT_PASSED_ON = extension(
    "envoy.access_loggers.extension_filters.cel",
    "access_loggers.filters.cel.v3.ExpressionFilter",
    expression="upstream.request_attempt_count == 0u",
)


def call_log(settings: EnvoySettings, service: str | None) -> list[Document]:
    """Return a list with a listener's access logger; empty without --access-log.

    ``service`` is the value to log as the called service. Pass the service's name, or
    pass ``HOST`` to log each request's Host header instead.
    """
    if not settings.access_log:
        return []
    own = {"caller": settings.caller.replace("%", "%%"), "service": service}
    log_format = {"json_format": _FIELDS | own}
    kind, where = "file.v3.FileAccessLog", {"path": settings.access_log}
    if settings.access_log == "-":
        kind, where = "stream.v3.StdoutAccessLog", {}
    return [
        extension("calls", f"access_loggers.{kind}", log_format=log_format, **where)
    ]


def refusal_log(settings: EnvoySettings) -> list[Document]:
    """Return the logger for calls that a gateway does not pass on to any service."""
    only = {"filter": {"extension_filter": _NOT_PASSED_ON}}
    return [logger | only for logger in call_log(settings, None)]
