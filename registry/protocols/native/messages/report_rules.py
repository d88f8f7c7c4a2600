"""Parses the body of ``POST /report``.

It is one object, a list, ``{"reports": [...]}``, or one object per line (NDJSON). Each
object reports one call (``outcome``) or several (``ok``, ``error``, ``timeout``,
``connect_error``, ``slow``). Unknown fields are ignored. Null, an empty text and 0 mean
absent, since serializers write them for fields that are not set.
"""

from codecs import BOM_UTF8
from collections.abc import Iterator

import orjson

from registry.addresses import canonical_host
from registry.catalog import limits
from registry.errors import InvalidField, InvalidJson
from registry.http.reading.fields import (
    integer,
    invalid,
    number,
    printable,
    required_text,
    whole_number,
)
from registry.http.reading.json_body import (
    Fields,
    decoded,
    kind_of,
    parse_json,
)
from registry.http.reading.known_fields import KnownFields
from registry.http.warnings import MAX_WARNINGS, Warn, ignore
from registry.routing.outcomes.counting import CallOutcome
from registry.routing.outcomes.reports import Report

MAX_REPORTS = 1_000
MAX_PICK_LENGTH = 512
# ``host:port``; a service_id is shorter.
MAX_INSTANCE_LENGTH = limits.MAX_HOST_LENGTH + 6
# In one report, for each outcome.
MAX_CALLS = 1_000_000
MAX_LATENCY_MS = 86_400_000.0
MAX_WINDOW_MS = 3_600_000

COUNTED = ("ok", "error", "timeout", "connect_error", "slow")
UNKNOWN_REPORTER = "unknown"
NDJSON = "application/x-ndjson"

FIELDS = frozenset(
    (
        "pick",
        "service",
        "instance",
        "outcome",
        "status",
        "latency_ms",
        "window_ms",
        *COUNTED,
    )
)
_KNOWN = KnownFields(
    FIELDS,
    suggested={
        "service_name": "service",
        "name": "service",
        "service_id": "instance",
        "host": "instance",
        "result": "outcome",
        "duration_ms": "latency_ms",
        "status_code": "status",
    },
)
_OUTCOMES = frozenset(outcome.value for outcome in CallOutcome)
_OUTCOME_RULE = f"must be one of {', '.join(outcome.value for outcome in CallOutcome)}"


def documents(body: bytes, content_type: str) -> list[tuple[str, object]]:
    """Return the objects in the body, each with the prefix of its fields in errors.

    Raises InvalidJson, or InvalidField if there are too many.
    """
    if b"\0" in body or body.startswith(BOM_UTF8):
        body = decoded(body).encode()  # Lines are told apart in UTF-8.
    if content_type == NDJSON:
        return _lines(body)
    try:
        document = parse_json(body)
    except InvalidJson:
        if _first_line_is_json(body):
            return _lines(body)
        raise
    if isinstance(document, dict) and "reports" not in document:
        return [("", document)]
    many = document["reports"] if isinstance(document, dict) else document
    if not isinstance(many, list):
        if document is many:
            rule = f"must be an object or a list of them, not {kind_of(many)}"
            raise InvalidJson(f"the body {rule}")
        raise invalid("reports", f"must be a list, not {kind_of(many)}")
    _check_count(len(many))
    return [(f"reports[{place}]", one) for place, one in enumerate(many)]


def _first_line_is_json(body: bytes) -> bool:
    first, _, rest = body.strip().partition(b"\n")
    try:
        orjson.loads(first)
    except orjson.JSONDecodeError:
        return False
    return bool(rest)


def report(where: str, document: object, warn: Warn = ignore) -> Report:
    """Return one report. Raises InvalidField with a name like ``reports[3].status``."""
    if not isinstance(document, dict):
        raise invalid(where or "report", f"must be an object, not {kind_of(document)}")
    try:
        return _KNOWN.read(document, _report, warn)
    except InvalidField as error:
        if not where:
            raise
        named = f"{where}.{error.field}"
        raise InvalidField(f"{where}.{error.detail}", field=named) from error


def _lines(body: bytes) -> list[tuple[str, object]]:
    found: list[tuple[str, object]] = []
    for place, line in enumerate(body.splitlines(), start=1):
        if not line.strip():
            continue
        found.append((f"reports[{len(found)}]", parse_json(line, place)))
        _check_count(len(found))
    return found


def _check_count(count: int) -> None:
    if count > MAX_REPORTS:
        raise invalid("reports", f"may hold at most {MAX_REPORTS} reports")


def _report(fields: Fields) -> Report:
    pick = service = instance = ""
    if fields.get("pick"):
        pick = _word(fields, "pick", MAX_PICK_LENGTH)
    # With a pick they are optional. They name its instance for other replicas, which do
    # not know the pick.
    if not pick or fields.get("service"):
        service = _word(fields, "service", limits.MAX_NAME_LENGTH)
    if not pick or fields.get("instance"):
        instance = _word(fields, "instance", MAX_INSTANCE_LENGTH)
    is_single = bool(pick or fields.get("outcome"))
    if not is_single and any(fields.get(name) is not None for name in COUNTED):
        ok, slow = _count(fields, "ok"), _count(fields, "slow")
        if slow > ok:
            raise invalid(
                "slow", "may be at most ok, because it counts the slow ones of those"
            )
        return Report(
            service=service,
            instance=instance,
            ok=ok,
            error=_count(fields, "error"),
            timeout=_count(fields, "timeout"),
            connect_error=_count(fields, "connect_error"),
            slow=slow,
            window_ms=_given(fields, "window_ms", 1, MAX_WINDOW_MS),
        )
    if given := [name for name in COUNTED if fields.get(name)]:
        rule = "is not possible with pick or outcome, which are about one call"
        raise invalid(given[0], rule)
    outcome = required_text(fields, "outcome")
    if outcome not in _OUTCOMES:
        outcome = outcome.strip().lower()
        if outcome not in _OUTCOMES:
            raise invalid("outcome", _OUTCOME_RULE)
    return Report(
        pick=pick,
        service=service,
        instance=instance,
        outcome=outcome,
        status=_given(fields, "status", 100, 599),
        latency_ms=number(fields, "latency_ms", 0.0, MAX_LATENCY_MS) or 0.0,
    )


def _given(fields: Fields, field: str, low: int, high: int) -> int:
    """Return a whole number; 0 if absent."""
    return whole_number(value, field, low, high) if (value := fields.get(field)) else 0


def _count(fields: Fields, field: str) -> int:
    return integer(fields, field, 0, MAX_CALLS) or 0


def _word(fields: Fields, field: str, max_length: int) -> str:
    """Return a required text that is not empty."""
    value = printable(required_text(fields, field), field, max_length).strip()
    if not value:
        raise invalid(field, "must not be empty")
    return value


def parsed(found: list[tuple[str, object]], warn: Warn = ignore) -> Iterator[Report]:
    """Yield the reports one by one. Raises like ``report``.

    The first ones show what the client gets wrong, so only they cause warnings.
    """
    for place, (where, document) in enumerate(found):
        yield report(where, document, warn if place < MAX_WARNINGS else ignore)


def reporter_of(remote: str | None) -> str:
    """Return the name of a reporter: its address.

    The address is that of the connection, because a header could contain any.
    """
    return canonical_host(remote) if remote else UNKNOWN_REPORTER
