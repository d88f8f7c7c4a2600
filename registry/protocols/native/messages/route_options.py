"""The options of a pick, in a query (GET) or as the fields of a JSON object (POST).

One table declares the options for both forms. A query is first turned into the fields
that the JSON would have: `tag=` into `tags`, `metadata.k=` into `metadata`, and
`attr.k=` into `attrs`.
"""

from collections.abc import Mapping
from typing import Any

from registry.discovery.reads import EVERY, InstanceFilter, as_text
from registry.errors import InvalidField, RegistryError
from registry.http.reading.json_body import Fields, json_object
from registry.http.reading.known_fields import KnownFields
from registry.http.warnings import MAX_WARNINGS, Warn, ignore
from registry.protocols.native.messages.parameters import (
    ANY_NAME,
    IGNORED,
    Option,
    Query,
)
from registry.routing.picks.request import MAX_PICKED, PickRequest
from registry.selection.balancing import POLICIES
from registry.state.catalog import limits
from registry.support.names.labels import PLAIN_LABELS, PLAIN_NAMES, ZONE
from registry.wire.fields import (
    ANY_SERVICE,
    FLAG,
    Field,
    Kind,
    Reading,
    Schema,
    any_text,
    described,
    integer,
    invalid,
    kind_of,
    list_schema,
    map_schema,
    one_of,
    reordered,
    tested,
    text,
)

MAX_KEY_LENGTH = 512
MAX_ATTRIBUTES = 32
MAX_EXCLUDED = 64
MAX_EXCLUDED_LENGTH = limits.MAX_HOST_LENGTH + len(":65535")
DEFAULT_LEASE_MS = 30_000
MIN_LEASE_MS, MAX_LEASE_MS = 100, 600_000
# The most picks in one request.
MAX_PICKS = 100
# The most instances in one request for a trial call.
MAX_ON_TRIAL = 10

# Maps likely mistakes in a query to the correct options. These mistakes are refused,
# although other unknown options are ignored. Ignoring a mistyped filter would pick
# instances that the client meant to exclude.
_WRONG_OPTIONS = {
    "tags": "tag=",
    "metadata": "metadata.KEY=",
    "attrs": "attr.NAME=",
    "attr": "attr.NAME=",
}
# Maps likely mistakes in a JSON body to the correct fields. Only the part of a field's
# name before the first dot is compared.
_WRONG_FIELDS = {"tag": "tags", "attr": "attrs", "metadata": "metadata"}


def _texts(max_items: int, max_length: int) -> Kind[list[str]]:
    def check(value: object, field: str, _: object) -> list[str]:
        if not isinstance(value, list) or len(value) > max_items:
            raise invalid(field, f"must be a list of at most {max_items}")
        items = [item for item in value if item is not None]
        for item in items:
            if not isinstance(item, str) or len(item) > max_length:
                rule = f"must contain strings of at most {max_length} characters"
                raise invalid(field, rule)
        return items

    return Kind(check, list_schema(text(max_length).schema, max_items))


def _map(
    item: Schema, max_keys: int, *, keys_only: bool = False
) -> Kind[dict[str, str]]:
    def check(value: object, field: str, _: object) -> dict[str, str]:
        if not isinstance(value, dict) or len(value) > max_keys:
            raise invalid(field, f"must be an object of at most {max_keys} fields")
        longest = limits.MAX_METADATA_KEY_LENGTH
        if any(len(key) > longest for key in value):
            raise invalid(field, f"must have names of at most {longest} characters")
        if keys_only:
            return {}
        return {key: _string(v, field) for key, v in value.items() if v is not None}

    return Kind(check, map_schema(item, max_keys))


def _string(value: object, field: str) -> str:
    longest = limits.MAX_METADATA_STRING_LENGTH
    if isinstance(value, bool | int | float):
        return as_text(value)
    if not isinstance(value, str) or len(value) > longest:
        raise invalid(field, f"must have values of at most {longest} characters")
    return value


def _service(value: object, field: str, _: object) -> str:
    if not isinstance(value, str):
        raise invalid(field, "must be the name of a service")
    return ANY_NAME.check(value)


_SCALAR = {"anyOf": [{"type": t} for t in ("string", "integer", "number", "boolean")]}

# `GET /services/{name}` uses the next three filters too.
TAG: Option[Any] = Option(
    "tag",
    _texts(limits.MAX_TAGS, limits.MAX_TAG_LENGTH),
    "Only instances with this tag; with several, those that have all",
    key="tags",
    if_empty="no instance has an empty tag",
)
LABEL_FILTERS: tuple[Option[Any], ...] = tuple(
    Option(
        label.name,
        text(limits.MAX_LABEL_LENGTH),
        f"Only instances of this {label.name}",
        if_empty=IGNORED,
        other_words=label.other_words,
    )
    for label in PLAIN_LABELS
)
METADATA: Option[Any] = Option(
    "metadata",
    _map(_SCALAR, limits.MAX_METADATA_KEYS),
    "`metadata.KEY=VALUE`: only instances with this value",
)
OPTIONS: tuple[Option[Any], ...] = (
    Option(
        "policy",
        one_of(POLICIES).saying(f"must be one of {', '.join(sorted(POLICIES))}"),
        "The balancing policy. Default: that of the service",
        unset=("",),
        other_words=("algorithm", "strategy"),
    ),
    Option(
        "key",
        # The routing key is only hashed, so it need not be printable.
        any_text(MAX_KEY_LENGTH).saying(
            f"must be a string of at most {MAX_KEY_LENGTH} characters"
        ),
        "Picks with the same key get the same instance",
        if_empty=IGNORED,
    ),
    Option(
        ZONE.name,
        text(limits.MAX_LABEL_LENGTH),
        "The caller's zone: its instances are preferred",
        if_empty=IGNORED,
        other_words=ZONE.other_words,
    ),
    TAG,
    *LABEL_FILTERS,
    METADATA,
    Option(
        "attr",
        _map(text(limits.MAX_METADATA_STRING_LENGTH).schema, MAX_ATTRIBUTES),
        "`attr.NAME=VALUE`: attributes of the call, for the policy's routes",
        key="attrs",
    ),
    Option(
        "exclude",
        _texts(MAX_EXCLUDED, MAX_EXCLUDED_LENGTH),
        "Ids or addresses that must not be picked",
    ),
    Option(
        "n",
        integer(1, MAX_PICKED),
        "The number of instances. All but the first are `alternates`",
    ),
    Option("lease", FLAG, "Track the pick: it is in flight until its report"),
    Option(
        "lease_ms",
        integer(MIN_LEASE_MS, MAX_LEASE_MS),
        "How long the call counts as in flight at most",
    ),
    Option("explain", FLAG, "List all instances, and why they were left out"),
)
ON_TRIAL: Option[Any] = Option(
    "instance",
    _texts(MAX_ON_TRIAL, MAX_EXCLUDED_LENGTH),
    "Ids or addresses of the half-open instances that the client could call",
)
# The order in which options are read from a query. If several options are repeated,
# this decides which one the error names.
_IN_QUERY = reordered(
    OPTIONS, "key", "zone", "version", "policy", "n", "lease_ms", "lease", "explain"
)

_SERVICE = Field("service", Kind(_service, ANY_SERVICE.schema), is_required=True)
_FIELDS = tuple(Field(o.key or o.name, o.kind, unset=o.unset) for o in OPTIONS)
# Metadata keys are validated in a separate step, so that errors come in the same order
# as in earlier releases: metadata keys, then the version, then metadata values.
_METADATA_KEYS = Field("metadata", _map({}, limits.MAX_METADATA_KEYS, keys_only=True))
_CHECKED = reordered(
    _FIELDS, "policy", "lease_ms", "lease", "key", "zone", "tags", _METADATA_KEYS
)
_DOCUMENTED = reordered(_FIELDS, "policy", "key", "zone", "version")
_PICK = described(
    "Pick",
    "One pick, with the options of `GET /route/{service_name}` as fields.",
    (_SERVICE, *(field for field in _DOCUMENTED if field.name != "explain")),
)
_PICKS = Field(
    "picks",
    tested(
        f"must be a list of 1 to {MAX_PICKS} picks, "
        'such as {"picks": [{"service": "shop"}]}',
        {**list_schema(_PICK, MAX_PICKS), "minItems": 1},
        lambda picks: isinstance(picks, list) and 1 <= len(picks) <= MAX_PICKS,
    ),
    is_required=True,
)
SCHEMA = described(
    "PickOrder", "Several picks. Each succeeds or fails by itself.", [_PICKS]
)
_KNOWN_OF_BODY, _KNOWN = KnownFields([_PICKS]), KnownFields((_SERVICE, *_FIELDS))


def by_query(name: str, query: Query) -> PickRequest:
    """Parse the options of ``GET /route/{service_name}``. Raises InvalidField."""
    if not query:
        return PickRequest(name)
    for wrong, meant in _WRONG_OPTIONS.items():
        if wrong in query:
            raise invalid(wrong, f"is no option; use {meant}")
    sent: Fields = {}
    for option in _IN_QUERY:
        value: Any = option.sent(query)
        if value and option.is_prefix:
            value = _once_each(option.name, value)
        if value != []:
            sent[option.key or option.name] = value
    if "exclude" in sent:
        sent["exclude"] = ",".join(query.getall("exclude")).split(",")
    return _request(name, sent)


def _once_each(prefix: str, pairs: list[tuple[str, str]]) -> Mapping[str, str]:
    found: dict[str, str] = {}
    for key, value in pairs:
        if key in found:
            raise invalid(f"{prefix}.{key}", "may be given once only")
        found[key] = value
    return found


def _request(name: str, sent: Fields) -> PickRequest:
    found = Reading(sent).values(_CHECKED)
    is_leased = found.get("lease", "lease_ms" in found)
    filters = InstanceFilter(
        status=None,
        tags=tuple(sorted(set(found.get("tags", ())))),
        labels=tuple((name, found[name]) for name in PLAIN_NAMES if found.get(name)),
        metadata=tuple(sorted(found.get("metadata", {}).items())),
    )
    return PickRequest(
        name,
        policy=found.get("policy", ""),
        key=found.get("key", ""),
        zone=found.get("zone", ""),
        # Use the shared object if there are no filters, as in nearly all picks.
        filters=EVERY if filters == EVERY else filters,
        attributes=found.get("attrs", {}),
        exclude=frozenset(filter(None, found.get("exclude", ()))),
        count=found.get("n", 1),
        lease_ms=found.get("lease_ms", DEFAULT_LEASE_MS) if is_leased else 0,
        is_explained=found.get("explain", False),
    )


def many(body: bytes, warn: Warn = ignore) -> list[PickRequest | RegistryError]:
    """Parse the body of ``POST /route``. An invalid pick is replaced by its error.

    Raises InvalidJson, or InvalidField if the body has no list of 1 to 100 picks.
    """
    sent, _ = _KNOWN_OF_BODY.renamed(json_object(body), warn)
    # Only the first few picks can cause warnings. That is enough to show the client
    # what it gets wrong.
    return [
        _one(pick, warn if place < MAX_WARNINGS else ignore)
        for place, pick in enumerate(_PICKS.check(sent.get("picks")))
    ]


def _one(pick: object, warn: Warn) -> PickRequest | RegistryError:
    try:
        if not isinstance(pick, dict):
            raise invalid("picks", f"must contain objects, not {kind_of(pick)}")
        for field in pick:
            meant = _WRONG_FIELDS.get(str(field).partition(".")[0], field)
            if meant != field:
                raise invalid(str(field), f"is no field of a pick; use {meant}")
        return _KNOWN.read(pick, _pick, warn)
    except InvalidField as error:
        return error


def _pick(sent: Fields) -> PickRequest:
    # Ignore the field `explain`, because that option is available only with GET.
    return _request(_SERVICE.check(sent.get("service")), {**sent, "explain": None})
