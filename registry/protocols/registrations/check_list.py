"""The field ``checks`` of a registration: several checks, each with its own result.

People also send checks in Consul's or Docker's format under this name, and earlier
releases ignored the field. A check is therefore used only if it is in our format: it
has a ``kind`` or a ``path``, no unknown field and no invalid value. Any other check is
left out with a warning, and the rest of the list is still used. A duration or a
threshold that is out of range is clamped, with a warning.

Reads show only the result of each check, not its definition. If a client sends such a
result back in ``checks``, the stored check is kept.
"""

import re
from collections.abc import Sequence
from dataclasses import replace
from typing import Any

import msgspec

from registry.discovery.registration.registrar import DEFAULT_KIND
from registry.errors import InvalidField
from registry.http.reading.hosts import HOST_RULE, is_endpoint, is_host
from registry.http.reading.json_body import Fields
from registry.http.reading.known_fields import MAX_SHOWN_CHARS
from registry.http.warnings import Warn
from registry.model import REPORTED_KIND, NamedCheck
from registry.protocols.registrations import checks
from registry.state.catalog import limits
from registry.support.names.addresses import host_port
from registry.support.parsing import scalars
from registry.support.parsing.spelling import Names
from registry.wire.fields import (
    FLAG,
    STRING,
    Field,
    Kind,
    Reading,
    Table,
    any_case,
    any_text,
    described,
    integer,
    invalid,
    list_schema,
    map_schema,
    matching,
    one_of,
    remark,
    seconds,
    tested,
    text,
)

MAX_TEXT_LENGTH = 512
MAX_HEADERS = 64
EXAMPLE = '[{"id": "db", "kind": "http", "path": "/health/db"}]'

# Matches a warning about a check that the client intended, but that was not stored.
LOST_CHECK = re.compile(
    r"^checks\S* does not count|did you mean (checks?|health_endpoint)\?$"
)

_HTTP = (DEFAULT_KIND,)
_PROBED = (DEFAULT_KIND, "tcp", "grpc")
_KINDS = (*_PROBED, REPORTED_KIND)
# A method or the name of a header (RFC 9110).
HTTP_TOKEN = re.compile(r"[!#$%&'*+.^_`|~0-9A-Za-z-]+")
_METHOD = re.compile(r"[A-Za-z][A-Za-z_-]{0,15}")
# The probe sets these framing headers itself.
FRAMING_HEADERS = frozenset(("content-length", "transfer-encoding", "trailer"))
_RESULT_FIELDS = frozenset(("id", "name", "kind", "state", "output", "since"))


def _method(value: object, field: str, reading: Reading) -> str:
    method = _ANY_METHOD.check(value, field, reading).upper()
    if method == "CONNECT":
        raise invalid(field, "must not be CONNECT")
    return "" if method == "GET" else method


def _headers(value: object, field: str, _: object) -> tuple[tuple[str, str], ...]:
    if not isinstance(value, dict) or len(value) > MAX_HEADERS:
        raise invalid(field, f"must be an object with at most {MAX_HEADERS} headers")
    headers = []
    for name, sent in value.items():
        if HTTP_TOKEN.fullmatch(name) is None:
            raise invalid(field, "has an invalid header name")
        if name.lower() in FRAMING_HEADERS:
            raise invalid(field, f"must not have {name}: the probe sets it")
        for one in sent if isinstance(sent, list) else [sent]:
            if not isinstance(one, str) or not one.isprintable():
                raise invalid(field, "must hold printable strings, or lists of them")
            headers.append((name, one.strip()))
    return tuple(headers)


_ANY_METHOD = matching(_METHOD, "must be a method such as GET or POST")
_HOST = tested(
    HOST_RULE,
    text(limits.MAX_HOST_LENGTH).schema,
    lambda value: isinstance(value, str) and is_host(value),
)
_HEADER = {"anyOf": [STRING.schema, list_schema(STRING.schema, MAX_HEADERS)]}
_LONG_TIME = seconds(limits.MIN_TTL_SECONDS, limits.MAX_TTL_SECONDS)
_OF_CHECK = {field.name: field for field in checks.ROWS}

# Each field, with the kinds of checks that it applies to.
_ROWS: tuple[tuple[Field[Any], tuple[str, ...]], ...] = (
    (
        Field(
            "id",
            text(limits.MAX_CHECK_ID_LENGTH),
            "Unique within the registration. Default: `check-1`, `check-2` and so on",
        ),
        _KINDS,
    ),
    (Field("name", text(MAX_TEXT_LENGTH), "For people"), _KINDS),
    (
        Field(
            "notes",
            any_text(MAX_TEXT_LENGTH).then(lambda sent: remark(sent, MAX_TEXT_LENGTH)),
            "For people",
        ),
        _KINDS,
    ),
    (
        Field(
            "kind",
            one_of(_KINDS, any_case),
            "Default: `http`. `reported` is a TTL check: the service sends its result",
        ),
        _KINDS,
    ),
    (Field("host", _HOST, "Default: the registered host"), _PROBED),
    (
        Field(
            "port",
            integer(limits.MIN_PORT, limits.MAX_PORT),
            "Default: the registered port",
        ),
        _PROBED,
    ),
    (
        Field(
            "path",
            text(limits.MAX_HEALTH_ENDPOINT_LENGTH),
            "For http a path, or a URL of its host and port; for grpc the service",
        ),
        (DEFAULT_KIND, "grpc"),
    ),
    (Field("method", Kind(_method, _ANY_METHOD.schema), "Default: GET"), _HTTP),
    (Field("headers", Kind(_headers, map_schema(_HEADER, MAX_HEADERS, 1))), _HTTP),
    (Field("body", any_text(limits.MAX_CHECKS_BYTES)), _HTTP),
    (Field("tls", FLAG, "Connect with TLS"), _PROBED),
    (
        Field("tls_server_name", _HOST, "The name in the certificate, if not the host"),
        _PROBED,
    ),
    (Field("tls_skip_verify", FLAG, "Accept any certificate"), _PROBED),
    (_OF_CHECK["expected_status"], _HTTP),
    (
        Field(
            "warning_status",
            integer(*checks.HTTP_STATUS),
            "A status that passes with a warning, such as 429",
        ),
        _HTTP,
    ),
    (_OF_CHECK["interval_seconds"], _PROBED),
    (_OF_CHECK["timeout_seconds"], _PROBED),
    (_OF_CHECK["failures"], _PROBED),
    (_OF_CHECK["successes"], _PROBED),
    (
        Field(
            "ttl_seconds",
            _LONG_TIME,
            "How long a sent result holds. Default: until the next one",
        ),
        (REPORTED_KIND,),
    ),
    (
        Field(
            "remove_after_seconds",
            _LONG_TIME,
            "The registration is removed when this check has failed for so long",
        ),
        _KINDS,
    ),
)
# Serializers write these values for unset fields. Because `False == 0`, this also
# covers `False`.
_UNSET: tuple[object, ...] = ("", 0, [], {})
_TABLE: Table = tuple(replace(field, unset=_UNSET) for field, _ in _ROWS)
_COUNTS_FOR = {field.name: kinds for field, kinds in _ROWS}
_NAMES = Names(_COUNTS_FOR)
_BOUNDS = {
    field.name: (field.kind.schema["minimum"], field.kind.schema["maximum"])
    for field in _TABLE
    if field.name.endswith(("_seconds", "failures", "successes"))
}
# Maps field names in the body to the attributes of ``NamedCheck``, where they differ.
_IN_MODEL = {
    "tls": "uses_tls",
    "tls_server_name": "server_name",
    "tls_skip_verify": "skips_verification",
}
SCHEMA = list_schema(
    described(
        "NewCheck",
        "One of several checks. It needs a `kind` or a `path`. Defaults come from the"
        " registry's settings.",
        _TABLE,
    ),
    limits.MAX_CHECKS,
)


def may_have_results(body: bytes) -> bool:
    """True if the body's field ``checks`` may contain the results of checks.

    A client may read a registration and send it back, with each check's result in place
    of its definition. To parse such a body, we need the stored checks.
    """
    return b'"checks"' in body and b'"state"' in body


def parse_checks(
    value: object, own: checks.Checked, warn: Warn, stored: Sequence[NamedCheck] = ()
) -> tuple[NamedCheck, ...]:
    """Return the valid checks that fit the limits, and warn of the others."""
    if not isinstance(value, list):
        warn(f"checks does not count, as it is no list. Its form is {EXAMPLE}")
        return ()
    found: dict[str, NamedCheck] = {}
    for place, sent in enumerate(value[: limits.MAX_CHECKS]):
        field = f"checks[{place}]"
        try:
            check = _check_of_result(sent, stored) or _parse(
                _in_our_form(sent, field), place, own, warn
            )
            _check_fit(check, found, field)
            found[check.id] = check
        except InvalidField as error:
            warn(f"{field} does not count: {error.detail}")
    if len(value) > limits.MAX_CHECKS:
        most = limits.MAX_CHECKS
        warn(f"checks[{most}:] does not count: checks may hold at most {most}")
    return tuple(found.values())


def _check_fit(check: NamedCheck, earlier: dict[str, NamedCheck], field: str) -> None:
    if check.id in earlier:
        raise invalid(f"{field}.id", "is already used by another check")
    most = limits.MAX_CHECKS_BYTES
    if len(msgspec.msgpack.encode((*earlier.values(), check))) > most:
        raise invalid(field, f"exceeds the limit of {most} bytes for all checks")


def _check_of_result(sent: object, stored: Sequence[NamedCheck]) -> NamedCheck | None:
    if isinstance(sent, dict) and "state" in sent and sent.keys() <= _RESULT_FIELDS:
        for check in stored:
            if (check.id, check.kind) == (sent.get("id"), sent.get("kind")):
                return check
    return None


def _in_our_form(sent: object, field: str) -> Fields:
    """Return the fields of a check under their documented names."""
    if not isinstance(sent, dict):
        raise invalid(field, "is no object")
    fields: Fields = {}
    for name, value in sent.items():
        if value is None:
            continue
        meant, shown = _NAMES.meant(name), f"{field}.{name[:MAX_SHOWN_CHARS]}"
        if meant is None:
            likely = _NAMES.nearest(name)
            hint = f" (did you mean {likely}?)" if likely else ""
            raise invalid(shown, f"is unknown{hint}")
        if fields.setdefault(meant, value) != value:
            raise invalid(shown, "was sent twice")
    kind = fields.get("kind") or (fields.get("path") and DEFAULT_KIND)
    if not isinstance(kind, str) or any_case(kind) not in _KINDS:
        raise invalid(f"{field}.kind", f"is none of {', '.join(_KINDS)}")
    return fields


def _parse(sent: Fields, place: int, own: checks.Checked, warn: Warn) -> NamedCheck:
    path = f"checks[{place}]."
    found = Reading(_within_limits(sent, path, warn)).values(_TABLE, path)
    kind = found.setdefault("kind", DEFAULT_KIND)
    found.setdefault("id", f"check-{place + 1}")
    for name in [name for name in found if kind not in _COUNTS_FOR[name]]:
        warn(f"{path}{name} does not count for a check of kind {kind}")
        del found[name]
    if kind == DEFAULT_KIND:
        found["path"] = _endpoint(found, own, f"{path}path")
    elif kind != REPORTED_KIND and not found.get("tls"):
        for name in sorted(found.keys() & {"tls_server_name", "tls_skip_verify"}):
            warn(f"{path}{name} does not count without tls")
    return NamedCheck(**{_IN_MODEL.get(name, name): found[name] for name in found})


def _within_limits(sent: Fields, path: str, warn: Warn) -> Fields:
    """Clamp out-of-range numbers, so that the check is kept instead of dropped."""
    fields = dict(sent)
    for name, (low, high) in _BOUNDS.items():
        read = scalars.seconds if name.endswith("_seconds") else scalars.whole_number
        number = read(sent.get(name)) or 0
        if 0 < number < low or number > high:
            fields[name] = limit = min(max(number, low), high)
            warn(f"{path}{name} was changed to its limit of {limit:.10g}")
    return fields


def _endpoint(found: dict[str, Any], own: checks.Checked, field: str) -> str:
    """Return an HTTP check's path or URL. Moves ``tls`` from ``found`` into the URL."""
    host, port = found.get("host", own.host), found.get("port", own.port)
    endpoint: str = found.get("path", checks.DEFAULT_PATH)
    if not is_endpoint(endpoint, host, port):
        rule = (
            "must be a path (begin with one / and hold no space), or an http(s) URL of"
            " the check's host and port"
        )
        raise invalid(field, rule)
    if not found.pop("tls", False) or endpoint.lower().startswith("https:"):
        return endpoint
    if not endpoint.startswith("/"):
        raise invalid(field, "must be a path or an https URL, as tls is true")
    return f"https://{host_port(host, port)}{endpoint}"
