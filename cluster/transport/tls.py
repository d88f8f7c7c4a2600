"""Builds TLS contexts from files, and reads the node ids in certificates.

Each kind of mistake in the files gets its own error message. A certificate must contain
the node id literally. Host names are not checked: OpenSSL would accept wildcards, and a
replica keeps its id when its address changes.
"""

import codecs
import ssl
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from cryptography import x509
from cryptography.x509.oid import NameOID

from cluster.errors import ConfigError
from cluster.transport.alerts import AlertingObject, outcome
from cluster.transport.settings import Tls
from cluster.transport.verdicts import why_untrusted

_AUTHORITIES = "TLS CA file"
_BEGIN = b"-----BEGIN"
# The exceptions that `cryptography` raises for a malformed certificate.
MALFORMED = (
    ValueError,
    x509.DuplicateExtension,
    x509.InvalidVersion,
    x509.UnsupportedGeneralNameType,
)


def certificate_names(certificate: x509.Certificate) -> frozenset[str]:
    """Return the node ids in a certificate.

    These are the DNS names among its alternative names, or its common name if it has no
    alternative names at all.
    """
    try:
        extension = certificate.extensions.get_extension_for_class(
            x509.SubjectAlternativeName
        )
    except x509.ExtensionNotFound:
        names = certificate.subject.get_attributes_for_oid(NameOID.COMMON_NAME)
        return frozenset(str(name.value) for name in names)
    return frozenset(extension.value.get_values_for_type(x509.DNSName))


def peer_names(der: bytes | None) -> frozenset[str]:
    """Return the node ids in the peer's certificate."""
    if der is None:
        return frozenset()
    try:
        return certificate_names(x509.load_der_x509_certificate(der))
    except MALFORMED:
        # A trusted authority has signed the certificate, but it is malformed.
        return frozenset()


def server_context(tls: Tls, node_id: str) -> ssl.SSLContext:
    """Return the context for accepted connections. Raises ConfigError."""
    return _context(ssl.PROTOCOL_TLS_SERVER, tls, node_id)


def client_context(tls: Tls, node_id: str) -> ssl.SSLContext:
    """Return the context for dialled connections. Raises ConfigError."""
    return _context(ssl.PROTOCOL_TLS_CLIENT, tls, node_id)


def trust(context: ssl.SSLContext, authorities: str) -> None:
    """Also trust these authorities, in PEM. Raises ConfigError."""
    try:
        context.load_verify_locations(cadata=authorities)
    except ssl.SSLError as error:
        why = error.reason or error
        raise ConfigError(f"the authorities cannot be used ({why})") from error


def flaw_of(accepting: ssl.SSLContext, dialling: ssl.SSLContext) -> str:
    """Return why a peer with the same CA file would refuse our certificate, or "".

    Both contexts hold our certificate. They run a handshake with each other in memory,
    so the certificate is checked for server and client use, exactly as a peer checks
    it.
    """
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    server = accepting.wrap_bio(to_server, to_client, server_side=True)
    client = dialling.wrap_bio(to_client, to_server)
    # A failed handshake stores its error in the context variable ``outcome``. If we are
    # just about to accept a connection, that variable belongs to the connection. Clear
    # it during this test, so that an error of the test is not blamed on that
    # connection.
    token = outcome.set(None)
    try:
        for side in (client, server, client, server):
            with suppress(ssl.SSLWantReadError):
                side.do_handshake()
        # Call the server once more. It is an `AlertingObject`, which holds back the
        # error of a failed handshake and raises it only at the next call.
        server.do_handshake()
    except ssl.SSLError as error:
        return why_untrusted(error)
    finally:
        outcome.reset(token)
    return ""


def _context(protocol: int, tls: Tls, node_id: str) -> ssl.SSLContext:
    _check_own_certificate(tls.cert_file, node_id)

    def no_passphrase() -> str:
        # Without this callback, OpenSSL would prompt for the passphrase on the
        # terminal.
        raise ConfigError(
            f"TLS key file {tls.key_file} is encrypted; give one without a passphrase"
        )

    context = ssl.SSLContext(protocol)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.check_hostname = False
    context.verify_mode = ssl.CERT_REQUIRED
    # Do not allow partial chains. A valid certificate makes its holder a member, so its
    # chain must end at a root certificate in the CA file. Other certificates in that
    # file, such as intermediates, are not trusted on their own.
    context.verify_flags = ssl.VERIFY_X509_TRUSTED_FIRST
    if protocol == ssl.PROTOCOL_TLS_SERVER:
        # Session tickets are useless, because the connections are long-lived.
        context.num_tickets = 0
        context.sslobject_class = AlertingObject
    _load(
        lambda: context.load_verify_locations(cafile=tls.ca_file),
        f"TLS CA file {tls.ca_file} does not hold PEM certificates",
        tls.ca_file,
        _AUTHORITIES,
    )
    _load(
        lambda: context.load_cert_chain(tls.cert_file, tls.key_file, no_passphrase),
        f"TLS key file {tls.key_file} does not hold the PEM key of the certificate "
        f"in {tls.cert_file}",
        tls.key_file,
    )
    return context


def _check_own_certificate(path: Path, node_id: str) -> None:
    content = _read(path, "TLS certificate file")
    try:
        names = certificate_names(x509.load_pem_x509_certificate(content))
    except MALFORMED:
        raise ConfigError(
            f"TLS certificate file {path} does not begin with a PEM certificate"
        ) from None
    if node_id not in names:
        listed = ", ".join(sorted(names)) or "no node"
        raise ConfigError(
            f"the certificate in {path} is for {listed[:200]}, not for node {node_id!r}"
        )


def _load(
    step: Callable[[], None], wrong: str, path: Path, what: str = "TLS file"
) -> None:
    _read(path, what)
    try:
        step()
    except ssl.SSLError as error:
        raise ConfigError(f"{wrong} ({error.reason or error})") from error
    except OSError as error:
        raise ConfigError(f"{wrong} ({error.strerror or error})") from error


def _read(path: Path, what: str) -> bytes:
    try:
        content = path.read_bytes()
    except OSError as error:
        raise ConfigError(f"{what} {path} cannot be read: {error.strerror}") from error
    # If a file begins with a UTF-8 byte-order mark, OpenSSL silently skips the first
    # certificate in it. So we reject such a file. We make an exception for a CA file
    # with several certificates, because the certificates after the first may be enough.
    is_hidden = content.startswith(codecs.BOM_UTF8 + _BEGIN)
    is_only = what != _AUTHORITIES or content.count(_BEGIN) == 1
    is_utf16 = content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    if is_utf16 or (is_hidden and is_only):
        raise ConfigError(
            f"{what} {path} has a byte-order mark: save it as UTF-8 without one"
        )
    return content
