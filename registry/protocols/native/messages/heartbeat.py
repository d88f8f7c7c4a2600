"""The optional body of a heartbeat: the status of the service, or of one check."""

from functools import partial

from registry.discovery.registration.registrar import StatusReport
from registry.errors import BodyTimeout, BodyTooLarge, EncodedBody, InvalidJson
from registry.http.context import ServerContext
from registry.http.reading import explanations
from registry.http.reading.explanations import Explained
from registry.http.reading.json_body import optional_object
from registry.http.reading.known_fields import KnownFields
from registry.http.request import Request
from registry.http.warnings import Warn, ignore, warn
from registry.model import CheckState, Status
from registry.state.catalog.limits import MAX_CAUSE_LENGTH, MAX_CHECK_ID_LENGTH
from registry.support.parsing.spelling import Names
from registry.wire.fields import (
    HEALTHY_WORDS,
    Field,
    Kind,
    Table,
    described,
    reordered,
    text,
)

_REPORTED = (Status.HEALTHY.value, Status.UNHEALTHY.value)
_NOTE = explanations.explanation(MAX_CAUSE_LENGTH)
_WARNING = CheckState.WARNING.value
# These statuses are valid only for a check.
_OF_CHECKS = Names((_WARNING, CheckState.FAILING.value), also={"warn": _WARNING})
_STATUSES = Names(
    _REPORTED,
    also={
        **dict.fromkeys(HEALTHY_WORDS, "healthy"),
        **dict.fromkeys(
            ("down", "fail", "critical", "not_serving", "out_of_service"), "unhealthy"
        ),
    },
)


def _check(value: object, field: str, reading: Explained) -> str:
    if not isinstance(value, str):
        reading.warn(f"{field} must be the id of a check; it does not count")
        return ""
    if reading.sent.get("status") in (None, ""):
        reading.warn(f"{field} needs a status; the heartbeat counts without it")
    return value


def _status(value: object, field: str, reading: Explained) -> Status | None:
    word, words = value if isinstance(value, str) else "", '"healthy"'
    if (reported := _STATUSES.meant(word)) is not None:
        return Status(reported)
    if reading.parsed.get("check"):
        if (state := _OF_CHECKS.meant(word)) is not None:
            reading.parsed["state"] = CheckState(state)
            return Status.HEALTHY if state == _WARNING else Status.UNHEALTHY
        words += ', "warning"'
    rule = f'must be {words} or "unhealthy"; the heartbeat counts without it'
    reading.warn(f"{field} {rule}")
    return None


def _note(value: object, field: str, reading: Explained) -> str:
    if not isinstance(value, str) or not reading.parsed.get("status"):
        return ""
    return _NOTE.check(value, field, reading)


# The validators of these fields warn instead of raising.
_FIELDS: Table = (
    Field(
        "check",
        Kind(_check, text(MAX_CHECK_ID_LENGTH).schema),
        "The id of the TTL check that the status is for",
        unset=("",),
    ),
    Field(
        "status",
        Kind(_status, {"enum": [*_REPORTED, _WARNING]}),
        "`warning` is only for a check",
        unset=("",),
    ),
    Field("note", Kind(_note, _NOTE.schema), "Shown as the cause"),
)
SCHEMA = described(
    "Heartbeat", "The service's own status.", reordered(_FIELDS, "status", "note")
)
_KNOWN = KnownFields(_FIELDS)


async def read_status_report(
    request: Request, context: ServerContext
) -> StatusReport | None:
    """Read the optional body of a heartbeat.

    An invalid body only causes a warning, because any heartbeat shows that the service
    is alive.
    """
    try:
        body = await context.read_explained_body(request)
    except (BodyTimeout, BodyTooLarge, EncodedBody) as error:
        warn(request, f"the body does not count: {error.detail}")
        return None
    return status_report(body, partial(warn, request))


def status_report(body: bytes, warn: Warn = ignore) -> StatusReport | None:
    """Parse the body of a heartbeat. Return None if it reports no status."""
    try:
        fields = explanations.parsed(body, optional_object, ("note",), warn)
        sent, _ = _KNOWN.renamed(fields, warn)
    except InvalidJson as error:
        warn(f"{error.detail}; the heartbeat counts without it")
        return None
    found = Explained(sent, warn=warn).values(_FIELDS)
    return StatusReport(**found) if found.get("status") else None
