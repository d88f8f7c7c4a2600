"""A throwaway certificate authority, and certificates for node ids."""

import datetime
from ipaddress import ip_address
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID

from cluster.transport.settings import Tls

DAY = datetime.timedelta(days=1)
SIGNS_CERTIFICATES = x509.KeyUsage(
    digital_signature=False, content_commitment=False, key_encipherment=False,
    data_encipherment=False, key_agreement=False, key_cert_sign=True, crl_sign=True,
    encipher_only=False, decipher_only=False,
)  # fmt: skip


def _name(text: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, text)])


def _pem(key: ec.EllipticCurvePrivateKey) -> bytes:
    return key.private_bytes(
        serialization.Encoding.PEM,
        serialization.PrivateFormat.PKCS8,
        serialization.NoEncryption(),
    )


class Authority:
    """Signs certificates and writes them into a folder."""

    def __init__(
        self,
        folder: Path,
        name: str = "ca",
        *,
        left: datetime.timedelta = DAY,
        parent: Authority | None = None,
        now: datetime.datetime | None = None,
        is_old: bool = False,
    ) -> None:
        """With a ``parent`` it is an intermediate one; ``now`` stops its clock.

        An old one has no key usage, and its certificates do not name its key. Python
        refuses that by default from 3.13 on.
        """
        self._is_old = is_old
        self._now = now
        self._folder = folder
        self._key = ec.generate_private_key(ec.SECP256R1())
        self._name = _name(name)
        self.ca_file = folder / f"{name}.pem"
        self._parent = parent
        self.renew(left)

    def renew(self, left: datetime.timedelta = DAY) -> None:
        """Make the authority's certificate again, with the same key."""
        signer = self._parent or self
        key_id = x509.SubjectKeyIdentifier.from_public_key(self._key.public_key())
        builder = (
            signer._builder(self._name, self._key, left)
            .add_extension(x509.BasicConstraints(ca=True, path_length=None), True)
            .add_extension(key_id, False)  # openssl wants it
        )
        if not self._is_old:
            builder = builder.add_extension(SIGNS_CERTIFICATES, True)
        certificate = builder.sign(signer._key, hashes.SHA256())
        self.ca_file.write_bytes(certificate.public_bytes(serialization.Encoding.PEM))

    def write_key(self) -> Path:
        """Write the authority's key beside its certificate, for other programs."""
        file = self.ca_file.with_suffix(".key")
        file.write_bytes(_pem(self._key))
        return file

    def issue(
        self,
        file: str,
        *,
        dns: tuple[str, ...] = (),
        ips: tuple[str, ...] = (),
        common_name: str = "x",
        left: datetime.timedelta = DAY,
        since: datetime.timedelta = DAY,
        usage: tuple[x509.ObjectIdentifier, ...] = (),
    ) -> Tls:
        """Return files with a certificate for the DNS names, else the common name.

        It became valid ``since`` ago, and is so for as long as is ``left``. ``usage``
        is its extended key usage.
        """
        key = ec.generate_private_key(ec.SECP256R1())
        builder = self._builder(_name(common_name), key, left, since)
        if usage:
            builder = builder.add_extension(x509.ExtendedKeyUsage(usage), False)
        if dns:
            names = [
                *map(x509.DNSName, dns),
                *map(x509.IPAddress, map(ip_address, ips)),
            ]
            builder = builder.add_extension(x509.SubjectAlternativeName(names), False)
        certificate = builder.sign(self._key, hashes.SHA256())
        cert_file, key_file = self._folder / f"{file}.crt", self._folder / f"{file}.key"
        cert_file.write_bytes(certificate.public_bytes(serialization.Encoding.PEM))
        key_file.write_bytes(_pem(key))
        return Tls(cert_file, key_file, self.ca_file)

    def encrypt(self, key_file: Path) -> Path:
        """Return a copy of the key that needs a passphrase."""
        key = serialization.load_pem_private_key(key_file.read_bytes(), None)
        copy = key_file.with_suffix(".encrypted")
        copy.write_bytes(
            key.private_bytes(
                serialization.Encoding.PEM,
                serialization.PrivateFormat.PKCS8,
                serialization.BestAvailableEncryption(b"secret"),
            )
        )
        return copy

    def _builder(
        self,
        subject: x509.Name,
        key: ec.EllipticCurvePrivateKey,
        left: datetime.timedelta = DAY,
        since: datetime.timedelta = DAY,
    ) -> x509.CertificateBuilder:
        now = self._now or datetime.datetime.now(datetime.UTC)
        builder = (
            x509.CertificateBuilder()
            .subject_name(subject)
            .issuer_name(self._name)
            .public_key(key.public_key())
            .serial_number(x509.random_serial_number())
            .not_valid_before(now - since)
            .not_valid_after(now + left)
        )
        if self._is_old:
            return builder
        ours = self._key.public_key()
        key_id = x509.AuthorityKeyIdentifier.from_issuer_public_key(ours)
        return builder.add_extension(key_id, False)
