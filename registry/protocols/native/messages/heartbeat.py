"""The optional body of a heartbeat: the status that the service reports of itself."""

from functools import partial

from aiohttp import web

from registry.catalog.limits import MAX_CAUSE_LENGTH
from registry.errors import BodyTimeout, BodyTooLarge, EncodedBody, InvalidJson
from registry.fields import (
    HEALTHY_WORDS,
    Field,
    Kind,
    Reading,
    Table,
    described,
    remark,
    text,
)
from registry.http.reading.json_body import optional_object
from registry.http.reading.known_fields import KnownFields
from registry.http.reading.parse import read_body
from registry.http.warnings import Warn, ignore, warn
from registry.model import Status
from registry.services.registration import StatusReport
from registry.texts.spelling import Names

_REPORTED = (Status.HEALTHY.value, Status.UNHEALTHY.value)
_STATUSES = Names(
    _REPORTED,
    also={
        **dict.fromkeys(HEALTHY_WORDS, "healthy"),
        **dict.fromkeys(
            ("down", "fail", "critical", "not_serving", "out_of_service"), "unhealthy"
        ),
    },
)


class _Heartbeat(Reading, gc=False, kw_only=True):
    warn: Warn


def _status(value: object, field: str, reading: _Heartbeat) -> Status | None:
    reported = _STATUSES.meant(value) if isinstance(value, str) else None
    if reported is None:
        rule = 'must be "healthy" or "unhealthy"; the heartbeat counts without it'
        reading.warn(f"{field} {rule}")
        return None
    return Status(reported)


def _note(value: object, field: str, reading: _Heartbeat) -> str:
    if not isinstance(value, str) or not reading.parsed.get("status"):
        return ""
    if len(value) > MAX_CAUSE_LENGTH:
        reading.warn(f"{field} was cut to {MAX_CAUSE_LENGTH} characters")
    return remark(value[:MAX_CAUSE_LENGTH], MAX_CAUSE_LENGTH)


# These checks warn instead of raising.
_FIELDS: Table = (
    Field("status", Kind(_status, {"enum": list(_REPORTED)}), unset=("",)),
    Field("note", Kind(_note, text(MAX_CAUSE_LENGTH).schema), "Shown as the cause"),
)
SCHEMA = described("Heartbeat", "The service's own status.", _FIELDS)
_KNOWN = KnownFields(_FIELDS)


async def read_status_report(
    request: web.Request, *, within_s: float
) -> StatusReport | None:
    """Read the optional body of a heartbeat.

    A wrong body only causes a warning: the service is alive, whatever it sends.
    """
    if not request.body_exists:
        return None
    try:
        body = await read_body(request, within_s=within_s)
    except (BodyTimeout, BodyTooLarge, EncodedBody) as error:
        warn(request, f"the body does not count: {error.detail}")
        return None
    return status_report(body, partial(warn, request))


def status_report(body: bytes, warn: Warn = ignore) -> StatusReport | None:
    """Parse the body of a heartbeat; None where it reports nothing."""
    try:
        sent, _ = _KNOWN.renamed(optional_object(body), warn)
    except InvalidJson as error:
        warn(f"{error.detail}; the heartbeat counts without it")
        return None
    found = _Heartbeat(sent, warn=warn).values(_FIELDS)
    return StatusReport(**found) if found.get("status") else None
