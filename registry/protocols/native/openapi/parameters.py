"""Parameters in paths, queries and headers, with the bounds of their parsers."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from registry.balancing import POLICIES
from registry.catalog import limits
from registry.model import BreakerState, Status
from registry.protocols.native.endpoints import policies
from registry.protocols.native.messages import options, report_rules, route_options
from registry.routing.breakers.control import Action
from registry.routing.picks.request import MAX_PICKED
from registry.services.refusals import KEPT

Schema = Mapping[str, object]


@dataclass(frozen=True, slots=True)
class Parameter:
    name: str
    about: str
    schema: Schema = field(default_factory=lambda: {"type": "string"})
    where: str = "query"
    # Further fields of the OpenAPI parameter.
    more: Schema = field(default_factory=dict)
    # Of options: the client chooses a name behind this one, as in metadata.KEY.
    is_prefix: bool = False
    # Of options: what an empty value does, if the client may not expect it. A variable
    # of a shell script may be empty by mistake.
    if_empty: str = ""


def _text(longest: int, least: int = 0) -> Schema:
    at_least = {"minLength": least} if least else {}
    return {"type": "string", **at_least, "maxLength": longest}


def _whole(low: int, high: int) -> Schema:
    return {"type": "integer", "minimum": low, "maximum": high}


def _one_of(names: Iterable[str]) -> Schema:
    return {"type": "string", "enum": list(names)}


def _many(item: Schema, most: int) -> Schema:
    return {"type": "array", "items": item, "maxItems": most}


def _prefixed(prefix: str, about: str, most: int) -> Parameter:
    """Return options whose names are a prefix and a name that the client chooses."""
    schema = {
        "type": "object",
        "patternProperties": {f"^{prefix}[.].{{1,{_LONGEST_KEY}}}$": _VALUE},
        "additionalProperties": False,
        "maxProperties": most,
    }
    more = {"style": "form", "explode": True}
    return Parameter(prefix, about, schema, more=more, is_prefix=True)


_FLAG: Schema = {"type": "boolean"}
_INDEX = _whole(0, 2**63 - 1)
_LONGEST_KEY = limits.MAX_METADATA_KEY_LENGTH
_VALUE = _text(limits.MAX_METADATA_STRING_LENGTH)
_NAME: Schema = {"type": "string", "pattern": f"^{limits.NAME_PATTERN}$"}
_WAIT: Schema = {"type": "string", "pattern": "^[0-9]{1,9}([.][0-9]{1,9})?(ms|s|m)?$"}

# By their names in the templates of paths.
PATH = {
    parameter.name: parameter
    for parameter in (
        Parameter("service_name", "The name of the service", _NAME, "path"),
        Parameter(
            "service_id",
            "The id of the registration",
            {"type": "string", "pattern": f"^{limits.SERVICE_ID_PATTERN}$"},
            "path",
        ),
        Parameter(
            "host",
            "The host, as it was registered",
            {"type": "string", "pattern": f"^{limits.HOST_PATTERN}$"},
            "path",
        ),
        Parameter(
            "instance",
            "Its `service_id` or `host:port`",
            _text(report_rules.MAX_INSTANCE_LENGTH, 1),
            "path",
        ),
        Parameter("action", "The new state of the breaker", _one_of(Action), "path"),
        Parameter("node_id", "The name of the replica", _text(63, 1), "path"),
        Parameter("file", "A file that the page names", _text(63, 1), "path"),
    )
}

CONSISTENCY = (
    Parameter(
        "consistent",
        "The answer holds every write that was acknowledged before this request",
        _FLAG,
    ),
    Parameter("min_index", "Wait until this replica has applied this index", _INDEX),
    Parameter(
        "stale", "Answer even if this replica has not caught up since its start", _FLAG
    ),
)
SAVED = (
    *CONSISTENCY,
    Parameter(
        "confirm",
        "The client will say when it has stored the snapshot: `POST /snapshot/saved`",
        _FLAG,
    ),
)
BLOCKING = (
    Parameter(
        "index", "Wait for a change after this index, which the last answer had", _INDEX
    ),
    Parameter(
        "wait",
        f"The longest wait, as `500ms`, `30s` or `5m`; up to {options.MAX_WAIT_S:g} s",
        _WAIT,
    ),
)
UNCHANGED = (
    Parameter(
        "If-None-Match",
        "The `ETag` of the last answer. 304 if nothing has changed",
        where="header",
    ),
)
UNDISTURBED = (
    Parameter(
        "If-Match",
        "The `ETag` of the policy to replace. 412 if it has changed",
        {"type": "string", "pattern": f"^(?:[*]|{policies.ETAG.pattern})$"},
        "header",
    ),
    Parameter(
        "If-None-Match",
        "Write only if the service has no policy",
        _one_of("*"),
        "header",
    ),
)
_TAGS = _many(_text(limits.MAX_TAG_LENGTH), limits.MAX_TAGS)
_ZONE = _text(limits.MAX_ZONE_LENGTH)
_IGNORED = "it was ignored"
_TAG = Parameter(
    "tag",
    "Only instances with this tag; with several, those that have all",
    _TAGS,
    if_empty="no instance has an empty tag",
)
_VERSION = Parameter(
    "version",
    "Only instances of this version",
    _text(limits.MAX_VERSION_LENGTH),
    if_empty=_IGNORED,
)
FILTERS = (
    Parameter(
        "status",
        "Default: `healthy`. With it, instances have their cause",
        _one_of(("all", *Status)),
    ),
    _TAG,
    Parameter(
        "zone",
        "Only instances in this zone",
        _ZONE,
        if_empty="only instances without a zone match",
    ),
    _VERSION,
    _prefixed(
        "metadata",
        "`metadata.KEY=VALUE`: only instances with this value",
        limits.MAX_METADATA_KEYS,
    ),
)
LIMIT = Parameter("limit", "The largest number of entries", _whole(1, options.MAX_PAGE))
PAGE = (
    Parameter("after", "`next` of the page before", _text(limits.MAX_NAME_LENGTH)),
    LIMIT,
)
PICK = (
    Parameter(
        "policy",
        "The balancing policy. Default: that of the service",
        _one_of(POLICIES),
    ),
    Parameter(
        "key",
        "Picks with the same key get the same instance",
        _text(route_options.MAX_KEY_LENGTH),
        if_empty=_IGNORED,
    ),
    Parameter(
        "zone",
        "The caller's zone: its instances are preferred",
        _ZONE,
        if_empty=_IGNORED,
    ),
    _TAG,
    _VERSION,
    _prefixed(
        "metadata",
        "`metadata.KEY=VALUE`: only instances with this value",
        limits.MAX_METADATA_KEYS,
    ),
    _prefixed(
        "attr",
        "`attr.NAME=VALUE`: attributes of the call, for the policy's routes",
        route_options.MAX_ATTRIBUTES,
    ),
    Parameter(
        "exclude",
        "Ids or addresses that must not be picked",
        _many(_text(route_options.MAX_EXCLUDED_LENGTH), route_options.MAX_EXCLUDED),
    ),
    Parameter(
        "n",
        "The number of instances. All but the first are `alternates`",
        _whole(1, MAX_PICKED),
    ),
    Parameter("lease", "Count the call as in flight until it is reported", _FLAG),
    Parameter(
        "lease_ms",
        "How long the call counts as in flight at most",
        _whole(route_options.MIN_LEASE_MS, route_options.MAX_LEASE_MS),
    ),
    Parameter("explain", "List all instances, and why they were left out", _FLAG),
)
WATCHED = (
    Parameter("service", "Default: all services", _many(_NAME, options.MAX_WATCHED)),
)
RESUMED = (
    Parameter(
        "last_event_id",
        "The same as `Last-Event-ID`, for clients that cannot set headers",
    ),
    Parameter(
        "Last-Event-ID",
        "The id of the last event that the client has seen",
        where="header",
    ),
)
BREAKERS = (
    Parameter("service", "Only breakers of this service", _NAME, if_empty=_IGNORED),
    Parameter("state", "Default: all but `closed`", _one_of(("all", *BreakerState))),
    Parameter(
        "after",
        "`next` of the page before",
        {"type": "string", "pattern": "^[^/]+/.+:[0-9]{1,5}$"},
    ),
    LIMIT,
)
QUESTION = (
    Parameter(
        "q",
        "A service, a `service_id`, a host or `host:port`",
        _text(options.MAX_QUERY_CHARS, 1),
        more={"required": True},
    ),
)
REFUSED = (
    Parameter("name", "Only writes for this service, id or host", if_empty=_IGNORED),
    Parameter("limit", "The largest number of entries", _whole(1, KEPT)),
)
LEADER = (
    Parameter(
        "leader", "Ready only if a leader is in contact, so that writes work", _FLAG
    ),
)
