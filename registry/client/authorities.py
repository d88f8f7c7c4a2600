"""Finds the certificate authorities that a client trusts for the registry.

OpenSSL's ``SSL_CERT_FILE`` replaces the system's authorities for the whole process. Our
own setting applies to the connections to the registry, and to no others.
"""

import os
import ssl
from collections.abc import Iterable

from registry.client import file_options
from registry.client.credentials import file_name, shown_name
from registry.support.outbound import client_tls
from registry.support.parsing.pem_files import CERTIFICATE, require_pem

CA_SETTING = "SERVICE_REGISTRY_CA_FILE"


def ca_file() -> str:
    """Return the path from ``--ca-file`` or CA_SETTING, or "" if neither is set."""
    return file_name(file_options.given(CA_SETTING) or os.environ.get(CA_SETTING, ""))


def tls_context(urls: Iterable[str]) -> ssl.SSLContext | None:
    """Return the TLS context for these replicas; None if no URL uses https.

    Raises ValueError if the CA file cannot be used.
    """
    if not any(url.lower().startswith("https:") for url in urls):
        return None
    file = ca_file()
    if not file:
        return client_tls.system_https()
    return trusting_setting(file, file_options.source(CA_SETTING))


def trusting_setting(file: str, setting: str) -> ssl.SSLContext:
    """Return a TLS context that trusts only the authorities in this file.

    Raises ValueError with a message that names the setting and the file.
    """
    try:
        return trusting(file)
    except ValueError as error:
        raise ValueError(f"{setting}: {shown_name(file)}: {error}") from None


def trusting(file: str) -> ssl.SSLContext:
    """Return a new context that trusts only the authorities in this file.

    Raises ValueError with the cause.
    """
    try:
        require_pem(file, CERTIFICATE, is_bundle=True)
        return client_tls.verifying(file)
    except ssl.SSLError:
        raise ValueError("holds a damaged certificate") from None
    except OSError as error:
        raise ValueError(error.strerror) from None
