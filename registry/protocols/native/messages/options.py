"""Parses the query options of reads, and the condition of a conditional GET.

A known option with an invalid value is refused, and so is one that is given twice but
can have only one value. To ignore it would answer another question. For unknown options
see `registry/protocols/native/hints/advice.py`.
"""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from multidict import MultiMapping
from yarl import URL

from registry.catalog import limits
from registry.errors import InvalidField
from registry.http.reading import parse
from registry.http.warnings import Warn
from registry.model import Instance, Status
from registry.services.discovery import (
    EVERY,
    HEALTHY,
    PLAIN,
    Consistency,
    InstanceFilter,
)
from registry.services.refusals import KEPT
from registry.texts import scalars

# Services in one page of ``GET /services``: the maximum, and the default.
MAX_PAGE = 1_000
# Refusals, and changes of all services, that are shown by default.
SHOWN_REFUSALS = 100
SHOWN_CHANGES = 50

DEFAULT_WAIT_S = 30.0
MAX_WAIT_S = 600.0
# Services that one stream of events can name.
MAX_WATCHED = 100
# Of the question of ``GET /why``.
MAX_QUERY_CHARS = 512

# Instances whose metadata tells what the unknown options of a read may mean.
MAX_SAMPLED = 10

_MAX_INDEX = 2**63 - 1
# All options of a list and of a pick.
_OF_ONE_SERVICE = frozenset(
    (
        *("status", "tag", "zone", "version", "consistent", "min_index", "stale"),
        *("index", "wait", "policy", "key", "exclude", "n"),
        *("lease", "lease_ms", "explain"),
    )
)
# What JavaScript makes of a variable that has no id yet.
_NO_ID = ("null", "undefined")
_METADATA = "metadata."
_STATUSES: dict[str, Status | None] = {"all": None, **{s.value: s for s in Status}}
_CACHED = {wanted: wanted for wanted in (HEALTHY, EVERY)}


@dataclass(frozen=True, slots=True)
class Page:
    """A part of the list of services: ``limit`` names after ``after``."""

    after: str
    limit: int


@dataclass(frozen=True, slots=True)
class Blocking:
    """Wait for a change after ``index``, at most for ``wait_s``."""

    index: int
    wait_s: float


def service_options(url: URL) -> tuple[InstanceFilter, Consistency]:
    """Parse the options of ``GET /services/{name}``; without any: HEALTHY and PLAIN."""
    if not url.raw_query_string:
        return HEALTHY, PLAIN
    query = url.query
    return _filter(query), _consistency(query)


def doubt_filters(
    query: MultiMapping[str], instances: Sequence[Instance], warn: Warn
) -> None:
    """Warn of ``env=prod`` where ``metadata.env=prod`` would filter, and so on."""
    if len(query.getall("version", ())) > 1:
        warn("version was given more than once, so it does not filter")
    unknown = {option for option in query if option not in _OF_ONE_SERVICE}
    if unknown:
        sample = instances[:MAX_SAMPLED]
        known = {key for one in sample for key in one.registration.metadata}
        for key in sorted(unknown & known):
            warn(f"{key} is no option: did you mean metadata.{key}?")


def services_options(url: URL) -> tuple[Page, Consistency]:
    """Parse the options of ``GET /services``."""
    query = url.query
    after = _single(query, "after") or ""
    if len(after) > limits.MAX_NAME_LENGTH:
        rule = f"may have at most {limits.MAX_NAME_LENGTH} characters"
        raise _invalid("after", rule)
    page = Page(after, _number(query, "limit", low=1, high=MAX_PAGE, default=MAX_PAGE))
    return page, _consistency(query)


def blocking_options(url: URL) -> Blocking | None:
    """Parse ``index`` and ``wait``; None: answer at once."""
    if not url.raw_query_string:
        return None
    query = url.query
    index, wait = _single(query, "index"), _single(query, "wait")
    if index is None:
        if wait is not None:
            raise _invalid("wait", "needs an index: that of the last answer, or 0")
        return None
    after = _number(query, "index", low=0, high=_MAX_INDEX, default=0)
    return Blocking(after, DEFAULT_WAIT_S if wait is None else _seconds("wait", wait))


def watched_options(url: URL) -> tuple[frozenset[str] | None, Consistency]:
    """Parse the options of ``GET /events``: names of services; None: all."""
    query = url.query
    names = watched_services(url)
    wanted = _consistency(query)
    if wanted.stale:
        raise _invalid("stale", "is only possible for plain reads")
    return names, wanted


def watched_services(url: URL) -> frozenset[str] | None:
    """Return the services that the query names; None: all."""
    query = url.query
    names = frozenset(
        parse.service_name(name)
        for value in query.getall("service", ())
        for name in _services(value)
    )
    if len(names) > MAX_WATCHED:
        raise _invalid(
            "service",
            f"may be given at most {MAX_WATCHED} times; leave it out for all services",
        )
    return names or None


def targets_options(
    url: URL,
) -> tuple[frozenset[str] | None, InstanceFilter, Consistency]:
    """Parse the options of ``GET /sd/prometheus``: those of a stream, and filters.

    By default instances of every status are wanted.
    """
    names, consistency = watched_options(url)
    return names, _filter(url.query, default="all"), consistency


def filtered_service(url: URL) -> str:
    """Return the only service that ``GET /breakers`` is about; empty: all."""
    name = _single(url.query, "service")
    return parse.service_name(name) if name else ""


def last_event_id(headers: Mapping[str, str], url: URL) -> str:
    """Return the id of the last event that the client has seen; empty: none.

    A web page that opens a stream cannot set the header, so there is an option, too.
    When the browser reconnects it repeats the option and sets the header, which is then
    the newer one.
    """
    option = _single(url.query, "last_event_id")
    last_id = headers.get("Last-Event-ID") or option or ""
    return "" if last_id in _NO_ID else last_id


def question(url: URL) -> str:
    """Parse ``q`` of ``GET /why``. Of a URL, only the address counts."""
    asked = [text.strip() for text in url.query.getall("q", ())]
    if len(asked) != 1 or not 1 <= len(asked[0]) <= MAX_QUERY_CHARS:
        raise _invalid(
            "q",
            f"must be given once, with 1 to {MAX_QUERY_CHARS} characters: a service, a "
            "service_id, a host or host:port",
        )
    _, scheme_end, rest = asked[0].partition("://")
    return re.split("[/?#]", rest)[0].rpartition("@")[2] if scheme_end else asked[0]


def history_options(url: URL) -> tuple[frozenset[str] | None, int]:
    """Parse the options of ``GET /history``: services (None: all), and a limit."""
    limit = _number(url.query, "limit", low=1, high=MAX_PAGE, default=SHOWN_CHANGES)
    return watched_services(url), limit


def refusals_options(url: URL) -> tuple[str, int]:
    """Parse the options of ``GET /refusals``: a name, id or host, and a limit."""
    query = url.query
    limit = _number(query, "limit", low=1, high=KEPT, default=SHOWN_REFUSALS)
    return _single(query, "name") or "", limit


def consistency(url: URL) -> Consistency:
    """Parse the options that every read has."""
    return _consistency(url.query)


def flag(url: URL, name: str) -> bool:
    """Return a boolean option. Without a value it is true."""
    return _flag(url.query, name)


def _filter(
    query: MultiMapping[str], *, default: str = Status.HEALTHY.value
) -> InstanceFilter:
    """``default`` is the status if the query has none."""
    status = _single(query, "status")
    status = default if status is None else status.strip().lower()
    if status not in _STATUSES:
        raise _invalid("status", f"must be one of {', '.join(_STATUSES)}")
    metadata = [
        (name.removeprefix(_METADATA), value)
        for name, value in query.items()
        if name.startswith(_METADATA)
    ]
    versions = query.getall("version", ())
    wanted = InstanceFilter(
        status=_STATUSES[status],
        tags=tuple(sorted(set(query.getall("tag", ())))),
        zone=_single(query, "zone"),
        metadata=tuple(sorted(set(metadata))),
        # 0.1.0 ignored this option, so several are no reason to refuse the request.
        version=versions[0] if len(versions) == 1 else "",
    )
    # The same object for the same filter: its answers are cached.
    return _CACHED.get(wanted, wanted)


def _consistency(query: MultiMapping[str]) -> Consistency:
    wanted = Consistency(
        consistent=_flag(query, "consistent"),
        min_index=_number(query, "min_index", low=0, high=_MAX_INDEX, default=0),
        stale=_flag(query, "stale"),
    )
    if wanted.stale and wanted.consistent:
        raise _invalid("stale", "contradicts consistent")
    return PLAIN if wanted == PLAIN else wanted


def _single(query: MultiMapping[str], name: str) -> str | None:
    values = query.getall(name, ())
    if len(values) > 1:
        raise _invalid(name, "may be given once only")
    return values[0] if values else None


def _flag(query: MultiMapping[str], name: str) -> bool:
    value = _single(query, name)
    found = scalars.flag("false" if value is None else value or "true")
    if found is None:
        raise _invalid(name, "must be true or false (also 1/0, yes/no, on/off)")
    return found


def _number(
    query: MultiMapping[str], name: str, *, low: int, high: int, default: int
) -> int:
    value = _single(query, name)
    if value is None:
        return default
    number = scalars.whole_number(value)
    if number is None or not low <= number <= high:
        raise _invalid(name, f"must be a whole number from {low} to {high}")
    return number


def _services(value: str) -> list[str]:
    """Return the names in one option: names have no commas, so it may be a list."""
    names = [name for part in value.split(",") if (name := part.strip())]
    if not names:
        raise _invalid("service", "is empty; leave it out for all services")
    return names


def _seconds(name: str, value: str) -> float:
    seconds = scalars.seconds(value)
    if seconds is None or seconds > MAX_WAIT_S:
        rule = f"must be a duration such as 500ms, 30s or 5m, at most {MAX_WAIT_S:.0f}s"
        raise _invalid(name, rule)
    return seconds


def _invalid(name: str, rule: str) -> InvalidField:
    return InvalidField(f"{name} {rule}", field=name)
