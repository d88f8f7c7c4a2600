"""The quick way through ``registration.py`` for what nearly all clients send.

It takes a body only if the rules would take it with the same values and without a
warning. It leaves everything else to them. So that both agree:

- Text is ASCII without escapes. Then all of it is printable, as JSON allows no control
  characters, and as long in the body as in the value.
- The body is so short that its tags and metadata cannot be too long.
- There is no unknown field, and no 0 that may mean that a field is not set.
"""

from collections.abc import Callable, Iterable
from typing import Any

import msgspec

from registry.catalog import limits
from registry.http.reading.fields import NAME, SERVICE_ID
from registry.http.reading.hosts import is_endpoint, is_host
from registry.model import RegistrationRequest

# A fraction may become longer when it is written again, up to this.
_MAX_NUMBER_CHARS = 24
MAX_BODY_BYTES = min(
    limits.MAX_TAGS_BYTES,
    limits.MAX_METADATA_BYTES - limits.MAX_METADATA_KEYS * _MAX_NUMBER_CHARS,
)
_BACKSLASH, _DELETE = 0x5C, 0x7F

# The fields that are read here. A body with another one is left to the rules.
FIELDS = frozenset(
    (
        "name",
        "host",
        "port",
        "service_id",
        "ttl_seconds",
        "health_endpoint",
        "metadata",
        "tags",
        "zone",
        "weight",
        "version",
    )
)

Typical = Callable[[bytes], RegistrationRequest | None]


def typical(fields: Iterable[tuple[str, Any, bool]], near: tuple[str, ...]) -> Typical:
    """Return the parser. Each field has a name, a type, and whether it is required.

    Hosts that begin as in ``near`` are left to the rules.
    """
    body_type = msgspec.defstruct(
        "Typical",
        [
            (name, kind) if is_required else (name, kind | None, None)
            for name, kind, is_required in fields
            if name in FIELDS
        ],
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
