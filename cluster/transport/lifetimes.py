"""The period in which peers accept a certificate.

The period ends as soon as any certificate of the chain expires: an expired authority
invalidates all certificates that it has signed.
"""

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm

from cluster.transport.tls import MALFORMED

MAX_ISSUERS = 10


class Lifetime(NamedTuple):
    """The period of validity, in Unix seconds.

    If a certificate authority in the chain expires before the certificate itself,
    ``ends_with`` names that authority.
    """

    begins_s: float
    ends_s: float
    ends_with: str = ""


def lifetime_of(own: bytes, authorities: bytes = b"") -> Lifetime | None:
    """Return the lifetime of the first certificate in ``own``.

    Its issuers are looked up in the rest of ``own`` and in ``authorities``; both are
    PEM. Returns None if ``own`` does not begin with a well-formed certificate.
    """
    try:
        certificate = x509.load_pem_x509_certificate(own)
        found = _lifetime(certificate)
    except MALFORMED:
        return None
    # If an issuer is malformed, the dates found so far still apply.
    with suppress(*MALFORMED):
        for issuer in _issuers(certificate, own + b"\n" + authorities):
            if issuer.not_valid_after_utc.timestamp() < found.ends_s:
                found = _lifetime(issuer, issuer.subject.rfc4514_string())
    return found


def lifetime_in(cert_file: Path) -> Lifetime | None:
    """Return the lifetime of the certificate in a file; None if it has none."""
    try:
        return lifetime_of(cert_file.read_bytes())
    except OSError:
        return None


def _lifetime(certificate: x509.Certificate, ends_with: str = "") -> Lifetime:
    return Lifetime(
        certificate.not_valid_before_utc.timestamp(),
        certificate.not_valid_after_utc.timestamp(),
        ends_with,
    )


def _issuers(certificate: x509.Certificate, pem: bytes) -> Iterator[x509.Certificate]:
    """Yield the issuer of the certificate, then the issuer of that one, and so on."""
    known = x509.load_pem_x509_certificates(pem)
    for _ in range(MAX_ISSUERS):
        issuers = [one for one in known if _has_signed(one, certificate)]
        if not issuers or certificate in issuers:
            return
        # The file may hold both a renewed authority and the former one, with the same
        # public key. Use the authority that expires last.
        certificate = max(issuers, key=lambda one: one.not_valid_after_utc)
        yield certificate


def _has_signed(issuer: x509.Certificate, certificate: x509.Certificate) -> bool:
    try:
        certificate.verify_directly_issued_by(issuer)
    except (InvalidSignature, TypeError, UnsupportedAlgorithm, *MALFORMED):
        return False
    return True
