"""The audit log: a line for each change, and for each refused request.

Refusals are rate-limited per error code, or a client that guesses tokens would drown
out the other lines. The next line that is logged says how many were skipped.

The newest records also stay in memory, whatever the log level. Each kind of record has
its own memory budget, so that frequent records cannot push out rare ones.
"""

from collections import Counter, deque
from collections.abc import Iterable
from operator import attrgetter

import msgspec
import structlog

from registry.errors import OutcomeUnknown
from registry.http.access.pages import page_of
from registry.http.reading import parse
from registry.http.request import Request
from registry.ports import Clock
from registry.wire.audit import KINDS, AuditKind

# The most refusals that are logged per second for each error code.
MAX_REFUSALS = 10
# The records of each kind may use MAX_KIND_BYTES of memory. A record counts as
# RECORD_BYTES plus the size of its strings.
MAX_KIND_BYTES = 2 * 1024 * 1024
RECORD_BYTES = 800

_log = structlog.stdlib.get_logger("registry.audit")


class Kept(msgspec.Struct, gc=False):
    """An audit record in memory.

    ``fields`` may still contain secrets. Few records are ever read, so the code that
    reads them does the redaction.
    """

    at_ms: int
    kind: AuditKind
    fields: dict[str, str]
    size_bytes: int
    # How many refusals were left out of the log in the second after this record,
    # because of the log's rate limit.
    left_out: int = 0


class Audit:
    """Writes the audit log, and keeps its newest records in memory.

    A record names the client, its address, the request and the result.
    """

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._second = 0
        # The number of refusals in the current second, by error code.
        self._refused: Counter[str] = Counter()
        # For each error code, the number of refusals skipped since its last log line.
        self._left_out: Counter[str] = Counter()
        self._kept = {kind: deque[Kept]() for kind in KINDS}
        self._kept_bytes = dict.fromkeys(KINDS, 0)
        self.started_ms = clock.wall_ms()
        # For each kind of record: all records after this time are still in memory.
        self.complete_after_ms = dict.fromkeys(KINDS, self.started_ms)

    def done(
        self, request: Request, path: str, client: str, status: int, kind: AuditKind
    ) -> None:
        """Record a change. ``path`` is the route's template, with placeholders."""
        self._record(kind, _fields_of(request, path, client, str(status)), {})

    def refused(
        self, request: Request, path: str, client: str, code: str, kind: AuditKind
    ) -> None:
        """Record a failed request.

        The request is normally filed as a refusal. But a request whose outcome is
        unknown may still take effect, so it is filed under ``kind``.
        """
        if code != OutcomeUnknown.code:
            kind = "refusal"
        if (more := self._count(code)) is not None:
            self._record(kind, _fields_of(request, path, client, code), more)
        elif kind != "refusal":
            self._keep(kind, _fields_of(request, path, client, code))
        else:
            self._kept[kind][-1].left_out += 1

    def refused_call(
        self, remote: str, method: str, client: str, code: str, service: str = ""
    ) -> None:
        """Record the refusal of a gRPC call, or of one service that it asks for."""
        if (more := self._count(code)) is not None:
            subject = {"of_name": service} if service else {}
            fields = _fields(client, remote, f"gRPC {method}", code)
            self._record("refusal", fields | subject, more)
        else:
            self._kept["refusal"][-1].left_out += 1

    def find(
        self, kinds: Iterable[AuditKind], who: str | None, since_ms: int
    ) -> list[Kept]:
        """Return the matching records, newest first."""
        found = (
            one
            for kind in kinds
            for one in reversed(self._kept[kind])
            if one.at_ms >= since_ms and who in (None, one.fields["who"])
        )
        return sorted(found, key=attrgetter("at_ms"), reverse=True)

    def left_out_since(self, since_ms: int) -> int:
        """Count the refusals that the log has skipped since ``since_ms``.

        The time has a precision of one second.
        """
        return sum(
            one.left_out for one in self.find(["refusal"], None, since_ms - 1000)
        )

    def _count(self, code: str) -> dict[str, int] | None:
        """Count a refusal.

        Return the extra fields for the refusal's log line, or None if the refusal must
        not be logged.
        """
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

    def _record(
        self, kind: AuditKind, fields: dict[str, str], more: dict[str, int]
    ) -> None:
        _log.info("Audit", **fields, **more)
        self._keep(kind, fields)

    def _keep(self, kind: AuditKind, fields: dict[str, str]) -> None:
        kept, after_ms = self._kept[kind], self.complete_after_ms
        size = RECORD_BYTES + "".join(fields.values()).__sizeof__()
        self._kept_bytes[kind] += size
        while kept and self._kept_bytes[kind] > MAX_KIND_BYTES:
            oldest = kept.popleft()
            self._kept_bytes[kind] -= oldest.size_bytes
            last_ms = oldest.at_ms + (1000 if oldest.left_out else 0)
            after_ms[kind] = max(after_ms[kind], last_ms)
        kept.append(Kept(self._clock.wall_ms(), kind, fields, size))


def _fields_of(request: Request, path: str, client: str, result: str) -> dict[str, str]:
    remote, sent = request.remote or "socket", f"{request.method} {path}"
    fields = _fields(client, remote, sent, result)
    for key, text in parse.subject_of(request).items():
        fields[f"of_{key}"] = text
    if page := page_of(request):
        fields["page"] = page
    return fields


def _fields(client: str, remote: str, request: str, result: str) -> dict[str, str]:
    who = client or "unknown"
    return {"who": who, "remote": remote, "request": request, "result": result}
