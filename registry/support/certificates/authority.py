"""Creates a certificate authority and certificates, as the files of a TLS secret."""

import ipaddress
from collections.abc import Iterable, Mapping, Sequence
from datetime import UTC, datetime, timedelta

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

# The lifetime of an authority. The Helm chart's certificates are never renewed, and
# have this lifetime too.
LIFETIME = timedelta(days=3650)
# Certificates are backdated by this much, for nodes whose clocks are behind.
VALID_SINCE = timedelta(hours=1)
CERTIFICATE, KEY, AUTHORITY = "tls.crt", "tls.key", "ca.crt"

Files = Mapping[str, bytes]


def new_authority(name: str) -> Files:
    """Return a new self-signed certificate authority."""
    key = ec.generate_private_key(ec.SECP256R1())
    certificate = (
        _builder(name, key, is_authority=True)
        .issuer_name(_subject(name))
        .not_valid_after(datetime.now(UTC) + LIFETIME)
        .sign(key, hashes.SHA256())
    )
    return _files(certificate, key, certificate)


def issue(authority: Files, name: str, hosts: Sequence[str]) -> Files:
    """Return a certificate for these hosts. It expires with its authority.

    Raises ValueError if the authority cannot sign.
    """
    return sign(authority, name, map(alternative_name, hosts))


def sign(
    authority: Files,
    name: str,
    names: Iterable[x509.GeneralName],
    until: datetime | None = None,
) -> Files:
    """Return a new private key, and a certificate that never outlasts its authority.

    Raises ValueError if the authority cannot sign.
    """
    signer = _certificate_in(authority)
    latest = signer.not_valid_after_utc
    try:
        signing_key = serialization.load_pem_private_key(authority[KEY], None)
    except KeyError, TypeError, ValueError:
        signing_key = None
    if not isinstance(signing_key, ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey):
        raise ValueError(f"its {KEY} is not an RSA or ECDSA key without a password")
    if latest <= datetime.now(UTC):
        raise ValueError("its certificate has expired")
    key = ec.generate_private_key(ec.SECP256R1())
    usages = [ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]
    builder = (
        _builder(name, key, is_authority=False)
        .issuer_name(signer.subject)
        .not_valid_after(min(until or latest, latest))
        .add_extension(x509.SubjectAlternativeName(names), critical=False)
        .add_extension(x509.ExtendedKeyUsage(usages), critical=False)
    )
    for extension in signer.extensions:
        if isinstance(extension.value, x509.SubjectKeyIdentifier):
            key_id = x509.AuthorityKeyIdentifier(extension.value.digest, None, None)
            builder = builder.add_extension(key_id, critical=False)
    return _files(builder.sign(signing_key, hashes.SHA256()), key, signer)


def missing_hosts(files: Files, hosts: Sequence[str]) -> list[str]:
    """Return the hosts that a certificate does not name. Raises ValueError."""
    named = alternative_names(_certificate_in(files))
    return [host for host in hosts if alternative_name(host) not in named]


def alternative_names(certificate: x509.Certificate) -> list[x509.GeneralName]:
    """Return the names and addresses for which a certificate is valid."""
    return [
        name
        for extension in certificate.extensions
        if isinstance(extension.value, x509.SubjectAlternativeName)
        for name in extension.value
    ]


def alternative_name(host: str) -> x509.GeneralName:
    """Return a DNS name or an IP address in the form that certificates hold."""
    try:
        return x509.IPAddress(ipaddress.ip_address(host))
    except ValueError:
        return x509.DNSName(host.lower())


def _certificate_in(files: Files) -> x509.Certificate:
    try:
        return x509.load_pem_x509_certificate(files[CERTIFICATE])
    except KeyError, ValueError:
        raise ValueError(f"it has no certificate in {CERTIFICATE}") from None


def _builder(
    name: str, key: ec.EllipticCurvePrivateKey, *, is_authority: bool
) -> x509.CertificateBuilder:
    """Begin a certificate with the extensions that strict clients demand."""
    usage = x509.KeyUsage(
        digital_signature=True,
        key_cert_sign=is_authority,
        crl_sign=is_authority,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        encipher_only=False,
        decipher_only=False,
    )
    key_id = x509.SubjectKeyIdentifier.from_public_key(key.public_key())
    return (
        x509.CertificateBuilder()
        .subject_name(_subject(name))
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(datetime.now(UTC) - VALID_SINCE)
        .add_extension(x509.BasicConstraints(is_authority, None), critical=True)
        .add_extension(usage, critical=True)
        .add_extension(key_id, critical=False)
    )


def _subject(name: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])


def _files(
    certificate: x509.Certificate,
    key: ec.EllipticCurvePrivateKey,
    signer: x509.Certificate,
) -> Files:
    pem = serialization.Encoding.PEM
    return {
        CERTIFICATE: certificate.public_bytes(pem),
        KEY: key.private_bytes(
            pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
        ),
        AUTHORITY: signer.public_bytes(pem),
    }
