"""TLS for probes: which settings a target gets, and the cause text of a failure."""

import ssl
from functools import cache

from registry.ports import ProbeTarget
from registry.support.outbound import client_tls


@cache
def unverified() -> ssl.SSLContext:
    """Return the TLS context that accepts any certificate. Do not modify it."""
    return client_tls.unverified()


def context_for(target: ProbeTarget, configured: ssl.SSLContext) -> ssl.SSLContext:
    """Return the ``configured`` context, unless the check skips verification."""
    check = target.check
    return unverified() if check and check.skips_verification else configured


def uses_tls(target: ProbeTarget) -> bool:
    """True if a tcp or grpc check connects with TLS."""
    return target.check is not None and target.check.uses_tls


def server_name(target: ProbeTarget) -> str:
    """Return the name that the certificate must have."""
    given = target.check.server_name if target.check else ""
    return given or target.host.strip("[]").removesuffix(".")


def bad_certificate(error: Exception) -> str:
    """Return the cause for a certificate that was not accepted."""
    return f"bad certificate: {getattr(error, 'verify_message', '') or 'not valid'}"
