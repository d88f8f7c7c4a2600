"""Creates client TLS contexts that verify the same way on every Python version.

Python 3.13 changed two defaults. For both we take the more permissive choice, so that a
certificate that works with one Python version works with all:

- Any trusted certificate may end a chain, not only a root. Go and curl do the same, and
  the `ca.crt` of many Kubernetes clusters is an intermediate.
- OpenSSL's strict checks are off. They refuse authorities without `keyUsage` or key
  identifiers. Old clusters have such authorities, and earlier versions of our manual
  produced them.

In two places a certificate grants a permission: between replicas
(``cluster/transport/``), and when a client presents one at the HTTP port. There the
certificate must chain to a root, or any stray certificate in a CA file could grant that
permission. So the contexts for those two places are created elsewhere.
"""

import os
import ssl
from functools import lru_cache
from pathlib import Path

_VERIFY_FLAGS = ssl.VERIFY_X509_TRUSTED_FIRST | ssl.VERIFY_X509_PARTIAL_CHAIN
# An extra ALPN protocol name, which operators' commands offer. No server selects it,
# but an overloaded replica sees it in the ClientHello, and serves that handshake first.
OPERATOR_ALPN = "registry-operator"


def verifying(ca_file: str | Path = "", *, pem: str = "") -> ssl.SSLContext:
    """Return a new context that trusts only the given CA file or PEM text.

    With neither, it trusts the system's authorities. Raises OSError if the authorities
    cannot be read.
    """
    context = ssl.create_default_context(cafile=ca_file or None, cadata=pem or None)
    context.verify_flags = _VERIFY_FLAGS
    return context


def system_https(*, is_operator: bool = False) -> ssl.SSLContext:
    """Return the context for https with the system's authorities.

    The context is shared, because the authorities take long to load. Do not change the
    context.
    """
    settings = os.getenv("SSL_CERT_FILE"), os.getenv("SSL_CERT_DIR")
    return _system_https(is_operator, *settings)


@lru_cache(maxsize=2)
def _system_https(is_operator: bool, *_openssl_settings: str | None) -> ssl.SSLContext:
    context = verifying()
    context.set_alpn_protocols(["http/1.1"])
    return as_operator(context) if is_operator else context


def as_operator(context: ssl.SSLContext) -> ssl.SSLContext:
    """Make a context offer OPERATOR_ALPN, and return it."""
    context.set_alpn_protocols(["http/1.1", OPERATOR_ALPN])
    return context


def unverified() -> ssl.SSLContext:
    """Return a new context that accepts any certificate."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context
