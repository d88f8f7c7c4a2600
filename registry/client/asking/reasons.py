"""Describes why a replica did not respond, whichever HTTP library was used."""

import os
import socket
import ssl
from errno import EADDRNOTAVAIL, ECONNREFUSED
from http.client import HTTPException, RemoteDisconnected
from urllib.parse import urlsplit

from registry.client import file_options
from registry.client.asking.addresses import DEFAULT_URL
from registry.client.authorities import CA_SETTING, ca_file
from registry.support.parsing.pem_files import CERTIFICATE, require_pem

NOT_A_REGISTRY = "the answer does not come from a service registry"
NOT_LISTENING = "nothing listens there"
UNKNOWN_HOST = "the host name cannot be resolved"
# OpenSSL's own environment variable. It names a file with the certificate authorities
# that the whole process trusts.
OPENSSL_SETTING = "SSL_CERT_FILE"
# OpenSSL's codes for a certificate authority that is not trusted here. Other codes
# mean, for example, that the certificate has expired or is for another name.
UNKNOWN_AUTHORITY = (7, 18, 19, 20, 21, 30)
# OpenSSL's error code for a CA certificate without keyUsage. Only strict verification
# rejects such a certificate.
NO_KEY_USAGE = 92
_PORTS = {"http": 80, "https": 443}


def reason(
    error: BaseException, url: str = "", *, reads_ca_setting: bool = True
) -> str:
    """Describe the error of a request to ``url`` that got no response.

    ``reads_ca_setting`` is False if SERVICE_REGISTRY_CA_FILE has no effect on this
    connection.

    >>> reason(TimeoutError())
    'no answer in time'
    >>> reason(ConnectionRefusedError(ECONNREFUSED, ""), "http://registry")
    "nothing listens at port 80; the registry's default port is 8100"
    """
    # Unwrap the underlying error from aiohttp's exception, whose message would repeat
    # the address.
    error = getattr(error, "os_error", getattr(error, "certificate_error", error))
    if isinstance(error, TimeoutError):
        return "no answer in time"
    if isinstance(error, ssl.SSLCertVerificationError):
        text = f"its certificate is not trusted here ({error.verify_message})"
        advice = _trust_advice(error.verify_code) if reads_ca_setting else ""
        return f"{text}; {advice}" if advice else text
    if isinstance(error, ssl.SSLError) and error.reason == "WRONG_VERSION_NUMBER":
        return "it does not speak https; perhaps it speaks http"
    if may_need_certificate(error, url):
        return "it ended the connection: perhaps it requires a client certificate"
    # Compare the class by name, as the command line does not load aiohttp.
    is_aiohttps = type(error).__name__ == "ServerDisconnectedError"
    if is_aiohttps or isinstance(error, RemoteDisconnected):
        return (
            "it closed the connection without an answer; perhaps it speaks https, or"
            " this is its Raft port"
        )
    if isinstance(error, HTTPException):
        return f"does not speak HTTP ({type(error).__name__})"
    if isinstance(error, socket.gaierror):
        return f"{UNKNOWN_HOST} ({error.strerror})"
    if isinstance(error, OSError):
        # EADDRNOTAVAIL also means that nothing listens: localhost also resolves to ::1,
        # and connecting to ::1 gives this error in a container without IPv6.
        if error.errno in (ECONNREFUSED, EADDRNOTAVAIL):
            return _not_listening(url)
        # asyncio's message repeats the address instead of naming the system error.
        if error.errno and str(error.strerror).startswith("Connect call failed"):
            return os.strerror(error.errno)
        return error.strerror or str(error) or type(error).__name__
    return str(error) or type(error).__name__


def may_need_certificate(error: BaseException, url: str) -> bool:
    """True if the replica may have refused a client that has no certificate.

    With TLS 1.3 the replica refuses only after the handshake, and often sends no TLS
    alert. The client then sees only a broken connection.

    >>> may_need_certificate(ConnectionResetError(), "https://registry")
    True
    """
    if isinstance(error, ssl.SSLError):
        alert = error.reason or ""
        return "ALERT" in alert and ("CERTIFICATE" in alert or "UNKNOWN_CA" in alert)
    is_https = url.lower().startswith("https:")
    return is_https and isinstance(error, ConnectionResetError)


def _not_listening(url: str) -> str:
    parts = urlsplit(url)
    if not url or parts.port:
        return NOT_LISTENING
    port, own_port = _PORTS[parts.scheme.lower()], urlsplit(DEFAULT_URL).port
    return f"nothing listens at port {port}; the registry's default port is {own_port}"


def _trust_advice(code: int) -> str:
    or_option = file_options.or_option(CA_SETTING)
    if code == NO_KEY_USAGE:
        return (
            "Python 3.13 and later require keyUsage in a certificate authority: set"
            f" {CA_SETTING} to the authority's file{or_option}, or sign the authority"
            " again (docs/operations/security.md#an-authority-without-key-usage)"
        )
    if code not in UNKNOWN_AUTHORITY:
        return ""
    if given := ca_file():
        return f"its authority is not in {given} ({file_options.source(CA_SETTING)})"
    if given := os.environ.get(OPENSSL_SETTING, ""):
        # If OpenSSL cannot read this file, it ignores the file silently. So check the
        # file here, to be able to tell the user what is wrong with it.
        try:
            require_pem(given, CERTIFICATE)
        except (OSError, ValueError) as problem:
            why = problem.strerror if isinstance(problem, OSError) else problem
            return f"{given} ({OPENSSL_SETTING}): {why}"
        return (
            f"its authority is not in {given} ({OPENSSL_SETTING}); {CA_SETTING} can"
            f" name another file{or_option}"
        )
    return f"set {CA_SETTING} to the file of its certificate authority{or_option}"
