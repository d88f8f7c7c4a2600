"""How the catalog stores the registrations of Eureka's clients.

One annotation holds all of Eureka's values that have no field in the catalog. A status
override is stored as a maintenance whose reason starts with ``OVERRIDE_REASON``. The
annotation's key and ``OVERRIDE_REASON`` are stored in the Raft log, so they must never
change. The rules that derive our ids and names from Eureka's must never change either.
"""

import hashlib
import re

import msgspec

from registry.http.reading.hosts import is_host
from registry.model import (
    Drain,
    InstanceDescription,
    Registration,
    ServiceId,
    ServiceName,
)
from registry.protocols.registrations.eureka_original import (
    EurekaStatus as EurekaStatus,
)
from registry.protocols.registrations.eureka_original import Original as Original
from registry.state.catalog import limits
from registry.state.catalog.instances import name_claims
from registry.support.names.addresses import canonical_host, is_loopback, is_wildcard
from registry.wire.fields import NAME, SERVICE_ID

# This annotation key is defined in the catalog's code, because the catalog reads the
# application name and the VIP addresses from the annotation.
ANNOTATION = name_claims.EUREKA
# A status override forces a status on an instance, whatever its client reports. We
# store an override as a maintenance. The maintenance's reason is this prefix plus the
# status, as in "Eureka's status override: OUT_OF_SERVICE".
OVERRIDE_REASON = "Eureka's status override: "

_DECODER = msgspec.json.Decoder(Original)
_ODD = re.compile(r"[^A-Za-z0-9_.:]+")
_DIGEST_CHARS_OF_ID = 20
_DIGEST_CHARS_OF_NAME = 8


def service_id_of(app: str, instance_id: str) -> ServiceId:
    """Return our id for an instance, such as ``shop~web-1:shop:8080``.

    If that readable form is not a valid id, the id ends with a digest instead. Two
    instances never get the same id: only the readable form contains a tilde, and its
    first tilde always marks the end of the application name.
    """
    app = app.upper()
    readable = f"{app.lower()}~{instance_id}"
    if app.isascii() and "~" not in app and SERVICE_ID.fullmatch(readable):
        return ServiceId(readable)
    digest = _digest(f"{len(app)} {app}{instance_id}", _DIGEST_CHARS_OF_ID)
    return ServiceId(_ending_with(digest, readable, limits.MAX_SERVICE_ID_LENGTH))


def short_id_of(registration: Registration) -> str:
    """Return the id that release 0.2.0 would have given a registration.

    Return "" if that is the same as the current id.
    """
    for key, value in registration.annotations:
        # Few registrations have an alias, so skip decoding the others.
        if key == ANNOTATION and '"alias":' in value and not registration.datacenter:
            said = _DECODER.decode(value)
            is_amazons = said.data_center_name == "Amazon"
            former = said.alias if is_amazons else said.host_name
            if said.alias and former != said.instance_id:
                return service_id_of(said.app, former)
    return ""


def may_be_our_id(text: str) -> bool:
    """True if ``text`` looks like an id that ``service_id_of`` creates.

    This is a quick test of the text's shape. False means that the text is certainly not
    such an id, while True means that it may be one.
    """
    return "~" in text or len(text) - text.rfind("-") == _DIGEST_CHARS_OF_ID + 1


def service_name_of(word: str) -> ServiceName:
    """Turn a VIP address or an application name into a lower-case service name.

    If the result is not a valid service name, its invalid characters are replaced, and
    a digest is appended so that different words still get different names.
    """
    lower = word.strip().lower()
    if NAME.fullmatch(lower):
        return ServiceName(lower)
    digest = _digest(lower, _DIGEST_CHARS_OF_NAME)
    return ServiceName(_ending_with(digest, lower, limits.MAX_NAME_LENGTH))


def names_of(original: Original) -> tuple[ServiceName, ...]:
    """Return all names under which callers find an instance.

    The first is the name of the instance's service in the catalog.
    """
    words = (
        *original.vip_address.split(","),
        original.app,
        *original.secure_vip_address.split(","),
    )
    return tuple(dict.fromkeys(service_name_of(w) for w in words if w.strip()))


def _digest(text: str, length: int) -> str:
    return hashlib.sha256(text.encode("utf-8", "surrogatepass")).hexdigest()[:length]


def _ending_with(digest: str, text: str, max_length: int) -> str:
    beginning = _ODD.sub("-", text)[: max_length - len(digest) - 1]
    return f"{beginning.rstrip('-')}-{digest}".lstrip("-.:")


def as_annotation(original: Original) -> tuple[str, str]:
    """Return the key and the value to store in the registration's annotations."""
    return ANNOTATION, msgspec.json.encode(original).decode()


def original_of(described: InstanceDescription) -> Original | None:
    """Return what the Eureka client sent, or None for another API's registration."""
    for key, value in described.annotations:
        if key == ANNOTATION:
            return _DECODER.decode(value)
    return None


def machine_of(host: str, original: Original) -> tuple[str, ...]:
    """Return the host and ``ipAddr``, for the registration's field ``machine``.

    Return () if the two are the same, or if ``ipAddr`` cannot identify a machine.
    """
    address = original.ip_address
    if not is_host(address) or is_loopback(address) or is_wildcard(address):
        return ()
    names = canonical_host(host), canonical_host(address)
    return () if names[0] == names[1] else names


def identity_of(registration: Registration) -> tuple[str, str]:
    """Return the application and id by which Eureka's clients know a registration."""
    original = original_of(registration)
    if original is None:
        return registration.name.upper(), registration.service_id
    return original.app, original.instance_id


def override_of(maintenance: Drain | None) -> EurekaStatus | None:
    """Return the status that overrides an instance's own, if any."""
    if maintenance is None or not maintenance.reason.startswith(OVERRIDE_REASON):
        return None
    return EurekaStatus.__members__.get(maintenance.reason[len(OVERRIDE_REASON) :])
