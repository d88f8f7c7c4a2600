"""The bodies of operators' orders to drain and to set breakers: why, and how long.

Drains call the time limit ``seconds``, breakers ``limit_seconds``. Each also takes the
other name.
"""

from registry.catalog.limits import MAX_REASON_LENGTH
from registry.http.reading.fields import invalid, remark, seconds, string
from registry.http.reading.json_body import Fields, optional_object
from registry.http.reading.known_fields import KnownFields
from registry.http.warnings import Warn, ignore
from registry.routing.breakers.control import Action, Order
from registry.services.drains import DrainRequest

MIN_SECONDS = 1.0
# Thirty days.
MAX_DRAIN_SECONDS = 2_592_000.0
# Seven days, in case the operator forgets the order.
MAX_BREAKER_SECONDS = 604_800.0

# What else people call the time limit. Without one the order holds for ever.
_TIME_LIMITS = (
    "duration",
    "expires_in",
    "for",
    "limit",
    "minutes",
    "timeout",
    "ttl",
    "ttl_seconds",
    "until",
)


def _fields(limit: str, *, also: str) -> KnownFields:
    suggested = dict.fromkeys(_TIME_LIMITS, limit)
    return KnownFields(("reason", limit), also={also: limit}, suggested=suggested)


_DRAIN = _fields("seconds", also="limit_seconds")
_BREAKER = _fields("limit_seconds", also="seconds")


def drain(body: bytes, warn: Warn = ignore) -> DrainRequest:
    """Parse the optional body of a drain."""
    fields, _ = _DRAIN.renamed(optional_object(body), warn)
    reason = _reason(fields)
    limit_s = seconds(fields, "seconds", MIN_SECONDS, MAX_DRAIN_SECONDS)
    return DrainRequest(reason, limit_s)


def breaker(action: Action, body: bytes, warn: Warn = ignore) -> Order:
    """Parse the body of an order to a breaker. Only a reset needs none."""
    fields, _ = _BREAKER.renamed(optional_object(body), warn)
    reason = _reason(fields)
    if action is Action.RESET:
        return Order(action, reason)
    if not reason:
        raise invalid("reason", "is missing: it tells other people why")
    limit_s = seconds(fields, "limit_seconds", MIN_SECONDS, MAX_BREAKER_SECONDS)
    return Order(action, reason, limit_s)


def _reason(fields: Fields) -> str:
    """Return the reason, which other people read; empty if absent."""
    value = fields.get("reason")
    if value is None:
        return ""
    reason = string(value, "reason")
    if len(reason) > MAX_REASON_LENGTH:
        raise invalid("reason", f"may have at most {MAX_REASON_LENGTH} characters")
    return remark(reason, MAX_REASON_LENGTH).strip()
