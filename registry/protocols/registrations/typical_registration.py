"""A fast path for parsing the registrations that nearly all clients send.

This parser accepts a body only if the full parser, the table of fields in
``registration.py``, would accept it with the same values and without a warning. All
other bodies go to the full parser. The conditions are:

- The body is ASCII without escapes. All its text is then printable, because JSON allows
  no raw control characters, and each string has the same length as its JSON form.
- The body is so short that its tags and metadata cannot exceed their size limits.
- There is no unknown field, and no 0 that may mean "not set".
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

# A short number in the metadata may grow to this many characters when it is serialized
# again as a float.
_MAX_NUMBER_CHARS = 24
MAX_BODY_BYTES = min(
    limits.MAX_TAGS_BYTES,
    limits.MAX_METADATA_BYTES - limits.MAX_METADATA_KEYS * _MAX_NUMBER_CHARS,
)
_BACKSLASH, _DELETE = 0x5C, 0x7F

# The fields that ``parse`` below supports. It names each field explicitly, which is 20%
# faster than a loop. A body with any other field goes to the full parser.
_FIELDS = (
    *("name", "host", "port", "service_id", "ttl_seconds", "health_endpoint"),
    *("metadata", "tags", "zone", "weight", "version"),
)
_TYPES = {"string": str, "integer": int, "number": float, "boolean": bool}
# Maps the bounds of JSON Schema to the argument names of `msgspec.Meta`.
_BOUNDS = {
    "minimum": "ge",
    "maximum": "le",
    "exclusiveMinimum": "gt",
    "exclusiveMaximum": "lt",
    "minLength": "min_length",
    **dict.fromkeys(("maxLength", "maxItems", "maxProperties"), "max_length"),
}


class Typical(Protocol):
    """The type of the parser that ``typical`` builds."""

    def __call__(self, body: bytes) -> RegistrationRequest | None:
        """Parse a body, or return None if it needs the full parser."""


def typical(table: Table, near: tuple[str, ...]) -> Typical:
    """Build the fast parser from the table of fields.

    A body whose host begins with a prefix in ``near`` needs the full parser.
    """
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
    """Return a type with which msgspec enforces a schema, except for its pattern."""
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
