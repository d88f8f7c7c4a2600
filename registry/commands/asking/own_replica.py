"""The replica whose settings a command shares, and what they say about reaching it.

`docker exec`, `kubectl exec` and `deploy/registry` run a command in the environment of
a replica. There it needs no other settings: it uses that replica's socket, and trusts
the authority beside its certificate.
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
    """Return the settings of that replica; defaults if there is none."""
    return read_unchecked(os.environ)


def admin_socket(own: Config, url: str) -> Path | None:
    """Return the socket of the replica at this address, if we may use it.

    It needs no token. It stands in for the default address, and for the replica's own
    port on this machine. Other users cannot open it, and use the network.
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
    """As ``authorities.tls_context``, but raises WrongSetting."""
    try:
        return authorities.tls_context(urls)
    except ValueError as error:
        raise WrongSetting(str(error)) from None


def tls_context(own: Config, urls: Sequence[str]) -> ssl.SSLContext | None:
    """Return how to reach these replicas by https; None if none is reached so.

    The authority beside the replica's certificate is trusted in addition to those of
    SERVICE_REGISTRY_CA_FILE, or else to the system's. So is the certificate itself,
    which may have no other authority. Raises WrongSetting.
    """
    context = named_authorities(urls)
    if context is None:
        return None
    if not authorities.ca_file():
        if not own.tls.cert_file:
            return client_tls.system_https(is_operator=True)
        context = client_tls.verifying()  # The shared one must not be changed.
    client_tls.as_operator(context)
    if not own.tls.cert_file:
        return context
    certificate = Path(own.tls.cert_file)
    for file in (certificate, *map(certificate.with_name, AUTHORITIES)):
        with suppress(OSError):  # It is missing or empty: a public one signs.
            context.load_verify_locations(file)
    # With tokens no client needs a certificate, and one that is not accepted is worse
    # than none.
    if own.tls.client_ca_file and not own.auth.tokens_file:
        with suppress(OSError):
            context.load_cert_chain(own.tls.cert_file, own.tls.key_file, password="")
    return context
