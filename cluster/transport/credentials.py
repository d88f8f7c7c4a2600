"""The keys and certificates of this replica, read from their files when those change.

This lets an operator rotate a key or renew a certificate without a restart, and without
breaking any connection. While a file is invalid, for example half written, the last
valid keys and certificates stay in use, and the log reports the invalid file.

With `TlsAndKey`, the files that exist determine how peers are authenticated:

    key file   certificates   authentication
    present    present        certificates, and the key for peers without certificates
    missing    present        certificates alone; the key is dropped at once
    present    missing        the key alone. Certificates that were in use stay in use
                              until a restart, as their loss is rarely on purpose
    missing    missing        the replica refuses to start; a running replica keeps
                              its last valid credentials
"""

import ssl
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from pathlib import Path

from cluster.errors import ConfigError
from cluster.members import certified_as, is_reader
from cluster.transport.keys import PREFIX, READ_PREFIX, SharedKey, read_key_file
from cluster.transport.lifetimes import Lifetime, lifetime_of
from cluster.transport.settings import (
    NoSecurity,
    Security,
    SharedKeys,
    Tls,
    TlsAndKey,
    Way,
)
from cluster.transport.tls import client_context, flaw_of, server_context, trust
from cluster.transport.verdicts import EXPIRED

Stamp = tuple[tuple[int, ...], ...]

CERTIFICATE, KEY = "certificate", "key"
# If peers would refuse our certificate, for example because it is not valid yet, the
# certificate is checked again after this long.
RECHECK_FLAW_S = 10.0


def name_of(security: Security) -> str:
    """Return what authenticates a peer: ``certificate``, ``key``, or empty."""
    if isinstance(security, Tls):
        return CERTIFICATE
    return KEY if isinstance(security, SharedKeys) else ""


@dataclass(frozen=True, slots=True)
class _Certificates:
    """Our certificate and trusted authorities, from one reading of the files."""

    accepting: ssl.SSLContext
    dialling: ssl.SSLContext
    lifetime: Lifetime | None
    # The content of the certificate file, and of the CA file.
    own: bytes
    authorities: str
    # Why a peer with the same CA file would refuse this certificate; empty if the peer
    # would accept it.
    flaw: str

    @property
    def has_ended(self) -> bool:
        """True if the certificate or one of its issuers has expired."""
        return self.lifetime is not None and self.lifetime.ends_s <= time.time()

    def also_trust(self, other: _Certificates) -> None:
        """Also accept certificates that the authorities of ``other`` have signed."""
        for context in (self.accepting, self.dialling):
            trust(context, other.authorities)


@dataclass(frozen=True, slots=True)
class _Offered:
    """A new certificate that is still being tested on the peers.

    It replaces the old certificate once a peer has accepted it and no peer refuses it.
    """

    certificates: _Certificates
    # The TLS context for outgoing connections with the new certificate. It also trusts
    # the former certificate authorities, since peers may still have certificates from
    # them.
    dialling: ssl.SSLContext


class _Refused(ConfigError):
    """The files are valid, but every peer would refuse the certificate."""


class Credentials:
    """Holds the keys and certificates in use, and new ones not yet tested on peers.

    A new certificate, or a new first key in the key file, does not replace the old one
    at once. It is first "offered": outgoing connections try the new credential, and
    fall back to the old one. Once a peer has accepted the new credential and no peer
    refuses it, `trials` calls ``settle`` to make the switch.

    Until then, we present the old certificate on incoming connections. We accept the
    old and the new keys, and trust the old and the new certificate authorities.
    """

    def __init__(
        self,
        security: Security | TlsAndKey,
        node_id: str,
        on_read: Callable[[str, tuple[str, ...]], None],
    ) -> None:
        """Read the key and certificate files.

        Raises ConfigError if one of the files is invalid, or if none of them exists.

        ``on_read(trouble, accepts)`` is called after a change of the files. ``trouble``
        is empty if the files are valid, and ``accepts`` lists the kinds of credentials
        that peers may now use.
        """
        self._node_id = certified_as(node_id)
        self._prefix = READ_PREFIX if is_reader(node_id) else PREFIX
        self._on_read = on_read
        self._tls: Tls | None = None
        self._key_file: Path | None = None
        self._certificates: _Certificates | None = None
        self._offered: _Offered | None = None
        # How connections without TLS are secured. None means that such connections are
        # refused.
        self._without_tls: SharedKeys | NoSecurity | None = None
        self._offered_keys: SharedKeys | None = None
        if isinstance(security, TlsAndKey):
            self._tls, self._key_file = security.tls, security.key_file
        elif isinstance(security, Tls):
            self._tls = security
        else:
            self._without_tls = security
            if isinstance(security, SharedKeys):
                self._key_file = security.file
        self._files = _files(self._tls, self._key_file)
        self._stamp = _stamp(self._files)
        self._look_again_at_s: float | None = None
        self._recheck_flaw_at_s = 0.0
        # True if the files were readable and valid when they were last read.
        self._is_readable = True
        problems = self._read(is_start=True)
        if problems:
            raise ConfigError(problems[0])

    @property
    def lifetime(self) -> Lifetime | None:
        """The validity period of our certificate; None if we have no certificate."""
        certificates = self.look()._certificates
        return None if certificates is None else certificates.lifetime

    @property
    def flaw(self) -> str:
        """Why peers would refuse our current certificate; empty if they would not.

        This assumes that the peers have the same CA file as we do. There are two cases:
        the certificate was already faulty when we began to use it, or it has expired
        since then.
        """
        certificates = self._certificates
        if self._tls is None or certificates is None:
            return ""
        flaw = EXPIRED if certificates.has_ended else certificates.flaw
        return f"{self._tls.cert_file}: {flaw}" if flaw else ""

    @property
    def offered(self) -> tuple[str, ...]:
        """The kinds of our credentials that have a new version under test.

        The result contains ``certificate``, ``key``, both, or neither. A new
        certificate or key stays under test until the peers have accepted it.
        """
        found = {CERTIFICATE: self._offered, KEY: self._offered_keys}
        return tuple(name for name, offer in found.items() if offer is not None)

    def settle(self, name: str) -> None:
        """Switch to the new certificate or key, and drop the former one."""
        if name == CERTIFICATE and self._offered is not None:
            self._certificates, self._offered = self._offered.certificates, None
        if name == KEY and self._offered_keys is not None:
            self._without_tls, self._offered_keys = self._offered_keys, None

    def ways(self) -> tuple[Way, ...]:
        """Return the ways to secure an outgoing connection now, the best first."""
        self.look()
        return tuple(self._ways())

    def _ways(self) -> Iterator[Way]:
        if self._tls is not None and self._certificates is not None:
            if self._offered is not None:
                yield Way(self._tls, self._offered.dialling, is_offered=True)
            yield Way(self._tls, self._certificates.dialling)
        if self._offered_keys is not None:
            yield Way(self._offered_keys, is_offered=True)
        if self._without_tls is not None:
            yield Way(self._without_tls)

    def accepts(self) -> tuple[str, ...]:
        """Return the kinds of credentials that peers may use now, the best first."""
        return self.look()._accepts()

    def _accepts(self) -> tuple[str, ...]:
        names = (name_of(way.security) for way in self._ways())
        return tuple(dict.fromkeys(name for name in names if name))

    def incoming(self, *, is_tls: bool) -> Way | None:
        """Return how to secure an incoming connection; ``is_tls`` says if it uses TLS.

        Returns None if this replica does not accept that kind of connection.
        """
        self.look()
        if not is_tls:
            keys, offered = self._without_tls, self._offered_keys
            if isinstance(keys, SharedKeys) and offered is not None:
                both: tuple[SharedKey, ...] = (*keys.keys, *offered.keys)
                keys = SharedKeys(tuple(dict.fromkeys(both)), keys.file)
            return None if keys is None else Way(keys)
        if self._tls is None or self._certificates is None:
            return None
        return Way(self._tls, self._certificates.accepting)

    def look(self) -> Credentials:
        """Reload the credential files if they changed. Called before each handshake."""
        self._recheck_flaw()
        if self._offered and self._certificates and self._certificates.has_ended:
            self.settle(CERTIFICATE)
        stamp, again_at_s = _stamp(self._files), self._look_again_at_s
        is_due = again_at_s is not None and again_at_s <= time.time()
        if stamp != self._stamp or is_due:
            self._stamp, self._look_again_at_s = stamp, None
            problem = "; ".join(self._read())
            # Call the private ``_accepts()``. The public ``accepts()`` would check the
            # files again, and could report a newer change of the files before we have
            # reported this change.
            self._on_read(problem, self._accepts())
        return self

    def is_changed_unseen(self) -> bool:
        """True if the files became readable or unreadable since they were loaded.

        This finds changes that ``stat`` does not show. For example, a changed ACL or a
        failing disk can make the files unreadable, so that the next restart would fail.
        This check reads the files and can take a while, so it may be called in a
        thread.
        """
        try:
            self._read_certificates()
            self._read_key()
        except ConfigError:
            return self._is_readable
        return not self._is_readable

    def read_again(self) -> None:
        """Read the credential files again, even if they look unchanged."""
        self._stamp = ()
        self.look()

    def _recheck_flaw(self) -> None:
        """Recheck a faulty certificate, whose validity period may have begun by now."""
        present, now_s = self._certificates, time.monotonic()
        if present is None or not present.flaw or now_s < self._recheck_flaw_at_s:
            return
        self._recheck_flaw_at_s = now_s + RECHECK_FLAW_S
        flaw = flaw_of(present.accepting, present.dialling)
        self._certificates = replace(present, flaw=flaw)

    def _read(self, *, is_start: bool = False) -> list[str]:
        """Load the certificate and key files; return the errors of the invalid ones."""
        problems: list[ConfigError] = []
        try:
            self._take_certificates(self._read_certificates())
        except ConfigError as error:
            problems.append(error)
        try:
            self._take_key(self._read_key(), is_start=is_start)
        except ConfigError as error:
            problems.append(error)
        self._is_readable = all(isinstance(one, _Refused) for one in problems)
        return [str(error) for error in problems]

    def _take_certificates(self, new: _Certificates | None) -> None:
        """Use a new certificate at once, or hold it back until peers have accepted it.

        Raises ConfigError if peers would refuse the new certificate while the old one
        is still good.
        """
        former = self._certificates
        self._offered = None
        if new is None or former is None or former.has_ended:
            self._certificates = new
        elif new.flaw and not former.flaw:
            assert self._tls is not None
            # Keep the old certificate for now, and read the files again when the old
            # certificate expires. From then on, the faulty new certificate is no worse
            # than the old one.
            self._look_again_at_s = former.lifetime.ends_s if former.lifetime else None
            raise _Refused(
                f"a replica with the CA file {self._tls.ca_file} refuses the"
                f" certificate in {self._tls.cert_file}: {new.flaw}"
            )
        elif new.own == former.own:
            self._certificates = new
        else:
            assert self._tls is not None
            dialling = client_context(self._tls, self._node_id)
            trust(dialling, former.authorities)
            former.also_trust(new)
            self._offered = _Offered(new, dialling)

    def _take_key(self, new: SharedKeys | NoSecurity | None, *, is_start: bool) -> None:
        former = self._without_tls
        self._offered_keys = None
        is_known = (
            is_start
            or not isinstance(new, SharedKeys)
            or not isinstance(former, SharedKeys)
            or new.keys[0] == former.keys[0]
        )
        if isinstance(new, SharedKeys) and not is_known:
            self._offered_keys = new
        else:
            self._without_tls = new

    def _read_certificates(self) -> _Certificates | None:
        tls = self._tls
        if tls is None:
            return None
        if self._key_file is not None and _are_missing(_files(tls, None)):
            if self._certificates is not None:
                raise ConfigError(
                    f"TLS certificate file {tls.cert_file} is gone, and so are its key"
                    " and CA file; the loaded ones stay in use until a restart"
                )
            return None
        accepting = server_context(tls, self._node_id)
        dialling = client_context(tls, self._node_id)
        try:
            own, authorities = tls.cert_file.read_bytes(), tls.ca_file.read_bytes()
        except OSError as error:
            raise ConfigError(f"{error.filename}: {error.strerror}") from error
        return _Certificates(
            accepting=accepting,
            dialling=dialling,
            lifetime=lifetime_of(own, authorities),
            own=own,
            authorities=authorities.decode("ascii", "ignore"),
            flaw=flaw_of(accepting, dialling),
        )

    def _read_key(self) -> SharedKeys | NoSecurity | None:
        file = self._key_file
        if file is None:
            return self._without_tls
        if _are_missing((file,)) and self._tls is not None:
            if self._certificates is not None:
                return None
            raise ConfigError(
                f"neither key file {file} nor TLS certificate file"
                f" {self._tls.cert_file} exists; make a key with `registry keygen`, or"
                " put the certificates there"
            )
        return SharedKeys(read_key_file(file, self._prefix), file)


def _files(tls: Tls | None, key_file: Path | None) -> tuple[Path, ...]:
    of_tls = () if tls is None else (tls.cert_file, tls.key_file, tls.ca_file)
    return of_tls if key_file is None else (*of_tls, key_file)


def _are_missing(files: tuple[Path, ...]) -> bool:
    """True if all files are missing. A file that we may not access is not missing."""
    for path in files:
        try:
            path.stat()
        except FileNotFoundError, NotADirectoryError:
            continue
        except OSError:
            return False
        return False
    return True


def _stamp(files: tuple[Path, ...]) -> Stamp:
    """Return a fingerprint that changes with the files' content and permissions.

    This calls ``stat`` directly on the event loop. The files are small and local, so
    the call needs no worker thread.
    """
    stamp: list[tuple[int, ...]] = []
    for path in files:
        try:
            status = path.stat()
        except OSError:  # The file is missing, or is being replaced.
            stamp.append(())
            continue
        content = (status.st_ino, status.st_mtime_ns, status.st_size)
        stamp.append((*content, status.st_mode, status.st_uid, status.st_gid))
    return tuple(stamp)
