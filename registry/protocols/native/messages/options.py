"""Declares and parses the query options of reads.

A known option with an invalid value is refused, and so is a repeated option that can
have only one value. If we ignored such an option, the response would not be what the
client asked for. For unknown options, see `registry/protocols/native/hints/advice.py`.
For the options of picks, see `route_options.py`.
"""

import re
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from yarl import URL

from registry.diagnosis.refusals import KEPT
from registry.discovery.reads import EVERY, HEALTHY, PLAIN, Consistency, InstanceFilter
from registry.http.reading.explanations import kept_ends
from registry.http.warnings import Warn
from registry.model import BreakerState, Instance, ServiceName, Status
from registry.protocols.native.messages import route_options
from registry.protocols.native.messages.parameters import (
    ANY_NAME,
    IGNORED,
    Header,
    Option,
    Query,
    values,
)
from registry.protocols.native.messages.route_options import METADATA, TAG
from registry.routing.breakers.control import BreakerWanted
from registry.selection.report_times import DEFERS_HEADER
from registry.state.catalog import limits
from registry.state.catalog.commands import Key
from registry.state.keys.limits import MAX_KEY_BYTES
from registry.support.names.addresses import split_host_port
from registry.support.names.labels import LABEL_NAMES, ZONE
from registry.support.names.member_list import MEMBERS_HEADER
from registry.wire.audit import KINDS
from registry.wire.explanations import MAX_QUERY_CHARS
from registry.wire.fields import (
    ANY_SERVICE,
    FLAG,
    STRING,
    Kind,
    any_case,
    any_text,
    invalid,
    list_schema,
    matching,
    one_of,
    pattern_schema,
    seconds,
    text,
    whole,
)
from registry.wire.outages import MAX_OUTAGES
from registry.wire.states import MAX_STATES
from registry.wire.traffic import MAX_INSTANCES

# The most entries on one page of a list. It is also the default page size for the lists
# of services and of breakers.
MAX_PAGE = 1_000
# The default limits of ``GET /refusals`` and ``GET /history``.
SHOWN_REFUSALS = 100
SHOWN_CHANGES = 50
# The default number of registrations in one response.
SHOWN_REGISTRATIONS = 100

DEFAULT_WAIT_S = 30.0
MAX_WAIT_S = 600.0
# The most services that one stream of events can name.
MAX_WATCHED = 100
MAX_CURSOR_CHARS = 1_024
# An unknown option may be a metadata key without its prefix. To find out, we look at
# the metadata of this many instances.
MAX_SAMPLED = 10

_FLAG = FLAG.saying("must be true or false (also 1/0, yes/no, on/off)")
_INDEX = whole(0, 2**63 - 1)

# -- options of every read

CONSISTENT = Option(
    "consistent",
    _FLAG,
    "The answer holds every write that was acknowledged before this request",
)
MIN_INDEX = Option(
    "min_index", _INDEX, "Wait until this replica has applied this index"
)
CONSISTENCY = (
    CONSISTENT,
    MIN_INDEX,
    Option(
        "stale", _FLAG, "Answer even if this replica has not caught up since its start"
    ),
)
NEVER_STALE = (CONSISTENT, MIN_INDEX)


def consistency(url: URL) -> Consistency:
    """Parse the options that every read has."""
    found = values(CONSISTENCY, url.query)
    if not any(found.values()):
        return PLAIN
    wanted = Consistency(**found)
    if wanted.stale and wanted.consistent:
        raise invalid("stale", "contradicts consistent")
    return wanted


# -- the instances of a service

_STATUSES: dict[str, Status | None] = {"all": None, **{s.value: s for s in Status}}
_CACHED = {wanted: wanted for wanted in (HEALTHY, EVERY)}


def _sorted_set(given: list[object], *_: object) -> tuple[Any, ...]:
    return tuple(sorted(set(given)))


def _only_one(given: list[str], *_: object) -> str | None:
    """Return the only value, or None if the option was given several times.

    Repeating the option is not an error, because earlier releases accepted that.
    """
    return (given[0] or None) if len(given) == 1 else None


# The options that filter a list of instances. A value that is too long simply matches
# no instance. (In a request for a pick, such a value is an error.)
FILTERS: tuple[Option[Any], ...] = (
    Option(
        "status",
        one_of(_STATUSES, any_case),
        "Default: `healthy`. With any other value, instances also show their cause",
    ),
    replace(TAG, kind=Kind(_sorted_set, TAG.kind.schema)),
    Option(
        ZONE.name,
        Kind(STRING.check, text(limits.MAX_LABEL_LENGTH).schema),
        "Only instances in this zone",
        if_empty="only instances without a zone match",
        other_words=ZONE.other_words,
    ),
    *(
        replace(option, kind=Kind(_only_one, option.kind.schema), may_repeat=True)
        for option in route_options.LABEL_FILTERS
    ),
    replace(METADATA, kind=Kind(_sorted_set, METADATA.kind.schema)),
)
UNCHANGED = Header(
    "If-None-Match", STRING, "The `ETag` of the last answer. 304 if nothing has changed"
)


def service_options(url: URL) -> tuple[InstanceFilter, Consistency]:
    """Parse the filter and the consistency of ``GET /services/{name}``.

    Without options, the filter selects the healthy instances (``HEALTHY``), and the
    read has no special consistency requirement (``PLAIN``).
    """
    if not url.raw_query_string:
        return HEALTHY, PLAIN
    return instance_filter(url, default_status="healthy"), consistency(url)


def instance_filter(url: URL, *, default_status: str) -> InstanceFilter:
    """Parse the ``FILTERS``."""
    found = values(FILTERS, url.query)
    status = _STATUSES[found.pop("status", default_status)]
    labels = tuple((name, found.pop(name)) for name in LABEL_NAMES if name in found)
    wanted = InstanceFilter(status, labels=labels, **found)
    # If the filter equals HEALTHY or EVERY, return that constant instead of the new
    # object. The responses for these two filters are cached, and the cache recognizes
    # the filters with `is`.
    return _CACHED.get(wanted, wanted)


def warn_of_ignored_filters(
    query: Query, instances: Sequence[Instance], warn: Warn
) -> None:
    """Warn about filters that have no effect.

    An example is ``env=prod`` where the client meant ``metadata.env=prod``.
    """
    for name in _SINGLE_FILTERS:
        if len(query.getall(name, ())) > 1:
            warn(f"{name} was given more than once, so it does not filter")
    unknown = {option for option in query if option not in _OF_ONE_SERVICE}
    if unknown:
        sample = instances[:MAX_SAMPLED]
        known = {key for one in sample for key in one.registration.metadata}
        for key in sorted(unknown & known):
            warn(f"{key} is no option: did you mean metadata.{key}?")


# -- blocking queries

_AFTER_INDEX = Option(
    "index", _INDEX, "Wait for a change after this index, which the last answer had"
)
_DURATION = seconds(0, MAX_WAIT_S).saying(
    f"must be a duration such as 500ms, 30s or 5m, at most {MAX_WAIT_S:.0f}s"
)
_WAIT = Option(
    "wait",
    Kind(_DURATION.check, pattern_schema("[0-9]{1,9}([.][0-9]{1,9})?(ms|s|m)?")),
    f"The longest wait, as `500ms`, `30s` or `5m`; up to {MAX_WAIT_S:g} s",
    other_words=("timeout",),
)
BLOCKING = (_AFTER_INDEX, _WAIT)

_SINGLE_FILTERS = tuple(option.name for option in FILTERS if option.may_repeat)
_OF_ONE_SERVICE = frozenset(
    option.name
    for option in (*FILTERS, *CONSISTENCY, *BLOCKING, *route_options.OPTIONS)
    if not option.is_prefix
)


@dataclass(frozen=True, slots=True)
class Blocking:
    """Wait for a change after ``index``, at most for ``wait_s``."""

    index: int
    wait_s: float


def blocking_options(url: URL) -> Blocking | None:
    """Parse ``index`` and ``wait``. Return None if the read does not block."""
    if not url.raw_query_string:
        return None
    index, wait = _AFTER_INDEX.sent(url.query), _WAIT.sent(url.query)
    if index is None:
        if wait is not None:
            raise invalid("wait", "needs an index: that of the last answer, or 0")
        return None
    after = _AFTER_INDEX.check(index)
    return Blocking(after, DEFAULT_WAIT_S if wait is None else _WAIT.check(wait))


# -- pages of services, keys and breakers

_NEXT = "The `next` of the previous page"
LIMIT = Option("limit", whole(1, MAX_PAGE), "The largest number of entries")
# The extra 64 characters are for the suffix `@DATACENTER` of a remote name or id.
PAGE = (Option("after", any_text(limits.MAX_NAME_LENGTH + 64), _NEXT), LIMIT)


@dataclass(frozen=True, slots=True)
class Page:
    """One page of the list of services: the first ``limit`` names after ``after``."""

    after: str = ""
    limit: int = MAX_PAGE


def services_options(url: URL) -> tuple[Page, Consistency]:
    """Parse the options of ``GET /services``."""
    return Page(**values(PAGE, url.query)), consistency(url)


KEY_PREFIX = Option(
    "prefix", any_text(MAX_KEY_BYTES), "Only keys that begin with this text"
)
AFTER_KEY = Option("after", any_text(MAX_KEY_BYTES), _NEXT)
FOLDER_SIZES = Option(
    "sizes", _FLAG, "Add the size of each folder, which reads all of its keys"
)
AFTER_SESSION = Option(
    "after",
    matching(re.compile("[0-9]{0,20}"), "must be the next of the previous page"),
    _NEXT,
)
ENDLESS = Option("endless", _FLAG, "Only sessions without a TTL or a check")

_STATES = one_of(("all", *BreakerState))


def _state(value: str, field: str, _: object) -> str | None:
    word = any_case(value).replace("-", "_")
    return _STATES.check(word, field, None) if word else None


def _cursor(value: str, field: str, _: object) -> Key:
    name, _, address = value.partition("/")
    place = split_host_port(address)
    if len(value) > MAX_CURSOR_CHARS or place is None:
        raise invalid(field, "must be the next of the previous page: SERVICE/HOST:PORT")
    return ServiceName(name), *place


ONE_SERVICE = Option(
    "service",
    Kind(lambda name, *_: ANY_NAME.check(name), ANY_SERVICE.schema),
    "Only breakers of this service",
    unset=("",),
    if_empty=IGNORED,
)
_CURSOR = Option(
    "after", Kind(_cursor, pattern_schema("[^/]+/.+:[0-9]{1,5}")), _NEXT, unset=("",)
)
BREAKERS: tuple[Option[Any], ...] = (
    ONE_SERVICE,
    Option("state", Kind(_state, _STATES.schema), "Default: all but `closed`"),
    _CURSOR,
    LIMIT,
)


def breakers_options(url: URL) -> tuple[BreakerWanted, Consistency]:
    """Parse the options of ``GET /breakers``."""
    found = values((option for option in BREAKERS if option is not _CURSOR), url.query)
    wanted = consistency(url)
    if found.get("state") == "all":
        found |= {"state": None, "every": True}
    found.setdefault("limit", MAX_PAGE)
    return BreakerWanted(**found, after=_CURSOR.read(url.query)), wanted


# -- streams, and other reads of several services


def _services(given: list[str], field: str, _: object) -> frozenset[str] | None:
    names: set[str] = set()
    for value in given:
        # Names have no commas, so each value may be a list.
        listed = [name for part in value.split(",") if (name := part.strip())]
        if not listed:
            raise invalid(field, "is empty; leave it out for all services")
        names.update(map(ANY_NAME.check, listed))
    if len(names) > MAX_WATCHED:
        rule = (
            f"may be given at most {MAX_WATCHED} times; leave it out for all services"
        )
        raise invalid(field, rule)
    return frozenset(names) or None


# The option's value is None if the client watches all services.
WATCHED = Option(
    "service",
    Kind(_services, list_schema(ANY_SERVICE.schema, MAX_WATCHED)),
    "Default: all of our own services",
)
PERMITTED = Option(
    "permitted", _FLAG, "Instead of all services, those that the token may discover"
)


def _datacenters(given: list[str], field: str, _: object) -> frozenset[str]:
    """Parse datacenter names.

    Unknown names are accepted, because earlier releases ignored this option.
    """
    parts = (part.strip().lower() for value in given for part in value.split(","))
    names = frozenset(filter(None, parts))
    if len(names) > MAX_WATCHED:
        raise invalid(field, f"may be given at most {MAX_WATCHED} times; * means all")
    return names


DATACENTERS = Option(
    "datacenter",
    Kind(_datacenters, list_schema(text(63, 1).schema, MAX_WATCHED)),
    "Add the services of this linked datacenter, or `*` for all. Not with `service`",
    if_empty=IGNORED,
    other_words=("dc",),
)
# The options shared by the endpoints that can list all services.
OF_ALL = (DATACENTERS, PERMITTED)


def datacenters(
    query: Query, warn: Warn, names: Collection[str] | None = None
) -> frozenset[str]:
    """Return the linked datacenters to add to a list of all services.

    ``names`` holds the services that the request names, if any. If it names services,
    the option ``datacenter`` has no effect.
    """
    found = DATACENTERS.read(query) or frozenset()
    if found and names is not None:
        warn("datacenter has no effect with service: write service=NAME@DATACENTER")
        return frozenset()
    return found


_LAST_ID = Option(
    "last_event_id",
    STRING,
    "The same as `Last-Event-ID`, for clients that cannot set headers",
)
_LAST_ID_HEADER = Header(
    "Last-Event-ID", STRING, "The id of the last event that the client has seen"
)
USES = Header(
    "X-Registry-Uses",
    STRING,
    "The services that the client is a caller of, with commas. Default: all it watches",
)
MEMBERS = Header(
    MEMBERS_HEADER,
    STRING,
    "Any value, such as 0, adds the events `members`, with the replicas' addresses",
)
POLICIES = Header(
    "X-Registry-Policies",
    STRING,
    "`1` if the client follows policies. A stream then sends them, and an empty list"
    " does not count as a failed look-up if the service has a failover",
)
DEFERS = Header(
    DEFERS_HEADER,
    STRING,
    "`1` adds the events `report`: a service fails, so its `defer_ms` is over",
)
RESUMED = (_LAST_ID, _LAST_ID_HEADER)
# The texts that JavaScript sends if its variable for the event id is still unset.
_NO_ID = ("null", "undefined")


def watched_options(url: URL) -> tuple[frozenset[str] | None, Consistency]:
    """Parse the options of ``GET /events``.

    Return the names of the services to watch, and the requested consistency. Instead of
    the names, return None if the client watches all services.
    """
    names, wanted = WATCHED.read(url.query), consistency(url)
    if wanted.stale:
        raise invalid("stale", "is only possible for plain reads")
    return names, wanted


def follows_policies(headers: Mapping[str, str]) -> bool:
    """True if the client says that it picks instances by their services' policies."""
    return headers.get(POLICIES.name) == "1"


def last_event_id(headers: Mapping[str, str], url: URL) -> str:
    """Return the id of the last event that the client has seen, or "".

    A web page that opens a stream cannot set the header, so it can send the id as a
    query option. When the browser reconnects, it repeats the old option and also sets
    the header. The header has the newer id, so it wins.
    """
    option = _LAST_ID.read(url.query)
    last_id = headers.get(_LAST_ID_HEADER.name) or option or ""
    return "" if last_id in _NO_ID else last_id


# -- options that only one request has


def _question(given: list[str], field: str, _: object) -> str:
    asked = given[0].strip() if len(given) == 1 else ""
    if not 1 <= len(asked) <= MAX_QUERY_CHARS:
        raise invalid(
            field,
            f"must be given once, with 1 to {MAX_QUERY_CHARS} characters: a service, a "
            "service_id, a host or host:port",
        )
    # If the query is a URL, keep only its host and port.
    _, scheme_end, rest = asked.partition("://")
    return re.split("[/?#]", rest)[0].rpartition("@")[2] if scheme_end else asked


QUESTION = Option(
    "q",
    Kind(_question, text(MAX_QUERY_CHARS, 1).schema),
    "A service, a `service_id`, a client's own id, `host:port`, a host or a machine",
    is_required=True,
    may_repeat=True,
)
EXACT = Option(
    "exact", _FLAG, "Do not search among the ids of other protocols' clients"
)


def _address(value: str, field: str, _: object) -> tuple[str, int]:
    place = split_host_port(value)
    if len(value) > MAX_CURSOR_CHARS or place is None:
        raise invalid(field, "must be HOST:PORT")
    return place


REGISTRATIONS: tuple[Option[Any], ...] = (
    Option(
        "address",
        Kind(_address, pattern_schema(".+:[0-9]{1,5}")),
        "Only registrations at this `host:port`",
    ),
    Option("shared", _FLAG, "Only at addresses that have several registrations"),
    *PAGE,
)
TROUBLED = Option("troubled", _FLAG, "Only machines that are not healthy")
HOSTS = Option(
    "hosts", _FLAG, "Also the hosts without a record, and the `usage` of each machine"
)
REFUSED_NAME = Option(
    "name", STRING, "Only writes for this service, id or host", if_empty=IGNORED
)
REFUSED_LIMIT = replace(LIMIT, kind=whole(1, KEPT))
AUDIT: tuple[Option[Any], ...] = (
    Option(
        "who", text(MAX_QUERY_CHARS, 1), "Only requests of the token with this name"
    ),
    Option("kind", one_of(KINDS), "Only records of this kind"),
    Option("since", seconds(1, 10**9), "Only records of at most this age, in seconds"),
    LIMIT,
)
OUTAGES_LIMIT = replace(LIMIT, kind=whole(1, MAX_OUTAGES))
STATES_LIMIT = replace(LIMIT, kind=whole(1, MAX_STATES))
ONE_POLICY = replace(ONE_SERVICE, about="Only the policy of this service")
WAS_EXPECTED = Option(
    "was",
    matching(re.compile("none|[0-9]{1,9}"), "must be a whole number, or none"),
    "The present number, or `none`. 412 if it is neither this one nor the new one",
)
TRAFFIC_INSTANCES = Option(
    "instances", whole(0, MAX_INSTANCES), "The largest number of instances"
)
DEPENDENCIES_LIMIT = replace(LIMIT, kind=whole(1, 5_000))
CRASHED = Option(
    "crashed",
    Kind(
        lambda given, *_: "; ".join(filter(None, given)),
        text(limits.MAX_REASON_LENGTH).schema,
    ),
    "How the program has failed. If it was the last instance, the service is down",
    if_empty=IGNORED,
    may_repeat=True,
)
FORCE = Option(
    "force",
    _FLAG,
    "For administrators: remove the sync of another token even if it runs, and keep"
    " that token from the name for 5 minutes",
)
NEW_OWNER = Option(
    "to",
    text(limits.MAX_LABEL_LENGTH, 1),
    "The namespace that gets the name. Without it, the name is free",
)
CONFIRM = Option(
    "confirm",
    _FLAG,
    "The client will say when it has stored the snapshot: `POST /snapshot/saved`",
)
LEADER = Option(
    "leader", _FLAG, "Ready only if a leader is in contact, so that writes work"
)


def crashed(query: Query, warn: Warn) -> str:
    """Return the cause of a program's crash, truncated if necessary. Never raises."""
    sent = CRASHED.read(query) or ""
    return kept_ends(sent, CRASHED.name, limits.MAX_REASON_LENGTH, warn)
