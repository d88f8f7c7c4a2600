"""Parses the options of a pick, from a query (GET) or from JSON (POST).

A query is first turned into the fields that the JSON would have: `tag=` into `tags`,
`metadata.k=` into `metadata`, `attr.k=` into `attrs`, and numbers and flags into
values. Then the same rules apply to both.
"""

from collections.abc import Mapping

from multidict import MultiMapping

from registry.balancing import POLICIES
from registry.catalog import limits
from registry.errors import InvalidField, RegistryError
from registry.http.reading.fields import integer as integer_of
from registry.http.reading.fields import invalid, text
from registry.http.reading.json_body import Fields, json_object, kind_of
from registry.http.reading.known_fields import KnownFields
from registry.http.reading.parse import service_name
from registry.http.warnings import MAX_WARNINGS, Warn, ignore
from registry.routing.picks.request import MAX_PICKED, NO_FILTERS, Filters, PickRequest
from registry.services.discovery import as_text
from registry.texts import scalars

MAX_KEY_LENGTH = 512
MAX_ATTRIBUTES = 32
MAX_EXCLUDED = 64
MAX_EXCLUDED_LENGTH = limits.MAX_HOST_LENGTH + len(":65535")
DEFAULT_LEASE_MS = 30_000
MIN_LEASE_MS, MAX_LEASE_MS = 100, 600_000
# In one request.
MAX_PICKS = 100

_METADATA, _ATTRIBUTE = "metadata.", "attr."
_VALUES = ("key", "zone", "version", "policy", "n", "lease_ms")
_FLAGS = ("lease", "explain")
_BODY = KnownFields(("picks",))
_PICK = KnownFields(
    (
        "service",
        *_VALUES,
        *_FLAGS,
        "tags",
        "metadata",
        "attrs",
        "exclude",
    )
)
# Likely mistakes in a query, and the right options. Other unknown options are ignored,
# but a mistyped filter must not widen the choice.
_WRONG_OPTIONS = {
    "tags": "tag=",
    "metadata": "metadata.KEY=",
    "attrs": "attr.NAME=",
    "attr": "attr.NAME=",
}
# Likely mistakes in JSON, up to their first dot, and the right fields.
_WRONG_FIELDS = {"tag": "tags", "attr": "attrs", "metadata": "metadata"}


def by_query(name: str, query: MultiMapping[str]) -> PickRequest:
    """Parse the options of ``GET /route/{service_name}``. Raises InvalidField."""
    if not query:
        return PickRequest(name)
    fields: Fields = {}
    for option, meant in _WRONG_OPTIONS.items():
        if option in query:
            raise invalid(option, f"is no option; use {meant}")
    for option in (*_VALUES, *_FLAGS):
        values = query.getall(option, ())
        if len(values) > 1:
            raise invalid(option, "may be given once only")
        for value in values:
            fields[option] = value or "true" if option in _FLAGS else value
    fields["tags"] = list(query.getall("tag", ()))
    fields["exclude"] = [
        part for value in query.getall("exclude", ()) for part in value.split(",")
    ]
    for field, prefix in (("metadata", _METADATA), ("attrs", _ATTRIBUTE)):
        fields[field] = _prefixed(query, prefix)
    return by_fields(name, fields)


def by_fields(name: str, fields: Fields) -> PickRequest:
    """Parse one pick. Raises InvalidField."""
    policy = text(fields, "policy", limits.MAX_NAME_LENGTH)
    if policy and policy not in POLICIES:
        raise invalid("policy", f"must be one of {', '.join(sorted(POLICIES))}")
    lease_ms = integer_of(fields, "lease_ms", MIN_LEASE_MS, MAX_LEASE_MS)
    is_leased = _flag(fields, "lease")
    if is_leased is None:
        is_leased = lease_ms is not None
    return PickRequest(
        name,
        policy=policy,
        key=_key(fields),
        zone=text(fields, "zone", limits.MAX_ZONE_LENGTH),
        filters=_filters(fields),
        attributes={
            key: _string(value, "attrs")
            for key, value in _map(fields, "attrs", MAX_ATTRIBUTES).items()
        },
        exclude=frozenset(
            filter(None, _texts(fields, "exclude", MAX_EXCLUDED, MAX_EXCLUDED_LENGTH))
        ),
        count=integer_of(fields, "n", 1, MAX_PICKED) or 1,
        lease_ms=(lease_ms or DEFAULT_LEASE_MS) if is_leased else 0,
        is_explained=_flag(fields, "explain") or False,
    )


def many(body: bytes, warn: Warn = ignore) -> list[PickRequest | RegistryError]:
    """Parse the body of ``POST /route``. An invalid pick is replaced by its error.

    Raises InvalidJson, or InvalidField if the body has no list of 1 to 100 picks.
    """
    fields, _ = _BODY.renamed(json_object(body), warn)
    picks = fields.get("picks")
    if not isinstance(picks, list) or not 1 <= len(picks) <= MAX_PICKS:
        example = '{"picks": [{"service": "shop"}]}'
        raise invalid(
            "picks", f"must be a list of 1 to {MAX_PICKS} picks, such as {example}"
        )
    # The first ones show what the client gets wrong.
    first, others = picks[:MAX_WARNINGS], picks[MAX_WARNINGS:]
    return [
        *(_one(each, warn) for each in first),
        *(_one(each, ignore) for each in others),
    ]


def _one(pick: object, warn: Warn) -> PickRequest | RegistryError:
    try:
        if not isinstance(pick, dict):
            raise invalid("picks", f"must contain objects, not {kind_of(pick)}")
        for field in pick:
            meant = _WRONG_FIELDS.get(str(field).partition(".")[0], field)
            if meant != field:
                raise invalid(str(field), f"is no field of a pick; use {meant}")
        return _PICK.read(pick, _pick, warn)
    except InvalidField as error:
        return error


def _pick(fields: Fields) -> PickRequest:
    service = fields.get("service")
    if not isinstance(service, str):
        raise invalid("service", "must be the name of a service")
    return by_fields(service_name(service), {**fields, "explain": None})


def _prefixed(query: MultiMapping[str], prefix: str) -> Mapping[str, str]:
    found: dict[str, str] = {}
    for option, value in query.items():
        if option.startswith(prefix):
            name = option.removeprefix(prefix)
            if name in found:
                raise invalid(option, "may be given once only")
            found[name] = value
    return found


def _key(fields: Fields) -> str:
    """Return any text, as it is only hashed."""
    value = fields.get("key")
    if value is None:
        return ""
    if not isinstance(value, str) or len(value) > MAX_KEY_LENGTH:
        raise invalid("key", f"must be a string of at most {MAX_KEY_LENGTH} characters")
    return value


def _filters(fields: Fields) -> Filters:
    tags = _texts(fields, "tags", limits.MAX_TAGS, limits.MAX_TAG_LENGTH)
    metadata = _map(fields, "metadata", limits.MAX_METADATA_KEYS)
    filters = Filters(
        tags=tuple(sorted(set(tags))),
        version=text(fields, "version", limits.MAX_VERSION_LENGTH),
        metadata=tuple(
            sorted((key, _string(value, "metadata")) for key, value in metadata.items())
        ),
    )
    # The same object for no filters, which nearly all picks have.
    return NO_FILTERS if filters == NO_FILTERS else filters


def _flag(fields: Fields, field: str) -> bool | None:
    value = fields.get(field)
    found = scalars.flag(value)
    if found is None and value is not None:
        raise invalid(field, "must be true or false")
    return found


def _texts(fields: Fields, field: str, most: int, longest: int) -> list[str]:
    values = fields.get(field)
    if values is None:
        return []
    if not isinstance(values, list) or len(values) > most:
        raise invalid(field, f"must be a list of at most {most}")
    if None in values:
        values = [value for value in values if value is not None]
    for value in values:
        if not isinstance(value, str) or len(value) > longest:
            raise invalid(
                field, f"must contain strings of at most {longest} characters"
            )
    return values


def _map(fields: Fields, field: str, most: int) -> Mapping[str, object]:
    values = fields.get(field)
    if values is None:
        return {}
    if not isinstance(values, dict) or len(values) > most:
        raise invalid(field, f"must be an object of at most {most} fields")
    longest = limits.MAX_METADATA_KEY_LENGTH
    if any(len(key) > longest for key in values):
        raise invalid(field, f"must have names of at most {longest} characters")
    if None in values.values():
        return {key: value for key, value in values.items() if value is not None}
    return values


def _string(value: object, field: str) -> str:
    longest = limits.MAX_METADATA_STRING_LENGTH
    if isinstance(value, bool | int | float):
        return as_text(value)
    if not isinstance(value, str) or len(value) > longest:
        raise invalid(field, f"must have values of at most {longest} characters")
    return value
