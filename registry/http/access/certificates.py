"""TLS certificates of the HTTP port, renewed without a restart.

The listener keeps one TLS context, which delegates each new connection to the most
recently loaded context. It must do so before the handshake begins. OpenSSL resumes a
TLS 1.2 session from the context that the connection begins with, and does not verify
the session's certificate again. If the switch came later, a client could resume a
session that only the old context has verified.
"""

import asyncio
import ssl
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from socket import AF_UNIX
from typing import Any, cast

from registry.http.access.as_a_client import Flaws, flaws_of
from registry.http.request import ConnectionPeer
from registry.support.names.addresses import SIDECARS, canonical_host, is_loopback
from registry.support.parsing.pem_files import CERTIFICATE, KEY, require_pem


@dataclass(frozen=True, slots=True)
class TlsFiles:
    """PEM files. ``client_ca_file`` may be empty: then clients need no certificate."""

    cert_file: str
    key_file: str
    client_ca_file: str = ""

    @property
    def paths(self) -> tuple[Path, ...]:
        """The paths of the TLS files that are configured."""
        given = (self.cert_file, self.key_file, self.client_ca_file)
        return tuple(Path(file) for file in given if file)


@dataclass(frozen=True, slots=True)
class Pem:
    """The contents of the TLS files, for libraries that take no ``SSLContext``."""

    certificate: bytes
    key: bytes = field(repr=False)
    client_ca: bytes | None


class _Listening(ssl.SSLContext):
    """The TLS context that the listener keeps for its whole life.

    It hands each new connection to ``newest``, the most recently loaded context.
    """

    newest: ssl.SSLContext

    def wrap_bio(self, *arguments: Any, **options: Any) -> ssl.SSLObject:
        self.newest.sslobject_class = self.sslobject_class
        return self.newest.wrap_bio(*arguments, **options)


class Certificates:
    """Loads and renews the certificates.

    Invariant: new connections use a fully loaded context whose certificate and private
    key match.
    """

    def __init__(
        self, files: TlsFiles, *, are_clients_known_otherwise: bool, host: str = ""
    ) -> None:
        """Load the TLS files. Raises ValueError like ``renew``.

        ``are_clients_known_otherwise`` means that clients can authenticate with tokens,
        so client certificates are optional. Otherwise every client needs a certificate
        if there is a ``client_ca_file``. ``host`` is the name under which this replica
        advertises itself, if it has one.
        """
        self._files = files
        self._is_optional = are_clients_known_otherwise
        self._host = host
        self.context = _Listening(ssl.PROTOCOL_TLS_SERVER)
        self.context.newest, self._content = self._load()
        self.context.verify_mode = self.context.newest.verify_mode
        self.pem = self._read_pem()

    def renew(self) -> None:
        """Load the TLS files again.

        Raises ValueError if the files are invalid, or if the new certificate has a flaw
        that the former certificate did not have. The former certificates then stay in
        use.
        """
        context, content = self._load()
        if content != self._content:
            new = self._flaws(context, content)
            if worse := new.worse_than(self.flaws()):
                file = self._files.cert_file
                raise ValueError(
                    f"clients would refuse the certificate {file}: {worse}"
                )
        self.pem = self._read_pem()
        self.context.newest, self._content = context, content

    def flaws(self) -> Flaws:
        """Return the flaws that clients would find in the current certificate."""
        return self._flaws(self.context.newest, self._content)

    def _flaws(self, context: ssl.SSLContext, content: str) -> Flaws:
        return flaws_of(context, Path(self._files.cert_file), content, self._host)

    def _read_pem(self) -> Pem:
        try:
            certificate, key, *authority = (p.read_bytes() for p in self._files.paths)
        except OSError as error:
            raise ValueError(f"{error.filename}: {error.strerror}") from error
        return Pem(certificate, key, authority[0] if authority else None)

    def _load(self) -> tuple[ssl.SSLContext, str]:
        """Return a new context, and the text of the certificate file."""
        files = self._files
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.minimum_version = ssl.TLSVersion.TLSv1_2
        context.set_alpn_protocols(["http/1.1"])
        certificate = f"the certificate {files.cert_file}"
        with _reading(certificate):
            require_pem(files.cert_file, CERTIFICATE)
        with _reading(f"the key {files.key_file}"):
            require_pem(files.key_file, KEY)
        with _reading(f"{certificate} and its key {files.key_file}"):
            context.load_cert_chain(files.cert_file, files.key_file, _refuse_passphrase)
        if files.client_ca_file:
            # Turn off TLS session resumption. A resumed TLS session is not verified
            # again, so a client certificate would stay valid after it has expired, or
            # after its CA was removed.
            context.options |= ssl.OP_NO_TICKET
            context.num_tickets = 0
            # Accept no partial chains. A client's certificate grants permissions, so
            # its chain must lead to a root CA.
            context.verify_flags = ssl.VERIFY_X509_TRUSTED_FIRST
            with _reading(f"the clients' authority {files.client_ca_file}"):
                require_pem(files.client_ca_file, CERTIFICATE, is_bundle=True)
                context.load_verify_locations(cafile=files.client_ca_file)
            context.verify_mode = (
                ssl.CERT_OPTIONAL if self._is_optional else ssl.CERT_REQUIRED
            )
        return context, Path(files.cert_file).read_text("ascii", "ignore")


def caller_at(transport: asyncio.BaseTransport, remote: str) -> ConnectionPeer:
    """Describe the peer of a connection. ``remote`` is the peer's address."""
    wire = transport.get_extra_info("socket")
    return ConnectionPeer(
        remote,
        is_local=is_loopback(remote) and canonical_host(remote) not in SIDECARS,
        is_by_socket=wire is not None and wire.family == AF_UNIX,
        names=names_of(transport.get_extra_info("ssl_object")),
    )


def names_of(connection: ssl.SSLObject | None) -> tuple[str, ...]:
    """Return the DNS names and URIs of a verified client certificate."""
    certificate = None if connection is None else connection.getpeercert()
    found = (certificate or {}).get("subjectAltName", ())
    pairs = cast(tuple[tuple[str, str], ...], found)
    return tuple(value for kind, value in pairs if kind in ("DNS", "URI"))


def _refuse_passphrase() -> str:
    """Refuse an encrypted private key, when OpenSSL asks for its passphrase.

    Without this callback, OpenSSL would ask for the passphrase on the terminal.
    """
    raise ValueError("is encrypted: use a key without a passphrase")


@contextmanager
def _reading(what: str) -> Iterator[None]:
    """Turn errors into a ValueError that says which file was being read."""
    try:
        yield
    except ssl.SSLError as error:
        raise ValueError(f"{what}: {error.reason or error}") from error
    except OSError as error:
        raise ValueError(f"{what}: {error.strerror or error}") from error
    except ValueError as error:
        raise ValueError(f"{what} {error}") from error
