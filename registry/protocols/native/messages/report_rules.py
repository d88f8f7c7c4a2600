"""Parses the body of ``POST /report``.

The body is one object, a list, ``{"reports": [...]}``, or one object per line (NDJSON).
Each object reports one call (``outcome``) or several (``ok``, ``error``, ``timeout``,
``connect_error``, and so on). Unknown fields are ignored. Null, an empty text and 0
mean absent, since serializers write them for fields that are not set.
"""

from codecs import BOM_UTF8
from collections.abc import Iterator
from dataclasses import replace
from functools import lru_cache
from typing import Annotated, Literal

import msgspec
import orjson

from registry.errors import InvalidField, InvalidJson
from registry.http.reading.json_body import Fields, decoded, parse_json
from registry.http.reading.known_fields import KnownFields
from registry.http.warnings import MAX_WARNINGS, Warn, ignore
from registry.routing.outcomes.counting import CallOutcome
from registry.routing.outcomes.reports import Report
from registry.routing.traffic.first_tries import Tries
from registry.selection.results import GROUPS
from registry.state.catalog import limits
from registry.support.names.addresses import MAX_REMEMBERED, canonical_host
from registry.support.names.remote_names import MAX_SUFFIX_LENGTH
from registry.wire.fields import (
    FLAG,
    Field,
    Kind,
    Reading,
    Table,
    any_case,
    described,
    integer,
    invalid,
    kind_of,
    list_schema,
    number,
    object_schema,
    one_of,
    printable,
    reordered,
    text,
)

MAX_REPORTS = 1_000
MAX_PICK_LENGTH = 512
# The maximum length of ``host:port``. A service_id is always shorter.
MAX_INSTANCE_LENGTH = limits.MAX_HOST_LENGTH + 6
# The most calls that one report may count for each outcome.
MAX_CALLS = 1_000_000
MAX_LATENCY_MS = 86_400_000.0
MAX_WINDOW_MS, MAX_DEFERRED_MS = 3_600_000, 60_000
MAX_SAMPLE = 100
# The most items in `first_tries`: one for each group of routing keys, and one for the
# calls without a routing key.
MAX_FIRST_TRIES = GROUPS + 1
MIN_STATUS, MAX_STATUS = 100, 599

COUNTED = ("ok", "error", "timeout", "connect_error", "slow")
# These fields show that a report is about several calls. If the report is explicitly
# about a single call, the five fields in `COUNTED` are refused. The four extra fields
# (`given_up`, `hung`, `overdue` and `waiting`) are tolerated there, because release
# 0.5.0 ignored them in such a report.
_COUNTED = frozenset((*COUNTED, "given_up", "hung", "overdue", "waiting"))
UNKNOWN_REPORTER = "unknown"
NDJSON = "application/x-ndjson"

_EMPTY: tuple[object, ...] = ("", 0, [], {})
_COUNT = integer(0, MAX_CALLS)
_LATENCY = number(0, MAX_LATENCY_MS)


def _word(max_length: int) -> Kind[str]:
    """Return a validator for a non-empty text. It strips surrounding whitespace."""

    def check(value: object, field: str, _: object) -> str:
        word = printable(value, field, max_length).strip()
        if not word:
            raise invalid(field, "must not be empty")
        return word

    return Kind(check, text(max_length, 1).schema)


def _slow(value: object, field: str, reading: Reading) -> int:
    slow = _COUNT.check(value, field, reading)
    if slow > reading.parsed.get("ok", 0):
        rule = "may be at most ok, because it counts the slow ones of those"
        raise invalid(field, rule)
    return slow


def _sample(value: object, field: str, reading: Reading) -> tuple[float, ...]:
    if not isinstance(value, list) or len(value) > MAX_SAMPLE:
        raise invalid(field, f"must be a list of at most {MAX_SAMPLE} numbers")
    return tuple([_LATENCY.check(one, field, reading) for one in value])


def _first_tries(value: object, field: str, _: object) -> list[Tries]:
    if not isinstance(value, list) or len(value) > MAX_FIRST_TRIES:
        raise invalid(field, f"must be a list of at most {MAX_FIRST_TRIES} objects")
    found = []
    for place, sent in enumerate(value):
        where = f"{field}[{place}]"
        if not isinstance(sent, dict):
            raise invalid(where, f"must be an object, not {kind_of(sent)}")
        values = Reading(sent, {"has_status": False}).values(_TRIES, f"{where}.")
        one = Tries(errors=values.pop("failed", 0), **values)
        if one.errors + one.given_up + one.client_errors > one.calls:
            rule = "must be at least the sum of failed, given_up and client_errors"
            raise invalid(f"{where}.calls", rule)
        if one.calls:
            found.append(one)
    return found


# This field is not called ``latencies_ms``, because replicas of release 0.2.0 would
# warn that such a name is a typo of ``latency_ms``.
_SAMPLE = Field(
    "sample_ms",
    Kind(_sample, list_schema(_LATENCY.schema, MAX_SAMPLE)),
    "The latencies of some of these calls, chosen at random",
    unset=_EMPTY,
)
_KEY_HASH = Field(
    "key_hash", integer(1, GROUPS), "The same for equal keys", unset=_EMPTY
)
_TRIES: Table = (
    Field("calls", _COUNT, "Also the rejected and given-up ones", is_required=True),
    *(Field(name, _COUNT) for name in ("failed", "given_up", "client_errors")),
    Field("has_status", FLAG, "Whether the caller saw the statuses of the answers"),
    _KEY_HASH,
    _SAMPLE,
)
INSTANCE = _word(MAX_INSTANCE_LENGTH)
_OUTCOME = Kind(
    one_of((outcome.value for outcome in CallOutcome), any_case).check,
    {
        "title": "CallOutcome",
        "description": "How a call ended for its caller.",
        "enum": sorted(CallOutcome),
    },
)

# Which instance was called. A report uses either _BY_NAME or _BY_PICK.
_BY_NAME: Table = (
    Field(
        "service",
        _word(limits.MAX_NAME_LENGTH + MAX_SUFFIX_LENGTH),
        is_required=True,
        other_words=("service_name", "name"),
    ),
    Field(
        "instance",
        INSTANCE,
        "The `service_id` or the `host:port`",
        is_required=True,
        other_words=("service_id", "host"),
    ),
)
_BY_PICK: Table = (
    Field("pick", _word(MAX_PICK_LENGTH)),
    # A pick's id is known only to the replica that made the pick. Other replicas also
    # need the service and the instance.
    *(replace(field, is_required=False, unset=_EMPTY) for field in _BY_NAME),
)
# How the calls ended. A report uses either _ONE_CALL or _MANY_CALLS.
_ONE_CALL: Table = (
    Field("outcome", _OUTCOME, is_required=True, other_words=("result",)),
    Field(
        "status",
        integer(MIN_STATUS, MAX_STATUS),
        "The HTTP status, which takes precedence over `outcome`",
        unset=_EMPTY,
        other_words=("status_code",),
    ),
    Field("latency_ms", _LATENCY, other_words=("duration_ms",)),
    Field("retry", FLAG, "Retries do not count when versions are compared"),
    _KEY_HASH,
)
_MANY_CALLS: Table = (
    *(Field(name, _COUNT) for name in COUNTED if name != "slow"),
    Field("slow", Kind(_slow, _COUNT.schema), "How many of those in `ok` were slow"),
    Field("unanswered", _COUNT, "How many of those in `error` were no 5xx answers"),
    Field("ignored", _COUNT, "Further calls, whose status the policy ignores"),
    Field("given_up", _COUNT, "Further calls, which the caller gave up"),
    Field("hung", _COUNT, "Further given-up calls, which took far longer than usual"),
    Field("hung_timeouts", _COUNT, "How many timeouts took far longer than usual"),
    Field(
        "overdue", _COUNT, "Calls that have just reached `overdue_ms`, and still wait"
    ),
    Field("waiting", _COUNT, "All overdue calls that still wait; send it every 5 s"),
    Field("longest_ms", _LATENCY, "The longest wait of a call that has ended"),
    # This field's name avoids the word "status". Otherwise replicas of release 0.6.0
    # would warn that the name is a typo of `status`.
    Field(
        "failed_with",
        integer(MIN_STATUS, MAX_STATUS),
        "The HTTP status of one of those in `error`",
        unset=_EMPTY,
    ),
    Field("excused", _COUNT, "How many failed or hung calls breakers should ignore"),
    Field("window_ms", integer(1, MAX_WINDOW_MS), unset=_EMPTY),
    Field(
        "deferred_ms",
        integer(0, MAX_DEFERRED_MS),
        "After `defer_ms`: the time over which these calls were collected, minus 5 s",
    ),
    Field(
        "are_old", FLAG, "Whether the last of the deferred successes is over 5 s old"
    ),
    Field("key_hash", _KEY_HASH.kind, "If all these calls had one key", unset=_EMPTY),
    _SAMPLE,
    Field(
        "first_tries",
        Kind(_first_tries, list_schema(object_schema(_TRIES), MAX_FIRST_TRIES)),
        "The calls that were no retries, by which versions are compared",
        unset=_EMPTY,
    ),
)
_MANY_CALLS_CHECKED = reordered(_MANY_CALLS, "ok", "slow")
_ALL = (*_BY_PICK, *_ONE_CALL, *_MANY_CALLS)
FIELDS = frozenset(field.name for field in _ALL)
_KNOWN = KnownFields(_ALL)

_ONE = [
    described(
        "CallReport",
        "The outcome of one call. It names the pick, or the service and the instance.",
        (*_BY_PICK, *_ONE_CALL),
    ),
    described(
        "CallsReport", "The outcomes of several calls.", (*_BY_NAME, *_MANY_CALLS)
    ),
]
_LIST = list_schema({"anyOf": _ONE}, MAX_REPORTS)
_WRAPPED = {"type": "object", "properties": {"reports": _LIST}, "required": ["reports"]}
SCHEMA = {
    "title": "Reports",
    "description": "One report or a list. Each is about one call or about many.",
    "anyOf": [*_ONE, _LIST, _WRAPPED],
}


class Success(msgspec.Struct, forbid_unknown_fields=True, gc=False):
    """The report of one successful call, in the form that most clients send."""

    service: str
    instance: Annotated[str, msgspec.Meta(max_length=MAX_INSTANCE_LENGTH)]
    outcome: Literal["success"]
    status: Annotated[int, msgspec.Meta(ge=MIN_STATUS, le=MAX_STATUS)] = 0
    latency_ms: Annotated[float, msgspec.Meta(ge=0, le=MAX_LATENCY_MS)] = 0.0


_decode_success = msgspec.json.Decoder(Success).decode


def success(line: bytes) -> Success | None:
    """Quickly decode a line that reports one successful call.

    Return None for any other line. The calling code must then parse the line with the
    slower, general function ``report``. If the reported instance exists in the catalog,
    this shortcut leads to the same result as ``report`` would.
    """
    try:
        sent = _decode_success(line)
    except msgspec.DecodeError, UnicodeDecodeError:
        return None
    return sent if sent.instance.isprintable() and " " not in sent.instance else None


_Count = Annotated[int, msgspec.Meta(ge=1, le=MAX_CALLS)]
_Name = Annotated[
    str, msgspec.Meta(max_length=limits.MAX_NAME_LENGTH, pattern=r"^[!-~]+\Z")
]
_Latency = Annotated[float, msgspec.Meta(ge=0, le=MAX_LATENCY_MS)]


class _Passed(msgspec.Struct, forbid_unknown_fields=True, gc=False):
    calls: Annotated[int, msgspec.Meta(ge=0, le=MAX_CALLS)]
    has_status: bool = False


class _Successes(msgspec.Struct, forbid_unknown_fields=True, gc=False):
    service: _Name
    instance: _Name
    ok: _Count
    first_tries: tuple[_Passed]
    sample_ms: Annotated[tuple[_Latency, ...], msgspec.Meta(max_length=MAX_SAMPLE)] = ()
    deferred_ms: Annotated[int, msgspec.Meta(ge=0, le=MAX_DEFERRED_MS)] = 0
    are_old: bool = False


class _SuccessReports(msgspec.Struct, forbid_unknown_fields=True, gc=False):
    reports: Annotated[list[_Successes], msgspec.Meta(max_length=MAX_REPORTS)]


_decode_success_reports = msgspec.json.Decoder(_SuccessReports).decode


def successes(body: bytes, content_type: str) -> list[Report]:
    """Quickly decode a body whose reports contain only successful calls.

    Our client library usually sends such a body. The result is the same as with the
    slower, general function ``parsed``.

    For any other body, return an empty list. The calling code must then use ``parsed``.
    """
    if content_type == NDJSON:
        return []
    try:
        sent = _decode_success_reports(body)
    except msgspec.DecodeError, UnicodeDecodeError:
        return []
    return [
        Report(
            service=one.service,
            instance=one.instance,
            ok=one.ok,
            deferred_ms=one.deferred_ms,
            are_old=one.are_old,
            sample_ms=one.sample_ms,
            first_tries=[
                Tries(t.calls, has_status=t.has_status)
                for t in one.first_tries
                if t.calls
            ],
        )
        for one in sent.reports
    ]


def documents(body: bytes, content_type: str) -> list[tuple[str, object]]:
    """Return the reports in a body, each with its location for error messages.

    Raises InvalidJson, or InvalidField if there are too many reports.
    """
    if b"\0" in body or body.startswith(BOM_UTF8):
        body = decoded(body).encode()  # Splitting into lines needs UTF-8.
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
    """Parse one report.

    Raises InvalidField, which names the field in the form ``reports[3].status``.
    """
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


def _report(sent: Fields) -> Report:
    reading = Reading(sent)
    found = reading.values(_BY_PICK if sent.get("pick") else _BY_NAME)
    if not _COUNTED.isdisjoint(sent):
        is_single = "pick" in found or sent.get("outcome")
        if not is_single and any(sent.get(name) is not None for name in _COUNTED):
            return Report(**reading.values(_MANY_CALLS_CHECKED))
        if given := [name for name in COUNTED if sent.get(name)]:
            rule = "is not possible with pick or outcome, which are about one call"
            raise invalid(given[0], rule)
    return Report(**reading.values(_ONE_CALL))


def parsed(found: list[tuple[str, object]], warn: Warn = ignore) -> Iterator[Report]:
    """Yield the reports one by one. Raises like ``report``.

    Only the first few reports can cause warnings. That is enough to show the client
    what it gets wrong.
    """
    for place, (where, document) in enumerate(found):
        yield report(where, document, warn if place < MAX_WARNINGS else ignore)


@lru_cache(MAX_REMEMBERED)
def reporter_of(remote: str | None, name: str = "") -> str:
    """Return the name that identifies a reporting client: its address and its name.

    The address is taken from the connection, because a header could be forged.
    """
    return f"{canonical_host(remote) if remote else UNKNOWN_REPORTER} {name}".rstrip()
