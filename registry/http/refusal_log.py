"""Records refused writes and warnings, for `GET /refusals` and `GET /why`."""

from collections.abc import Mapping, Sequence

import structlog
from aiohttp import web

from registry.addresses import canonical_host
from registry.errors import NotOffered, Overloaded, RegistryError, Unauthenticated
from registry.http.answers import UNMATCHED, route_template
from registry.http.reading import parse
from registry.ports import Clock
from registry.services.refusals import Refusal, Refusals, Warned
from registry.telemetry.metrics import Metrics

_READS = frozenset(("GET", "HEAD", "OPTIONS"))
# Errors that come by the thousand: from clients without a valid token, and in a flood.
FREQUENT = (Unauthenticated, Overloaded)
# At most one new warning is logged in this time. The others are only kept.
LOGGED_EACH_S = 1.0

_log = structlog.stdlib.get_logger()


class RefusalLog:
    """The middleware and the fast path report to this object."""

    def __init__(self, refusals: Refusals, observer: Metrics, clock: Clock) -> None:
        self._refusals = refusals
        self._observer = observer
        self._clock = clock
        self._log_at_s = 0.0

    def note(self, request: web.Request, error: RegistryError) -> None:
        """Record an error if the request was a write to a known path."""
        path = route_template(request)
        if path != UNMATCHED and request.method not in _READS:
            route = f"{request.method} {path}"
            self.record(route, request.remote, _subject(request), error)

    def note_warnings(self, request: web.Request, texts: Sequence[str]) -> None:
        """Record what was probably wrong with a request to a known path."""
        if (path := route_template(request)) != UNMATCHED:
            route = f"{request.method} {path}"
            self.record_warnings(route, request.remote, _subject(request), texts)

    def record(
        self,
        route: str,
        peer: str | None,
        subject: Mapping[str, str],
        error: RegistryError,
    ) -> None:
        """Record a refused write. ``route`` is a method and a path template.

        ``subject`` has the name, service_id and host, as far as the request had them.
        """
        self._observer.observe_refusal(error.code)
        if isinstance(error, NotOffered):
            return  # Such clients never give up. ``ClientTroubles`` counts them.
        sent = _sent(route, peer, subject)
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

    def record_warnings(
        self,
        route: str,
        peer: str | None,
        subject: Mapping[str, str],
        texts: Sequence[str],
    ) -> None:
        """Record warnings, and log one if it is new. The arguments are as above."""
        sent = _sent(route, peer, subject)
        for text in texts:
            warned = Warned(text=text, **sent)
            is_new = self._refusals.warn(warned, self._clock.wall_ms())
            if is_new and (now_s := self._clock.now_s()) >= self._log_at_s:
                self._log_at_s = now_s + LOGGED_EACH_S
                _log.warning(
                    "Request answered with a warning",
                    request=route,
                    remote=warned.peer,
                    of_name=warned.name,
                    warning=text,
                )


def _sent(route: str, peer: str | None, subject: Mapping[str, str]) -> dict[str, str]:
    """Return the fields of ``Sent``."""
    known = {name: subject.get(name, "") for name in ("name", "service_id", "host")}
    return {"peer": canonical_host(peer or ""), "request": route, **known}


def _subject(request: web.Request) -> dict[str, str]:
    subject = parse.subject_of(request)
    if (name := subject.get("service_name")) is not None:  # In the path.
        subject["name"] = name
    return subject
