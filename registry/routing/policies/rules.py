"""Converts a policy document to a Policy, or lists all the mistakes in it.

Each object of the document has a table of its fields. A mistake is one sentence that
starts with the path of the field. Unknown fields are mistakes, as a mistyped one would
silently leave a default in force.

``_of_breaker`` and similar functions check rules that concern several fields.
"""

import re
from collections.abc import Iterator

import msgspec

from registry.routing.policies.fields import (
    MAX_MISTAKES,
    many,
    named,
    once_each,
    struct,
)
from registry.selection.balancing import POLICIES
from registry.state.catalog import limits
from registry.state.catalog.policies.policy import (
    Balancing,
    BreakerMode,
    BreakerSettings,
    OptIn,
    Policy,
    Retry,
    Route,
    Share,
    Subset,
    Window,
    WindowType,
    ZoneUse,
    attribute_name,
)
from registry.support.parsing.spelling import Names
from registry.wire.fields import (
    ANY_SERVICE,
    FLAG,
    Field,
    Kind,
    number,
    one_of,
    pattern_schema,
    tested,
    text,
    whole,
)

# The largest size of a policy as JSON, not counting fields that have their defaults.
MAX_POLICY_BYTES = 16 * 1024
MAX_ROUTES, MAX_SHARES, MAX_MATCH, MAX_FAILOVER = 32, 16, 16, 3
# The most items in a list of statuses or errors.
MAX_WORDS = 64
MAX_SUBSET_TAGS = MAX_SUBSET_METADATA = 16
MAX_ATTRIBUTE_LENGTH = 256
# Errors that may be retried, besides statuses.
RETRIED = ("connect_error", "reset", "timeout", "rejected")

_HOUR_MS, _DAY_MS = 3_600_000, 86_400_000
# The lower limit of ``half_open_timeout_ms``. A trial call may begin in the first half
# of that time, and needs the second half to finish.
_MIN_HALF_OPEN_MS = 2_000
_MIN_BUCKET_MS = 100
_SIZES = {WindowType.TIME: (1_000, _HOUR_MS), WindowType.COUNT: (1, 10_000)}
_SUM_SLACK = 1e-6
_STATUS = re.compile(r"[1-5](?:xx|[0-9][0-9])")


def read(document: object, name: str) -> Policy | list[str]:
    """Return the policy in a decoded document, or a list of the document's mistakes."""
    if not isinstance(document, dict):
        return ["the policy must be a JSON object"]
    mistakes: list[str] = []
    policy = _POLICY.check(document, "", mistakes)
    others = document.get("failover")
    if isinstance(others, list) and name in others:
        mistakes.append(f"failover[{others.index(name)}] may not be the service itself")
    if isinstance(policy, Policy) and not mistakes:
        if len(msgspec.json.encode(policy)) <= MAX_POLICY_BYTES:
            return policy
        mistakes.append(f"the policy may have at most {MAX_POLICY_BYTES} bytes")
    shown, more = mistakes[:MAX_MISTAKES], len(mistakes) - MAX_MISTAKES
    return [*shown, f"and {more} more mistakes"] if more > 0 else shown


def _of_window(window: Window) -> Iterator[str]:
    low, high = _SIZES[window.type]
    least = window.buckets * _MIN_BUCKET_MS
    if not low <= window.size <= high:
        yield f"size must be from {low} to {high} if type is {window.type.value}"
    elif window.type is WindowType.TIME and window.size < least:
        yield f"size must be at least {least}: {_MIN_BUCKET_MS} for each bucket"


def _of_breaker(breaker: BreakerSettings) -> Iterator[str]:
    window, permits = breaker.window, breaker.half_open_permits
    if window.type is WindowType.COUNT and breaker.min_calls > window.size:
        yield f"min_calls may be at most window.size ({window.size})"
    if breaker.open_max_ms < breaker.open_ms:
        yield f"open_max_ms must be at least open_ms ({breaker.open_ms})"
    if breaker.half_open_successes > permits:
        # One round of trial calls must be able to close the breaker.
        yield f"half_open_successes may be at most half_open_permits ({permits})"
    for ignored in breaker.ignore_statuses:
        for status in breaker.error_statuses:
            if ignored in (status, f"{status[0]}xx"):
                # Ignored statuses take precedence, so this status would never count as
                # an error.
                rule = f"may not hold {ignored}, as error_statuses holds {status}"
                yield f"ignore_statuses {rule}"


def _of_route(route: Route) -> Iterator[str]:
    wanted = _conditions(route)
    if any(wanted[attribute_name(name)] != v for name, v in route.match.items()):
        yield "match has two values for one header: letter case makes no difference"
    if (route.subset is None) == (not route.split):
        yield "subset or split must be given, and not both"
    elif route.split and abs(sum(s.pct for s in route.split) - 100.0) > _SUM_SLACK:
        yield "split must have shares (pct) that make 100 together"


def _conditions(route: Route) -> dict[str, str]:
    return {attribute_name(name): value for name, value in route.match.items()}


def _of_policy(policy: Policy) -> Iterator[str]:
    for place, route in enumerate(policy.routes[:-1]):
        if not route.match:
            yield f"routes[{place}] takes every call: those behind it get none"
            return
    conditions = [_conditions(route) for route in policy.routes]
    for place, wanted in enumerate(conditions):
        for before, other in enumerate(conditions[:place]):
            if other.items() <= wanted.items():
                rule = f"gets no call: routes[{before}] takes each that it matches"
                yield f"routes[{place}] {rule}"
                break


def _is_metadata(value: object) -> bool:
    if isinstance(value, str):
        return len(value) <= limits.MAX_METADATA_STRING_LENGTH
    low, high = limits.MIN_METADATA_INTEGER, limits.MAX_METADATA_INTEGER
    return isinstance(value, int | float) and low <= value <= high


def _word(*words: str) -> Kind[str]:
    return one_of(words, Names(words).meant)


def _number(low: float, high: float) -> Kind[float]:
    return number(low, high).saying(f"must be a number from {low:g} to {high:g}")


def _text(max_length: int, min_length: int = 0) -> Kind[str]:
    rule = f"must be a string of {min_length} to {max_length} printable characters"
    return text(max_length, min_length).saying(rule)


_IN_A_ROW = whole(0, 10_000)
_PCT = whole(0, 100)
_MS = whole(0, _HOUR_MS)
_METADATA = tested(
    f"must be a string of at most {limits.MAX_METADATA_STRING_LENGTH} characters, "
    "a number of at most 64 bits or a boolean",
    {
        "type": ["string", "number", "boolean"],
        "maxLength": limits.MAX_METADATA_STRING_LENGTH,
        "minimum": limits.MIN_METADATA_INTEGER,
        "maximum": limits.MAX_METADATA_INTEGER,
    },
    _is_metadata,
)
_STATUSES = once_each(
    tested(
        "must be a status, as 503 or 5xx",
        pattern_schema(_STATUS.pattern),
        lambda v: (
            (isinstance(v, str) and _STATUS.fullmatch(v) is not None)
            or (type(v) is int and 100 <= v <= 599)
        ),
    ).then(str),
    MAX_WORDS,
)
_ON = once_each(
    tested(
        f"must be one of {', '.join(RETRIED)}, or a status, as 503 or 5xx",
        pattern_schema(f"(?:{'|'.join(RETRIED)}|{_STATUS.pattern})"),
        lambda v: isinstance(v, str) and (v in RETRIED or bool(_STATUS.fullmatch(v))),
    ),
    MAX_WORDS,
)
_SERVICE = ANY_SERVICE.saying(f"{limits.NAME_RULE}, and @DATACENTER may follow")
_SUBSET = struct(
    Subset,
    Field("version", _text(limits.MAX_LABEL_LENGTH)),
    Field("tags", once_each(_text(limits.MAX_TAG_LENGTH, 1), MAX_SUBSET_TAGS)),
    Field("zone", _text(limits.MAX_LABEL_LENGTH)),
    Field("metadata", named(_METADATA, MAX_SUBSET_METADATA)),
)
_SHARE = struct(Share, Field("subset", _SUBSET), Field("pct", _number(0, 100)))
_ROUTE = struct(
    Route,
    Field("match", named(_text(MAX_ATTRIBUTE_LENGTH), MAX_MATCH)),
    Field("subset", _SUBSET),
    Field("split", many(_SHARE, MAX_SHARES)),
    conflicts=_of_route,
)
_BALANCING = struct(
    Balancing,
    Field("policy", _word("", *POLICIES)),
    Field("zone", _word(*ZoneUse)),
    Field("spill_factor", _number(1, 10)),
    Field("slow_start_ms", _MS),
    Field("slow_start_min_pct", whole(1, 100)),
    Field("panic_pct", _PCT),
)
_WINDOW = struct(
    Window,
    Field("type", _word(*WindowType)),
    Field("size", whole(1, _HOUR_MS)),
    Field("buckets", whole(1, 100)),
    conflicts=_of_window,
)
_BREAKER = struct(
    BreakerSettings,
    Field("mode", _word(*BreakerMode)),
    Field("window", _WINDOW),
    Field("min_calls", whole(1, 1_000_000)),
    Field("failure_rate_pct", whole(1, 100)),
    Field("slow_ms", whole(1, _HOUR_MS)),
    Field("slow_rate_pct", _PCT),
    Field("consecutive_errors", _IN_A_ROW),
    Field("consecutive_connect_errors", _IN_A_ROW),
    Field("open_ms", whole(100, _HOUR_MS)),
    Field("open_multiplier", _number(1, 10)),
    Field("open_max_ms", whole(100, _DAY_MS)),
    Field("jitter_pct", _PCT),
    Field("half_open_permits", whole(1, 1_000)),
    Field("half_open_successes", whole(1, 1_000)),
    Field("half_open_timeout_ms", whole(_MIN_HALF_OPEN_MS, _HOUR_MS)),
    Field("max_ejection_pct", _PCT),
    Field("min_healthy", whole(0, 10_000)),
    Field("half_open_on_check", FLAG),
    Field("error_statuses", _STATUSES),
    Field("ignore_statuses", _STATUSES),
    Field("compare", FLAG),
    conflicts=_of_breaker,
)
_RETRY = struct(
    Retry,
    Field("attempts", whole(1, 10)),
    Field("budget_pct", _PCT),
    Field("idempotent_only", FLAG),
    Field("on", _ON),
)
_EXPLICIT = once_each(_word(*OptIn), MAX_WORDS).then(
    lambda parts: tuple(sorted(map(str, parts)))
)
_POLICY = struct(
    Policy,
    Field("balancing", _BALANCING),
    Field("breaker", _BREAKER),
    Field("retry", _RETRY),
    Field("routes", many(_ROUTE, MAX_ROUTES)),
    Field("failover", once_each(_SERVICE, MAX_FAILOVER)),
    Field("timeout_ms", _MS),
    Field("explicit", _EXPLICIT),
    Field("may_wait_ms", _MS),
    conflicts=_of_policy,
)
SCHEMA = _POLICY.schema
