"""Parses the options of Consul's reads. Like Consul, it ignores unknown options."""

import re
from dataclasses import dataclass

from registry.errors import InvalidField
from registry.http.access.grants import EVERY, Permission
from registry.http.guard import judged_grant
from registry.http.request import Request
from registry.protocols.consul.reading.filtering.expressions import Filter, parse_filter
from registry.protocols.consul.reading.filtering.selectors import Fields
from registry.protocols.consul.writing.document import go_seconds
from registry.protocols.plain_errors import shown
from registry.protocols.writes import Permissions
from registry.support.names.prefix_patterns import matches

DEFAULT_WAIT_S = 300.0
MAX_WAIT_S = 600.0

_INDEX = re.compile(r"[0-9]{1,20}")
# The values that Go's strconv.ParseBool accepts. We accept them in any letter case.
_FLAGS = {"1": True, "t": True, "true": True, "0": False, "f": False, "false": False}


@dataclass(frozen=True, slots=True)
class Blocking:
    """The options of a blocking query: wait for a change after ``index``."""

    # With index 0, the read does not block.
    index: int
    wait_s: float


def blocking(request: Request) -> Blocking:
    """Read ``index`` and ``wait``. Raises InvalidField."""
    index = request.query.get("index") or "0"
    if not _INDEX.fullmatch(index):
        raise InvalidField(f"Invalid index {shown(index)}: no number", field="index")
    wait_s = duration_s(request, "wait") or DEFAULT_WAIT_S
    return Blocking(int(index), min(wait_s, MAX_WAIT_S))


def duration_s(request: Request, option: str) -> float:
    """Read one of Go's durations; 0 if it is missing. Raises InvalidField."""
    text = request.query.get(option, "")
    found_s = go_seconds(text or "0")
    if found_s is None:
        raise InvalidField(
            f"Invalid {option} time {shown(text)}: write it as 500ms, 30s or 1m30s",
            field=option,
        )
    return max(0.0, found_s)


def is_consistent(request: Request) -> bool:
    """Return True if the query has ``consistent``. Raises InvalidField.

    The options ``stale`` and ``cached`` conflict with ``consistent``. Without
    ``consistent``, those two options have no effect, because our reads are stale and
    cached by default. Reads of keys and sessions differ: see ``keys.queries``.
    """
    query = request.query
    if "consistent" not in query:
        return False
    for other in ("stale", "cached"):
        if other in query:
            raise InvalidField(
                f"Cannot specify ?{other} with ?consistent, conflicting semantics.",
                field=other,
            )
    return True


def flag(request: Request, option: str) -> bool:
    """Read a boolean option. Without a value, it is true. Raises InvalidField."""
    text = request.query.get(option, "false") or "true"
    if text.lower() not in _FLAGS:
        raise InvalidField(f"Invalid value for ?{option}: true or false", field=option)
    return _FLAGS[text.lower()]


def tags(request: Request) -> frozenset[str]:
    """Read the tags in lower case. Skip empty tags, which come from blank settings."""
    return frozenset(tag.lower() for tag in request.query.getall("tag", ()) if tag)


def node_meta(request: Request) -> frozenset[tuple[str, str]]:
    """Read the option ``node-meta``, whose values have the form ``key:value``."""
    pairs = (p.partition(":") for p in request.query.getall("node-meta", ()) if p)
    return frozenset((key, value) for key, _, value in pairs)


def filter_of(request: Request, fields: Fields) -> Filter | None:
    """Read ``filter``. Raises InvalidField."""
    texts = [text for text in request.query.getall("filter", ()) if text.strip()]
    if len(texts) > 1:
        raise InvalidField("Invalid filter: join several with and", field="filter")
    return parse_filter(texts[0], fields) if texts else None


def readable(request: Request) -> tuple[str, ...] | None:
    """Return the names and prefixes that the client may discover, or None for all."""
    grant = judged_grant(request)
    if grant is None or grant.allows(Permission.DISCOVER, EVERY):
        return None
    return grant.services.get(Permission.DISCOVER, ())


def registrable(request: Request) -> tuple[str, ...]:
    """Return the service names and prefixes that the client may register.

    If the path names a service, return only those that match this service, ignoring
    letter case. The reason is that the result becomes part of the response's cache key.
    All clients that may not register the service then get the same empty result, and so
    can share one cached response.
    """
    patterns = Permissions(request).services()
    if name := request.match_info.get("service_name", "").lower():
        return tuple(each for each in patterns if matches([each.lower()], name))
    return patterns
