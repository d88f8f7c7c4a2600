"""Records what happens to each call, for the metrics, the access log and the trace."""

import asyncio
import time
from collections.abc import Mapping
from dataclasses import dataclass
from http import HTTPStatus
from typing import TYPE_CHECKING, Protocol, Self

from aiohttp import web

from registry.client.calling.calls import Call
from registry.client.picking.outcomes import CANCELLED, RESET
from registry.client.watching.view import View
from registry.proxy.counters import ServiceCounters
from registry.proxy.errors import STATUSES, ProxyError
from registry.proxy.heads import Request
from registry.support.names.remote_names import may_be_login
from registry.telemetry.log_format import safe_text

if TYPE_CHECKING:
    from registry.proxy.tracing import ProxySpan, Tracing

MAX_PATH_CHARS = 1_024


class CallLog(Protocol):
    def write(self, record: CallRecord) -> None: ...


@dataclass(frozen=True, slots=True)
class Recorder:
    """The destinations of call records: the metrics, the access log and tracing."""

    services: ServiceCounters
    log: CallLog | None = None
    tracing: Tracing | None = None

    def refused(
        self, error: ProxyError, request: web.BaseRequest | None = None
    ) -> None:
        """Record an HTTP call that fails before it has named a service."""
        path = request.rel_url.raw_path if request is not None else ""
        with CallRecord(self, "http", "", request, path) as record:
            record.failed(error)


class CallRecord:
    """The record of one call.

    Use it as a context manager around the call, so that it records the error that ends
    the call.
    """

    view: View | None = None
    status, error = 0, ""
    # How long the caller waited for the response headers, or until the call failed.
    response_s: float | None = None
    span: ProxySpan | None = None

    def __init__(
        self,
        recorder: Recorder,
        protocol: str,
        name: str,
        request: Request | None = None,
        path: str = "",
    ) -> None:
        """``name`` (the service) and ``path`` are as the caller sent them."""
        self._recorder = recorder
        self.protocol, self.name = protocol, name
        self.request, self._path = request, path
        self.tries: list[Call] = []
        self.began_s = time.monotonic()

    def __enter__(self) -> Self:
        if self._recorder.tracing and isinstance(self.request, web.BaseRequest):
            # The full path includes the service name as the caller wrote it, which may
            # be a login with a password. So use the full path only if ``self.service``
            # is not empty, which means that the name is safe to show.
            path = self.request.rel_url.raw_path if self.service else self.path
            self.span = self._recorder.tracing.begin(self.request, path)
        return self

    def __exit__(self, _kind: object, error: BaseException | None, _at: object) -> None:
        if isinstance(error, ProxyError):
            self.failed(error)
        elif isinstance(error, OSError) and self.protocol == "tcp":
            self.error = RESET
        elif isinstance(error, asyncio.CancelledError | OSError | EOFError):
            if error.args == ("tag_lost",):
                self.error = "tag_lost"
            # A WebSocket normally ends with such an exception, so that is not an error.
            elif self.status != HTTPStatus.SWITCHING_PROTOCOLS:
                self.error = self.error or CANCELLED
        elif error is not None:
            self.failed(ProxyError("internal_error", ""))
        self._count("none")
        self.end()

    def end(self) -> None:
        """Write the span and the log line. Leaving the ``with`` block calls this."""
        if self.span is not None:
            known = self._recorder.services.known(self.view, self.name)
            self.span.end(known, self.status, self.error)
        if self._recorder.log is not None:
            self._recorder.log.write(self)

    @property
    def service(self) -> str:
        """The service's registered name, or else the name that the caller requested.

        It is empty if the requested name may contain a password.
        """
        if self.view is not None:
            return self.view.name
        return "" if may_be_login(self.name) else self.name

    @property
    def path(self) -> str:
        """The path without its query, shortened, and safe to encode as UTF-8."""
        return safe_text(self._path.partition("?")[0].partition("#")[0], MAX_PATH_CHARS)

    def trace_headers(self, call: Call) -> Mapping[str, str] | None:
        """Return the headers that pass the trace on to the latest try's instance."""
        resend_count = len(self.tries) - 1
        return None if self.span is None else self.span.begin_try(call, resend_count)

    def responded(self, status: int) -> None:
        """Record the response's status, and count the call in the metrics.

        The call is counted now instead of when it ends, because a streamed response
        body may last for days. A TCP connection has no HTTP status, so pass 0 once it
        is connected.
        """
        self.status = status
        self._count(f"{status // 100}xx" if status else "connected")

    def failed(self, error: ProxyError) -> None:
        """Record one of the proxy's own errors."""
        self.error = error.code
        if self.protocol == "http" and not self.status:
            self.responded(STATUSES[error.code])

    def _count(self, status: str) -> None:
        if self.response_s is None:
            self.response_s = time.monotonic() - self.began_s
            self._recorder.services.add(self.view, self.name, status, self.response_s)
