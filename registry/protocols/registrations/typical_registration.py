"""A fast path for parsing the registrations that nearly all clients send.

This parser accepts a body only if the table in ``registration.py`` would accept it with
the same values and without a warning. It leaves all other bodies to the table. It
requires:

- Text is ASCII without escapes. Then it is all printable, as JSON allows no control
  characters, and it has the same length in the body and in the value.
- The body is so short that its tags and metadata cannot be too long.
- There is no unknown field, and no 0 that may mean that a field is not set.
"""

from collections.abc import Callable
from functools import reduce
from operator import or_
from types import GenericAlias
from typing import Annotated, Any, Protocol

import msgspec

from registry.http.reading.hosts import is_endpoint, is_host
from registry.model import RegistrationRequest
from registry.state.catalog import limits
from registry.wire.fields import NAME, SERVICE_ID, Schema, Table

# A float may grow to this length when it is serialized again.
_MAX_NUMBER_CHARS = 24
MAX_BODY_BYTES = min(
    limits.MAX_TAGS_BYTES,
    limits.MAX_METADATA_BYTES - limits.MAX_METADATA_KEYS * _MAX_NUMBER_CHARS,
)
_BACKSLASH, _DELETE = 0x5C, 0x7F

# The fields that ``parse`` below supports. It names each one explicitly, which is 20%
# faster than a generic approach. A body with any other field is left to the table.
_FIELDS = (
    *("name", "host", "port", "service_id", "ttl_seconds", "health_endpoint"),
    *("metadata", "tags", "zone", "weight", "version"),
)
_TYPES = {"string": str, "integer": int, "number": float, "boolean": bool}
# What msgspec calls the bounds of JSON Schema.
_BOUNDS = {
    "minimum": "ge",
    "maximum": "le",
    "exclusiveMinimum": "gt",
    "exclusiveMaximum": "lt",
    "minLength": "min_length",
    **dict.fromkeys(("maxLength", "maxItems", "maxProperties"), "max_length"),
}


class Typical(Protocol):
    """The parser."""

    def __call__(self, body: bytes) -> RegistrationRequest | None:
        """Return None for a body that is left to the table."""


def typical(table: Table, near: tuple[str, ...]) -> Typical:
    """Build the parser. Hosts with a prefix in ``near`` are left to the table."""
    rows = [(f, _type_of(f.kind.schema)) for f in table if f.name in _FIELDS]
    body_type = msgspec.defstruct(
        "Typical",
        [(f.name, t) if f.is_required else (f.name, t | None, None) for f, t in rows],
        kw_only=True,
        forbid_unknown_fields=True,
        gc=False,
    )
    decode: Callable[[bytes], Any] = msgspec.json.Decoder(body_type).decode

    def parse(body: bytes) -> RegistrationRequest | None:
        if len(body) > MAX_BODY_BYTES or not body.isascii():
            return None
        if _BACKSLASH in body or _DELETE in body:
            return None
        try:
            sent = decode(body)
        except msgspec.DecodeError:
            return None
        host, port, service_id = sent.host, sent.port, sent.service_id
        ttl_s, endpoint, weight = sent.ttl_seconds, sent.health_endpoint, sent.weight
        if (
            NAME.fullmatch(sent.name) is None
            or host.startswith(near)
            or not is_host(host)
            or (service_id is not None and SERVICE_ID.fullmatch(service_id) is None)
            or (ttl_s is not None and ttl_s < limits.MIN_TTL_SECONDS)
            or weight == 0
            or (endpoint and not is_endpoint(endpoint, host, port))
        ):
            return None
        return RegistrationRequest(
            name=sent.name,
            host=host,
            port=port,
            service_id=service_id,
            ttl_seconds=ttl_s,
            health_endpoint=endpoint or "",
            metadata=sent.metadata or {},
            tags=tuple(dict.fromkeys(sent.tags)) if sent.tags else (),
            zone=sent.zone or "",
            weight=1 if weight is None else weight,
            version=sent.version or "",
        )

    return parse


def _type_of(schema: Schema) -> Any:
    """Return the type by which msgspec checks a schema, apart from its pattern."""
    if "anyOf" in schema:
        return reduce(or_, map(_type_of, schema["anyOf"]))
    base: object
    if "items" in schema:
        base = GenericAlias(list, _type_of(schema["items"]))
    elif "propertyNames" in schema:
        parts = schema["propertyNames"], schema["additionalProperties"]
        base = GenericAlias(dict, tuple(map(_type_of, parts)))
    else:
        base = _TYPES[schema.get("type", "string")]
    bounds = {_BOUNDS[key]: bound for key, bound in schema.items() if key in _BOUNDS}
    return Annotated[base, msgspec.Meta(**bounds)]
