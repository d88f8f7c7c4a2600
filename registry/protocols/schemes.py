"""Derives an instance's scheme and HTTP version, for all protocols. No I/O.

Both values depend on annotations and on the targets of named checks, which callers
cannot see. The replica therefore derives the values for each response. They are not
stored.
"""

from collections.abc import Iterator

import msgspec

from registry.model import Check, NamedCheck, Registration
from registry.protocols.registrations.eureka_original import Original
from registry.state.catalog.instances.name_claims import EUREKA
from registry.support.names.addresses import (
    HTTPS_PORT,
    AppProtocol,
    canonical_host,
    scheme_at,
)

# An instance speaks HTTP/2 if it has one of these words as a tag, or as the value of
# ``protocol`` in its metadata.
_HTTP2_WORDS = frozenset(("grpc", "http2", "h2c"))
_decode_eureka = msgspec.json.Decoder(Original).decode


def scheme_of(one: Registration) -> str:
    """Return ``http`` or ``https``."""
    hint = one.health_endpoint
    if one.annotations and _is_eurekas_secure_port(one):
        hint = "https://"
    elif (one.check or one.checks) and hint[:4].lower() != "http":
        # If some checks use http and others https, the port serves both schemes. `min`
        # then prefers http.
        hint = min(filter(None, map(_url_of, _own_checks(one))), default="")
    return scheme_at(one.port, one.metadata, hint)


def shown_scheme(one: Registration) -> str:
    """Return the value for the response field ``scheme``.

    It is empty if the scheme is http and callers would assume that anyway.
    """
    scheme = scheme_of(one)
    return scheme if scheme == "https" or one.port == HTTPS_PORT else ""


def app_protocol_of(one: Registration) -> AppProtocol:
    """Return the HTTP version with which to call an instance.

    A gRPC check shows only that gRPC calls need HTTP/2. The port may also serve other
    calls with HTTP/1.1.
    """
    said = one.metadata.get("protocol")
    if said in _HTTP2_WORDS or not _HTTP2_WORDS.isdisjoint(one.tags):
        return AppProtocol.HTTP2
    if said in (AppProtocol.HTTP, AppProtocol.HTTP_AND_GRPC):
        return AppProtocol(str(said))
    has_grpc = any(check.kind == "grpc" for check in _own_checks(one))
    return AppProtocol.HTTP_AND_GRPC if has_grpc else AppProtocol.HTTP


def implied_metadata(one: Registration) -> dict[str, str]:
    """Return metadata for the scheme and protocol that are implied by the checks.

    A copy in another datacenter has no checks, so it needs this metadata.
    """
    implied = {}
    if (scheme := scheme_of(one)) != scheme_at(one.port, one.metadata, ""):
        implied["secure"] = "true" if scheme == "https" else "false"
    if app_protocol_of(one) is AppProtocol.HTTP_AND_GRPC:
        implied["protocol"] = AppProtocol.HTTP_AND_GRPC.value
    return implied


def _is_eurekas_secure_port(one: Registration) -> bool:
    """True if a Eureka client has declared the registered port as its TLS port.

    This holds even if the client has also declared it as its plain port. When a Spring
    application uses TLS, it leaves the plain port enabled, with the same number.
    """
    for key, text in one.annotations:
        # The annotation's JSON omits fields that have their default value. So unless
        # the text contains this field's name, the secure port is off, and we need not
        # decode the JSON. That is true of most instances.
        if key == EUREKA and "is_secure_port_enabled" in text:
            said = _decode_eureka(text)
            return said.is_secure_port_enabled and said.secure_port == one.port
    return False


def _own_checks(one: Registration) -> Iterator[Check]:
    """Yield the checks that probe the instance's registered host and port.

    A lenient check (see ``registrations.checks``) is left out. Its probe might never
    pass, so it does not show which protocol the port speaks.
    """
    if one.check and not one.check.is_lenient:
        yield one.check
    for check in one.checks:
        if check.port in (0, one.port) and (
            not check.host or canonical_host(check.host) == canonical_host(one.host)
        ):
            yield check


def _url_of(check: Check) -> str:
    if check.kind == "http":
        return check.path.lower() if check.path[:1] != "/" else ""
    return "https://" if isinstance(check, NamedCheck) and check.uses_tls else ""
