"""Finds the certificate authorities that a client trusts for the registry.

OpenSSL's ``SSL_CERT_FILE`` replaces the system's authorities for the whole process. Our
own setting applies to the connections to the registry, and to no others.
"""

import os
import ssl
from collections.abc import Iterable

from registry.client.credentials import file_name, shown_name
from registry.texts.pem_files import CERTIFICATE, require_pem

CA_SETTING = "SERVICE_REGISTRY_CA_FILE"


def ca_file() -> str:
    """Return the file that the setting names; empty if it is not set."""
    return file_name(os.environ.get(CA_SETTING, ""))


def tls_context(urls: Iterable[str]) -> ssl.SSLContext | None:
    """Return how to verify these replicas; None: as the system does, or not by https.

    Raises ValueError if the file cannot be used.
    """
    file = ca_file()
    if not file or not any(url.lower().startswith("https:") for url in urls):
        return None
    try:
        return trusting(file)
    except ValueError as error:
        raise ValueError(f"{CA_SETTING}: {shown_name(file)}: {error}") from None


def trusting(file: str) -> ssl.SSLContext:
    """Return a context that trusts only the authorities in this file.

    It verifies alike on every Python. From 3.13 on, the default is to refuse an
    authority without ``keyUsage``, and earlier versions of our manual made such ones.
    Raises ValueError with the cause.
    """
    try:
        require_pem(file, CERTIFICATE, is_bundle=True)
        context = ssl.create_default_context(cafile=file)
    except ssl.SSLError:
        raise ValueError("holds a damaged certificate") from None
    except OSError as error:
        raise ValueError(error.strerror) from None
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    return context
