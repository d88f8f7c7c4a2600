"""Finds and reaches the local replica, if a command runs in a replica's environment.

`docker exec`, `kubectl exec` and `deploy/registry` run a command in the environment of
a replica. There the command needs no other settings: it uses that replica's admin
socket, and trusts the CA file next to the replica's certificate.
"""

import os
import ssl
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from urllib.parse import urlsplit

from registry.client import authorities
from registry.client.asking.addresses import DEFAULT_URL
from registry.commands.failures import WrongSetting
from registry.config.load import read_unchecked
from registry.config.settings import ADMIN_SOCKET, Config
from registry.http.access.as_a_client import AUTHORITIES
from registry.support.names.addresses import is_loopback
from registry.support.outbound import client_tls


def settings() -> Config:
    """Return the local replica's settings, or the defaults if there is none."""
    return read_unchecked(os.environ)


def admin_socket(own: Config, url: str) -> Path | None:
    """Return the local replica's admin socket, if ``url`` means that replica.

    The socket needs no token. It is used if ``url`` is the default address, or the
    replica's own port on this machine. For users who cannot open the socket, the result
    is None, and the command uses the network.
    """
    if not own.cluster.data_dir or not is_own(own, url):
        return None
    at = Path(own.cluster.data_dir, ADMIN_SOCKET)
    return at if os.access(at, os.W_OK) and at.is_socket() else None


def is_own(own: Config, url: str) -> bool:
    """True if this URL leads to the replica with these settings, on this machine."""
    parts = urlsplit(url)
    is_here = is_loopback(parts.hostname or "") and not parts.path
    return url == DEFAULT_URL or (is_here and parts.port == own.bind_address.port)


def named_authorities(urls: Sequence[str]) -> ssl.SSLContext | None:
    """Like ``authorities.tls_context``, but raises WrongSetting."""
    try:
        return authorities.tls_context(urls)
    except ValueError as error:
        raise WrongSetting(str(error)) from None


def tls_context(own: Config, urls: Sequence[str]) -> ssl.SSLContext | None:
    """Return the TLS context for these URLs, or None if none of them uses https.

    The context trusts the CAs of SERVICE_REGISTRY_CA_FILE, or else the system's. It
    also trusts the local replica's certificate, which may be self-signed, and the CA
    file next to that certificate. Raises WrongSetting.
    """
    context = named_authorities(urls)
    if context is None:
        return None
    if not authorities.ca_file():
        if not own.tls.cert_file:
            return client_tls.system_https(is_operator=True)
        # Make a new context, as the shared one must not be changed.
        context = client_tls.verifying()
    client_tls.as_operator(context)
    if not own.tls.cert_file:
        return context
    certificate = Path(own.tls.cert_file)
    for file in (certificate, *map(certificate.with_name, AUTHORITIES)):
        # The CA file is missing or empty if a public CA signed the certificate.
        with suppress(OSError):
            context.load_verify_locations(file)
    # Present a client certificate only if the replica uses no tokens. With tokens, the
    # certificate is not needed, and the connection would fail if the replica rejected
    # the certificate.
    if own.tls.client_ca_file and not own.auth.tokens_file:
        with suppress(OSError):
            context.load_cert_chain(own.tls.cert_file, own.tls.key_file, password="")
    return context
