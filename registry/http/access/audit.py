"""The audit log: a line for each change, and for each refused request.

Only some refusals of each code are logged in a second, or a client that guesses tokens
would hide the other lines. The next line says how many are missing.
"""

from collections import Counter
from collections.abc import Mapping

import structlog

from registry.http.access.pages import page_of
from registry.http.reading import parse
from registry.http.request import Request
from registry.ports import Clock

# Lines for refusals of one code in a second.
MAX_REFUSALS = 10

_log = structlog.stdlib.get_logger("registry.audit")


class Audit:
    """Writes lines with the client, its address, the request and the result."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._second = 0
        # Refusals in this second, by code.
        self._refused: Counter[str] = Counter()
        # Refusals that are not in the log, since the last line of their code.
        self._left_out: Counter[str] = Counter()

    def done(self, request: Request, path: str, client: str, status: int) -> None:
        """Log a change. ``path`` is a template."""
        self._write(request, path, client, str(status), {})

    def refused(self, request: Request, path: str, client: str, code: str) -> None:
        """Log a refused request."""
        if (more := self._count(code)) is not None:
            self._write(request, path, client, code, more)

    def refused_call(
        self, remote: str, method: str, client: str, code: str, service: str = ""
    ) -> None:
        """Log a refused call of gRPC, or one of the services that it asks for."""
        if (more := self._count(code)) is not None:
            subject = {"of_name": service} if service else {}
            _write_line(client, remote, f"gRPC {method}", code, {**subject, **more})

    def _count(self, code: str) -> dict[str, int | str] | None:
        """Return what the line of a refusal adds; None: it is left out."""
        second = int(self._clock.now_s())
        if second != self._second:
            self._second = second
            self._refused.clear()
        self._refused[code] += 1
        if self._refused[code] > MAX_REFUSALS:
            self._left_out[code] += 1
            return None
        left_out = self._left_out.pop(code, 0)
        return {"untold": left_out} if left_out else {}

    def _write(
        self,
        request: Request,
        path: str,
        client: str,
        result: str,
        more: dict[str, int | str],
    ) -> None:
        if page := page_of(request):
            more["page"] = page
        subject = {f"of_{key}": text for key, text in parse.subject_of(request).items()}
        remote, sent = request.remote or "socket", f"{request.method} {path}"
        _write_line(client, remote, sent, result, {**subject, **more})


def _write_line(
    client: str, remote: str, request: str, result: str, more: Mapping[str, object]
) -> None:
    who = client or "unknown"
    _log.info("Audit", who=who, remote=remote, request=request, result=result, **more)
