"""Records refused writes and warnings, for `GET /refusals` and `GET /why`."""

from collections.abc import Sequence

import structlog

from registry.diagnosis.new_cluster import NewCluster
from registry.diagnosis.refusals import Refusal, Refusals, Warned
from registry.errors import (
    IndexUnknownHistory,
    KeysMissing,
    NotOffered,
    Overloaded,
    RegistryError,
    TokenUnconfirmed,
    Unauthenticated,
    UnknownServiceId,
    UnknownToken,
)
from registry.http.answers import UNMATCHED, route_template
from registry.http.reading import parse
from registry.http.request import Request
from registry.ports import Clock
from registry.support.names.addresses import canonical_host
from registry.telemetry.metrics import Metrics

_READS = frozenset(("GET", "HEAD", "OPTIONS"))
_HEARTBEAT = "/heartbeat/{service_id}"
# Errors that come by the thousand, because clients lack a valid token or the replica is
# flooded with requests.
FREQUENT = (Unauthenticated, KeysMissing, TokenUnconfirmed, Overloaded)
# The shortest time between two log lines about new warnings. A warning that comes
# sooner is stored, but not logged.
LOGGED_EACH_S = 1.0

_log = structlog.stdlib.get_logger()


class RefusalLog:
    """Receives refusals and warnings from the middleware and the fast path."""

    def __init__(
        self,
        refusals: Refusals,
        new_cluster: NewCluster,
        observer: Metrics,
        clock: Clock,
    ) -> None:
        self._refusals = refusals
        self._new_cluster = new_cluster
        self._observer = observer
        self._clock = clock
        self._log_at_s = 0.0

    def note(self, request: Request, error: RegistryError, *, is_kept: bool) -> None:
        """Count a refused write in the metrics, unless its path is unknown.

        With ``is_kept``, also store it for `GET /refusals`.
        """
        path = route_template(request)
        if isinstance(error, IndexUnknownHistory):
            self._new_cluster.note_watcher(request.remote)
        elif isinstance(error, UnknownServiceId) and path == _HEARTBEAT:
            unknown_id = request.match_info["service_id"]
            self._new_cluster.note_heartbeat(request.remote, unknown_id)
        elif isinstance(error, UnknownToken) and error.is_of_other_cluster:
            self._new_cluster.note_token(request.remote)
        if path == UNMATCHED or request.method in _READS:
            return
        self._observer.observe_refusal(error.code)
        if not is_kept or error.is_routine:
            return
        if isinstance(error, NotOffered):
            # Do not store this refusal, because clients retry forever after it. It is
            # counted in ``ClientTroubles`` instead.
            return
        sent = _sent(request, path)
        if isinstance(error, FREQUENT) and self._refusals.has_just(
            sent["peer"], error.code
        ):
            return  # A flood must not push out other refusals.
        self._refusals.note(
            Refusal(
                at_ms=self._clock.wall_ms(),
                code=error.code,
                detail=error.detail or error.title,
                **sent,
            )
        )

    def note_warnings(self, request: Request, texts: Sequence[str]) -> None:
        """Record a request's warnings, and log a new warning now and then."""
        if (path := route_template(request)) == UNMATCHED:
            return
        sent = _sent(request, path)
        for text in texts:
            warned = Warned(text=text, **sent)
            is_new = self._refusals.warn(warned, self._clock.wall_ms())
            if is_new and (now_s := self._clock.now_s()) >= self._log_at_s:
                self._log_at_s = now_s + LOGGED_EACH_S
                _log.warning(
                    "Request answered with a warning",
                    request=warned.request,
                    remote=warned.peer,
                    of_name=warned.name,
                    warning=text,
                )


def _sent(request: Request, path: str) -> dict[str, str]:
    """Return the fields of ``Sent``. ``path`` is the route's path template."""
    subject = parse.subject_of(request)
    return {
        "peer": canonical_host(request.remote or ""),
        "request": f"{request.method} {path}",
        "name": subject.get("service_name", subject.get("name", "")),
        "service_id": subject.get("service_id", ""),
        "host": subject.get("host", ""),
    }
