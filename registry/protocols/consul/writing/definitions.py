"""The ``Definition`` of a check in ``catalog/register``. No I/O.

Such a check is never run, but Terraform reads its definition back and compares it.
Because no probe uses the definition, the definition is stored with a placeholder
instead of its secrets.

The definition is stored as JSON in one of the check's HTTP headers, like
``NamedCheck.alias``. Using a header avoids a new schema version: older replicas store
the header, and never read the headers of a check that has no probe.
"""

from collections.abc import Callable

import orjson
from msgspec.structs import replace

from registry.errors import InvalidField
from registry.model import PROBE_HEADER, NamedCheck
from registry.protocols.consul.durations import duration
from registry.protocols.consul.writing.document import Document
from registry.support.wording.redaction import (
    HIDDEN,
    is_secret_header,
    redact,
    redact_url,
)

MAX_BYTES = 4_096
# Go's longest duration.
_LONGEST_S = 2**63 // 10**9
# This text is stored in the Raft log, so it must never change.
_DEFINED_AS = "defined as "


def with_definition(check: NamedCheck, sent: Document) -> NamedCheck:
    """Return a check with the ``Definition`` in ``sent``, if there is a valid one."""
    try:
        definition = sent.child("Definition")
        if definition.is_empty():
            return check
        if len(orjson.dumps(sent.peek("Definition"))) > MAX_BYTES:
            raise sent.invalid("Definition", f"may have at most {MAX_BYTES} bytes")
        found = {key: read(definition, key) for key, read in _FIELDS.items()}
    except (InvalidField, orjson.JSONEncodeError) as error:
        # Warn instead of refusing, because release 0.4.0 accepted any value.
        sent.changed("Definition", f"is not stored: {error}")
        return check
    if not (found := {key: value for key, value in found.items() if value}):
        return check
    sent.changed("Definition", "is never run: only Status decides")
    text = orjson.dumps(found, option=orjson.OPT_SORT_KEYS).decode()
    if HIDDEN in text:
        sent.changed("Definition", f"is stored with {HIDDEN} for its secrets")
    return replace(check, headers=((PROBE_HEADER, _DEFINED_AS + text),))


def without_definition(check: NamedCheck) -> NamedCheck:
    """Undo ``with_definition``."""
    return replace(check, headers=()) if check.is_reported else check


def stored_definition(check: NamedCheck) -> dict[str, object]:
    """Return what ``with_definition`` has stored, or {} for any other check."""
    for name, value in check.headers if check.is_reported else ():
        if name == PROBE_HEADER and value.startswith(_DEFINED_AS):
            return dict(orjson.loads(value.removeprefix(_DEFINED_AS)))
    return {}


def _text(definition: Document, key: str) -> str:
    return redact(redact_url(definition.text(key, MAX_BYTES)))


def _duration(definition: Document, key: str) -> str:
    return duration(definition.seconds(key, 0.0, _LONGEST_S))


def _body(definition: Document, key: str) -> str:
    return definition.free_text(key) and HIDDEN


def _headers(definition: Document, key: str) -> dict[str, list[str]]:
    found = {}
    for name, values in definition.mapping(key).items():
        if not isinstance(values, list) or not all(isinstance(v, str) for v in values):
            raise definition.invalid(key, "must hold lists of strings")
        is_secret = is_secret_header(name)
        found[name] = [HIDDEN if is_secret else redact(value) for value in values]
    return found


_FIELDS: dict[str, Callable[[Document, str], object]] = {
    **dict.fromkeys(("HTTP", "TCP", "UDP", "GRPC", "Method", "TLSServerName"), _text),
    **dict.fromkeys(("TLSSkipVerify", "TCPUseTLS", "GRPCUseTLS"), Document.flag),
    "Interval": _duration,
    "Timeout": _duration,
    "DeregisterCriticalServiceAfter": _duration,
    "Header": _headers,
    "Body": _body,
}
