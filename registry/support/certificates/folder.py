"""Manages a folder with a certificate authority and the replicas' certificates.

    ca.pem          the authorities that the cluster trusts; two during a change
    ca.key          the private key of the authority that signs
    old-ca.key      the former ca.key, after a change
    ID.pem, ID.key  the certificate and the private key of a replica

A file is a replica's certificate if an authority in ca.pem has signed it, and one of
its DNS names equals its file name without the suffix. Any other certificate in the
folder is never replaced.
"""

import os
import secrets
import tempfile
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime, timedelta
from itertools import permutations
from pathlib import Path

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives.serialization import Encoding, load_pem_private_key

from registry.support.certificates.authority import (
    CERTIFICATE,
    KEY,
    alternative_name,
    alternative_names,
    new_authority,
    sign,
)
from registry.support.wording.enumerations import listed

CA_PEM, CA_KEY, OLD_KEY = "ca.pem", "ca.key", "old-ca.key"
LOOPBACK = ("localhost", "127.0.0.1", "::1")
_RESERVED_IDS = ("ca", "old-ca")
_CHANGE = "change the authority: docs/operations/certificates.md#change-the-authority"


class Folder:
    """A certificate folder. Changes stay in memory until ``save`` writes them.

    The methods raise ValueError or OSError.
    """

    def __init__(self, path: Path) -> None:
        """Read the certificates in the folder."""
        self._path = path
        self._changed: dict[str, bytes] = {}
        self.authorities = _certificates(self._read(CA_PEM))
        self.replicas: dict[str, x509.Certificate] = {}
        self.other_files: list[str] = []
        # Messages for the operator about the changes.
        self.notes: list[str] = []
        for file in sorted(set(path.glob("*.pem")) - {path / CA_PEM}):
            found = _certificates(self._read(file.name))
            if (
                found
                and any(_has_signed(one, found[0]) for one in self.authorities)
                and x509.DNSName(file.stem) in alternative_names(found[0])
            ):
                self.replicas[file.stem] = found[0]
            else:
                self.other_files.append(file.name)

    def create(self, hosts: Mapping[str, Sequence[str]], life: timedelta) -> None:
        """Give each replica id in ``hosts`` a certificate for that id's hosts.

        A replica that already has a certificate keeps the names in it.
        """
        self._require_free(list(hosts))
        names = {one: alternative_names(held) for one, held in self.replicas.items()}
        for node_id, own in hosts.items():
            # Always add the id as a DNS name, even if it looks like an IP address,
            # because replicas compare the id with the DNS names as exact strings.
            wanted = [x509.DNSName(node_id), *map(alternative_name, (*own, *LOOPBACK))]
            names[node_id] = list(dict.fromkeys(names.get(node_id, []) + wanted))
        for one, other in permutations(names, 2):
            if {one, other} & hosts.keys() and x509.DNSName(other) in names[one]:
                raise ValueError(
                    f"{one} could pose as the replica {other}, as that id is a name in"
                    " its certificate. Choose another id, or the host's full name"
                )
        if not (self._exists(CA_PEM) or self._exists(CA_KEY)):
            self._make_authority()
        self._signer()
        former = [set(alternative_names(one)) for one in self.replicas.values()]
        shared = set.intersection(*former) if len(former) > 1 else set()
        for node_id in hosts:
            if not self._is_complete(node_id, names[node_id]):
                self._sign(node_id, names[node_id], life)
            if lacking := sorted(str(n.value) for n in shared - set(names[node_id])):
                self.notes.append(
                    f"{node_id}.pem lacks names that all other replicas have. To add"
                    f" them, repeat the command with `--name {','.join(lacking)}`"
                )

    def renew(self, life: timedelta) -> None:
        """Give each replica a new private key and certificate, with the same names."""
        self._signer()
        self._require_replicas()
        for node_id, former in self.replicas.items():
            self._sign(node_id, alternative_names(former), life)

    def add_authority(self) -> None:
        """Create a new signing authority.

        This works even if the old authority has expired, or its private key is lost.
        """
        self._require_authority()
        signer = self._owner_of_key()
        if signer and _has_signed(signer, signer) and len(self.authorities) > 1:
            raise ValueError(
                f"{CA_PEM} holds several authorities already. Finish the steps to"
                f" {_CHANGE}"
            )
        if former_key := self._read(CA_KEY):
            self._changed[OLD_KEY] = former_key
        self._make_authority()

    def remove_old_authority(self) -> None:
        """Remove all authorities from ca.pem except the one that signs.

        The remaining authority must have signed the certificates of all replicas.
        """
        signer = self._signer()
        if len(self.authorities) == 1 or not _has_signed(signer, signer):
            # There is nothing to remove if ca.pem has only one authority. If the signer
            # is an intermediate authority, it needs the rest of its chain, so keep
            # that.
            return
        self._require_replicas()
        if old := [n for n, c in self.replicas.items() if not _has_signed(signer, c)]:
            raise ValueError(
                f"the old authority is still needed for {listed(old)}. Run `registry"
                " certificate renew`, and give the replicas their new files first"
            )
        self._changed[CA_PEM] = signer.public_bytes(Encoding.PEM)

    def describe(self, node_id: str) -> str:
        """Return the expiry date and the names of a replica's certificate."""
        certificate = self.replicas[node_id]
        names = [str(name.value) for name in alternative_names(certificate)]
        return f"valid until {_last_day(certificate)} for {listed(names)}"

    def save(self) -> list[str]:
        """Write the changed files, and return their names.

        All files are complete before the first one is replaced, so a full disk changes
        nothing.
        """
        with tempfile.TemporaryDirectory(dir=self._path, prefix=".new-") as staging:
            for name, content in self._changed.items():
                with Path(staging, name).open("wb") as out:
                    os.fchmod(out.fileno(), 0o600 if name.endswith(".key") else 0o644)
                    out.write(content)
                    out.flush()
                    os.fsync(out.fileno())
            for name in self._changed:
                Path(staging, name).replace(self._path / name)
        return list(self._changed)

    def _require_free(self, ids: Sequence[str]) -> None:
        # Compare in lower case, as some file systems ignore letter case.
        taken = {one.lower(): one for one in (*_RESERVED_IDS, *self.replicas)}
        for node_id in (one for one in ids if one not in self.replicas):
            if other := taken.get(node_id.lower()):
                raise ValueError(
                    f"the key of {node_id} would replace {other}.key: choose another id"
                )
            taken[node_id.lower()] = node_id
            for name in filter(self._exists, (f"{node_id}.pem", f"{node_id}.key")):
                raise ValueError(
                    f"{name} exists, but belongs to no certificate for {node_id} from"
                    f" {CA_PEM}. Bring back the missing files, or move {name} away"
                )

    def _require_authority(self) -> None:
        if not self._exists(CA_PEM):
            raise ValueError(
                f"{self._path} has no {CA_PEM}. Run this in the folder that holds the"
                f" cluster's {CA_PEM} and {CA_KEY}"
            )
        if not self.authorities:
            raise ValueError(f"{CA_PEM} is damaged, or is not in PEM format")

    def _require_replicas(self) -> None:
        if not self.replicas:
            raise ValueError(
                f"{self._path} has no replica's certificate from {CA_PEM}. Make them"
                " with `registry certificate create ID=HOST …`"
            )

    def _owner_of_key(self) -> x509.Certificate | None:
        # If an authority's certificate was reissued, ca.pem may have two certificates
        # for the same private key. Take the one that expires last.
        owners = [a for a in self.authorities if _is_key_of(a, self._read(CA_KEY))]
        return max(owners, key=lambda one: one.not_valid_after_utc, default=None)

    def _signer(self) -> x509.Certificate:
        self._require_authority()
        signer = self._owner_of_key()
        if signer is None:
            flaw = (
                f"{CA_KEY} is not the key of {CA_PEM}, or has a password"
                if self._exists(CA_KEY)
                else f"{self._path} has {CA_PEM} but no {CA_KEY}"
            )
            raise ValueError(
                f"{flaw}. Run this where the authority's key is. If the key is lost,"
                f" {_CHANGE}"
            )
        if signer.not_valid_after_utc <= datetime.now(UTC):
            raise ValueError(f"{CA_PEM} expired on {_last_day(signer)}, so {_CHANGE}")
        return signer

    def _make_authority(self) -> None:
        # Clients look an authority up by its name, so each authority gets a unique
        # name.
        made = new_authority(f"registry-ca {secrets.token_hex(4)}")
        self.authorities[:0] = _certificates(made[CERTIFICATE])
        bundle = b"".join(one.public_bytes(Encoding.PEM) for one in self.authorities)
        self._changed |= {CA_PEM: bundle, CA_KEY: made[KEY]}

    def _is_complete(self, node_id: str, names: Sequence[x509.GeneralName]) -> bool:
        held = self.replicas.get(node_id)
        return (
            held is not None
            and set(names) <= set(alternative_names(held))
            and held.not_valid_after_utc > datetime.now(UTC)
            and _is_key_of(held, self._read(f"{node_id}.key"))
        )

    def _sign(
        self, node_id: str, names: Sequence[x509.GeneralName], life: timedelta
    ) -> None:
        signer, until = self._signer(), datetime.now(UTC) + life
        pair = {CERTIFICATE: signer.public_bytes(Encoding.PEM), KEY: self._read(CA_KEY)}
        try:
            made = sign(pair, node_id, names, until)
        except ValueError:  # `_signer` has ruled out the other causes.
            raise ValueError(f"{CA_KEY} must be an RSA or ECDSA key") from None
        (self.replicas[node_id],) = _certificates(made[CERTIFICATE])
        self._changed[f"{node_id}.pem"] = made[CERTIFICATE]
        self._changed[f"{node_id}.key"] = made[KEY]
        if (until - signer.not_valid_after_utc).days > 0:
            self.notes.append(
                f"the authority expires on {_last_day(signer)}, and its certificates"
                f" expire with it. Before that day, {_CHANGE}"
            )

    def _exists(self, name: str) -> bool:
        return name in self._changed or os.path.lexists(self._path / name)

    def _read(self, name: str) -> bytes:
        try:
            return self._changed.get(name) or (self._path / name).read_bytes()
        except FileNotFoundError:
            return b""


def _certificates(pem: bytes) -> list[x509.Certificate]:
    try:
        return x509.load_pem_x509_certificates(pem)
    except ValueError, x509.InvalidVersion:
        return []


def _has_signed(authority: x509.Certificate, certificate: x509.Certificate) -> bool:
    try:
        certificate.verify_directly_issued_by(authority)
    except InvalidSignature, TypeError, UnsupportedAlgorithm, ValueError:
        return False
    return True


def _is_key_of(certificate: x509.Certificate, pem: bytes) -> bool:
    try:
        return load_pem_private_key(pem, None).public_key() == certificate.public_key()
    except TypeError, UnsupportedAlgorithm, ValueError:
        return False


def _last_day(certificate: x509.Certificate) -> str:
    return certificate.not_valid_after_utc.date().isoformat()
