"""The optional body of a heartbeat: how the service itself is."""

from functools import partial

from aiohttp import web

from registry.catalog import limits
from registry.errors import BodyTimeout, BodyTooLarge, EncodedBody, InvalidJson
from registry.http.reading.fields import HEALTHY_WORDS, remark
from registry.http.reading.json_body import Fields, optional_object
from registry.http.reading.known_fields import KnownFields
from registry.http.reading.parse import read_body
from registry.http.warnings import Warn, ignore, warn
from registry.model import Status
from registry.services.registration import StatusReport
from registry.texts.spelling import Names

_HEARTBEAT = KnownFields(("status", "note"))
_STATUSES = Names(
    (Status.HEALTHY.value, Status.UNHEALTHY.value),
    also={
        **dict.fromkeys(HEALTHY_WORDS, "healthy"),
        **dict.fromkeys(
            ("down", "fail", "critical", "not_serving", "out_of_service"), "unhealthy"
        ),
    },
)


async def read_status_report(
    request: web.Request, *, within_s: float
) -> StatusReport | None:
    """Read the optional body of a heartbeat.

    One that is not understood only causes a warning: the service lives, whatever it
    sends.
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
        return _HEARTBEAT.read(optional_object(body), partial(_reported, warn), warn)
    except InvalidJson as error:
        warn(f"{error.detail}; the heartbeat counts without it")
        return None


def _reported(warn: Warn, fields: Fields) -> StatusReport | None:
    status, note = fields.get("status"), fields.get("note")
    if status in (None, ""):
        return None
    reported = _STATUSES.meant(status) if isinstance(status, str) else None
    if reported is None:
        warn('status must be "healthy" or "unhealthy"; the heartbeat counts without it')
        return None
    shown = note if isinstance(note, str) else ""
    if len(shown) > limits.MAX_CAUSE_LENGTH:
        warn(f"note was cut to {limits.MAX_CAUSE_LENGTH} characters")
        shown = shown[: limits.MAX_CAUSE_LENGTH]
    return StatusReport(Status(reported), remark(shown, limits.MAX_CAUSE_LENGTH))
