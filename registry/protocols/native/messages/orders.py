"""Parses the bodies of operators' requests, such as drains and canary steps.

This module also parses breaker actions, a service's expected number of instances, and
the undo of a policy. The time limit is called ``seconds`` for a drain, and
``limit_seconds`` for a breaker. Drains and breaker actions also accept each other's
name for it.
"""

from registry.discovery.registration.drains import DrainRequest
from registry.http.reading.explanations import Explained, explanation, parsed
from registry.http.reading.json_body import optional_object
from registry.http.reading.known_fields import KnownFields
from registry.http.warnings import Warn, ignore
from registry.routing.breakers.control import BreakerAction, Order
from registry.state.catalog.limits import (
    MAX_EXPECTED,
    MAX_LABEL_LENGTH,
    MAX_REASON_LENGTH,
)
from registry.wire.fields import (
    FLAG,
    Field,
    Reading,
    Table,
    described,
    invalid,
    number,
    seconds,
    text,
    whole,
)
from registry.wire.traffic import MAX_PCT, MIN_PCT

MIN_SECONDS = 1.0
# The longest time limit of a drain: thirty days.
MAX_DRAIN_SECONDS = 2_592_000.0
# The longest time limit for forcing a breaker open or closed: seven days.
MAX_BREAKER_SECONDS = 604_800.0

# Wrong field names that people try for the time limit. A request with such a field gets
# a hint, because without a limit, a drain or a forced breaker lasts forever.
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

_REASON = Field(
    "reason",
    explanation(MAX_REASON_LENGTH).then(str.strip),
    "The reason, for other people",
)


def _limit(name: str, alias: str, max_s: float) -> Field[float]:
    kind = seconds(MIN_SECONDS, max_s)
    return Field(name, kind, aliases=(alias,), other_words=_TIME_LIMITS)


_DRAIN: Table = (_REASON, _limit("seconds", "limit_seconds", MAX_DRAIN_SECONDS))
_BREAKER: Table = (_REASON, _limit("limit_seconds", "seconds", MAX_BREAKER_SECONDS))
DRAIN_SCHEMA = described("DrainOrder", "The reason, and a time limit.", _DRAIN)
BREAKER_SCHEMA = described(
    "BreakerOrder", "The reason, and a time limit. A reset needs no reason.", _BREAKER
)
MAINTENANCE_SCHEMA = described(
    "MaintenanceOrder", "The reason. A maintenance has no time limit.", (_REASON,)
)
_KNOWN_OF_DRAIN, _KNOWN_OF_BREAKER = KnownFields(_DRAIN), KnownFields(_BREAKER)
_EXPECTATION: Table = (
    Field(
        "instances",
        whole(0, MAX_EXPECTED),
        "How many instances the service should list; 0: it may be empty",
        is_required=True,
        other_words=("count", "expect", "expected", "min", "number", "replicas"),
    ),
)
EXPECTATION_SCHEMA = described("ExpectationOrder", "The number.", _EXPECTATION)
_KNOWN_OF_EXPECTATION = KnownFields(_EXPECTATION)
_VERSION = text(MAX_LABEL_LENGTH, 1)
_CANARY_SHARE: Table = (
    Field("version", _VERSION, "The version to release", is_required=True),
    Field(
        "pct",
        number(MIN_PCT, MAX_PCT),
        "Its share of the calls, in percent",
        is_required=True,
        other_words=("percent", "percentage", "share", "weight"),
    ),
)
_CANARY_END: Table = (Field("version", _VERSION, "Without it: the present canary"),)
CANARY_SHARE_SCHEMA = described(
    "CanaryShare", "A version and its share.", _CANARY_SHARE
)
CANARY_END_SCHEMA = described("CanaryEnd", "The version that is meant.", _CANARY_END)
_KNOWN_OF_SHARE, _KNOWN_OF_END = KnownFields(_CANARY_SHARE), KnownFields(_CANARY_END)
_ROLLBACK = (*_CANARY_END, Field("unlist", FLAG, "Also take it off the lists"))
ROLLBACK_SCHEMA = described("Rollback", "The version to roll back.", _ROLLBACK)
_KNOWN_OF_ROLLBACK = KnownFields(_ROLLBACK)

_POSITION = whole(0, 2**63 - 1)
_POLICY_UNDO: Table = (
    Field(
        "to",
        _POSITION,
        "The `position` of the change whose policy comes back",
        is_required=True,
    ),
    Field(
        "position", _POSITION, "That of the newest change. 412 if there is a newer one"
    ),
)
POLICY_UNDO_SCHEMA = described("PolicyUndo", "A policy of the history.", _POLICY_UNDO)
_KNOWN_OF_UNDO = KnownFields(_POLICY_UNDO)


def drain(body: bytes, warn: Warn = ignore) -> DrainRequest:
    """Parse the optional body of a drain."""
    found = _reading(body, _KNOWN_OF_DRAIN, warn).values(_DRAIN)
    return DrainRequest(limit_seconds=found.pop("seconds", 0.0), **found)


def maintenance(body: bytes, warn: Warn = ignore) -> str:
    """Parse the optional body of a machine's maintenance; return the reason."""
    wanted = drain(body, warn)
    if wanted.limit_seconds:
        raise invalid("seconds", "is only for drains: a maintenance has no time limit")
    return wanted.reason


def breaker(action: BreakerAction, body: bytes, warn: Warn = ignore) -> Order:
    """Parse the body of a breaker action. Every action but a reset needs a reason."""
    reading = _reading(body, _KNOWN_OF_BREAKER, warn)
    reason = reading.values([_REASON]).get("reason", "")
    if action is BreakerAction.RESET:
        return Order(action, reason)
    if not reason:
        raise invalid("reason", "is missing: it tells other people why")
    return Order(action, **reading.values(_BREAKER))


def expectation(body: bytes, warn: Warn = ignore) -> int:
    """Parse a body that sets the expected number of instances; return that number."""
    sent, _ = _KNOWN_OF_EXPECTATION.renamed(optional_object(body), warn)
    instances: int = Reading(sent).values(_EXPECTATION)["instances"]
    return instances


def canary_share(body: bytes, warn: Warn = ignore) -> tuple[str, float]:
    """Parse the body of a canary's step; return the version and its percentage."""
    sent, _ = _KNOWN_OF_SHARE.renamed(optional_object(body), warn)
    found = Reading(sent).values(_CANARY_SHARE)
    return found["version"], round(float(found["pct"]), 3)


def canary_version(body: bytes, warn: Warn = ignore) -> str | None:
    """Parse the optional body of a promotion."""
    sent, _ = _KNOWN_OF_END.renamed(optional_object(body), warn)
    version: str | None = Reading(sent).values(_CANARY_END).get("version")
    return version


def rollback(body: bytes, warn: Warn = ignore) -> tuple[str | None, bool]:
    """Parse the optional body of a rollback; return its version and ``unlist``."""
    sent, _ = _KNOWN_OF_ROLLBACK.renamed(optional_object(body), warn)
    found = Reading(sent).values(_ROLLBACK)
    return found.get("version"), found.get("unlist", False)


def policy_undo(body: bytes, warn: Warn = ignore) -> tuple[int, int | None]:
    """Parse the body of a request to restore an earlier policy.

    Each version of a policy is identified by its position in the Raft log. Return two
    such positions: that of the version to restore, and that of the version that the
    client believes to be the current one. The second is None if the client did not send
    it.
    """
    sent, _ = _KNOWN_OF_UNDO.renamed(optional_object(body), warn)
    found = Reading(sent).values(_POLICY_UNDO)
    return found["to"], found.get("position")


def _reading(body: bytes, known: KnownFields, warn: Warn) -> Explained:
    sent, _ = known.renamed(parsed(body, optional_object, (_REASON.name,), warn), warn)
    return Explained(sent, warn=warn)
