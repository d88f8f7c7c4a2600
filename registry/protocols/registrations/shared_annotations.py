"""The annotations that a link copies to another datacenter.

A link copies the annotations that Consul's or Eureka's API shows to any caller.

The source datacenter first removes the secrets from them. It also removes the names
that the instance is blocked from, which are names that another service had first.

The receiving datacenter validates the annotations before it stores them, because our
Consul and Eureka code assumes that a stored annotation is valid.
"""

from collections.abc import Collection
from typing import Annotated, Any

import msgspec
import orjson
from msgspec.structs import replace

from registry.model import CheckState, Instance
from registry.protocols.registrations.eureka_original import Original
from registry.state.catalog import limits
from registry.state.catalog.instances.name_claims import EUREKA, SPELLING
from registry.support.wording.redaction import redact_url
from registry.wire.fields import invalid

# Twice the usual limit, because the placeholder for a secret in a URL can be longer
# than the secret.
MAX_BYTES = 2 * limits.MAX_ANNOTATIONS_BYTES
# Set to "true" on a copy if one of the original instance's checks is in the state
# `warning`. The checks themselves are not copied.
WARNS = "consul.warns"

_Number = Annotated[int, msgspec.Meta(ge=0, le=limits.MAX_PORT)]
_Scalar = str | int | float | bool


class _Address(msgspec.Struct, rename="pascal", forbid_unknown_fields=True):
    address: str = ""
    port: _Number = 0


class _Port(msgspec.Struct, rename="pascal", forbid_unknown_fields=True):
    name: str
    port: _Number
    default: bool = False


# Maps each copied annotation to the type of its JSON value, or to None for plain text.
SHARED: dict[str, Any] = {
    "consul.id": None,
    "consul.node": None,
    "consul.node_address": None,
    "consul.node_meta": dict[str, _Scalar],
    "consul.tagged_addresses": dict[str, _Address],
    "consul.ports": list[_Port],
    "consul.warning_weight": _Number,
    "consul.tag_override": bool,
    WARNS: bool,
    EUREKA: Original,
}
_DECODERS = {key: msgspec.json.Decoder(kind) for key, kind in SHARED.items() if kind}


def exported(instance: Instance) -> dict[str, str]:
    """Return the annotations that another datacenter gets."""
    registration = instance.registration
    found = {key: value for key, value in registration.annotations if key in SHARED}
    if any(result.state is CheckState.WARNING for result in instance.results):
        found[WARNS] = "true"
    if EUREKA in found:
        barred = {b.name.lower() for b in registration.bars if b.tag == SPELLING}
        said = _public(_DECODERS[EUREKA].decode(found[EUREKA]), barred)
        if said.app.lower() in barred:
            said = replace(said, app=registration.name.upper())
        found[EUREKA] = msgspec.json.encode(said).decode()
    return found


def _public(said: Original, barred: Collection[str]) -> Original:
    return replace(
        said.without_vips(barred),
        home_page_url=redact_url(said.home_page_url),
        status_page_url=redact_url(said.status_page_url),
        health_check_url=redact_url(said.health_check_url),
        secure_health_check_url=redact_url(said.secure_health_check_url),
    )


def checked(sent: object) -> tuple[tuple[str, str], ...]:
    """Return the annotations of a link's copy. Raises InvalidField."""
    if sent is None:
        return ()
    if not isinstance(sent, dict) or any(type(v) is not str for v in sent.values()):
        raise invalid("annotations", "must be an object of strings")
    if not sent.keys() <= SHARED.keys():
        raise invalid("annotations", f"may only have the keys {', '.join(SHARED)}")
    pairs = tuple(sent.items())
    if len(msgspec.msgpack.encode(pairs)) > MAX_BYTES:
        raise invalid("annotations", f"may have at most {MAX_BYTES} bytes")
    for key, value in pairs:
        try:
            if key in _DECODERS:
                # Check that orjson can serialize the value for responses. It supports
                # only 64-bit numbers.
                orjson.dumps(msgspec.to_builtins(_DECODERS[key].decode(value)))
        except (msgspec.DecodeError, orjson.JSONEncodeError, RecursionError) as error:
            raise invalid(f"annotations.{key}", f"is not valid: {error}") from None
    return pairs
