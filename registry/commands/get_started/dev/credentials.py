"""The certificates and the token of `registry dev --secure`, in one private folder.

    ca.pem, ca.key, ID.pem, ID.key   as `registry certificate create` makes them
    admin.token                      the token for clients, with all permissions
    tokens/                          the replicas' folder of tokens

We write only tokens/dev.toml. `registry token create` adds to tokens/tokens.toml, so
the user's own tokens stay.
"""

import os
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path

from registry.commands.failures import CommandFailed
from registry.http.access import token_file
from registry.http.access.entries import TOKEN_PREFIX

LIFETIME = timedelta(days=365)
# Certificates are renewed this long before they expire, so the doctor never warns.
RENEW_WITHIN = timedelta(days=90)
TOKEN_NAME = "dev"


@dataclass(frozen=True, slots=True)
class Credentials:
    """The folder with the credentials. It need not exist before ``prepare``."""

    path: Path

    @property
    def ca_file(self) -> Path:
        return self.path / "ca.pem"

    @property
    def token_file(self) -> Path:
        return self.path / "admin.token"

    @property
    def tokens(self) -> Path:
        return self.path / "tokens"

    def replica_settings(self, node_id: str) -> dict[str, str]:
        """Return the settings that protect a replica's HTTP and Raft ports."""
        certificate, key = (str(self.path / f"{node_id}.{e}") for e in ("pem", "key"))
        return {
            "auth.tokens_file": str(self.tokens),
            "tls.cert_file": certificate,
            "tls.key_file": key,
            "cluster.raft_tls_cert_file": certificate,
            "cluster.raft_tls_key_file": key,
            "cluster.raft_tls_ca_file": str(self.ca_file),
        }

    def prepare(self, node_ids: Sequence[str]) -> None:
        """Make what is missing, and renew what expires soon. Raises CommandFailed."""
        try:
            for folder in (self.path, self.tokens):
                folder.mkdir(mode=0o700, exist_ok=True)
                folder.chmod(0o700)
            self._prepare_certificates(node_ids)
            self._prepare_token()
        except ValueError as error:
            raise CommandFailed(str(error)).with_hint(
                f"to get new certificates and a new token, delete {self.path}"
            ) from None
        except OSError as error:
            place = error.filename or self.path
            raise CommandFailed(f"{place}: {error.strerror}") from None

    def _prepare_certificates(self, node_ids: Sequence[str]) -> None:
        # Imported here, as it is slow to import and many runs do not need it.
        from registry.support.certificates.folder import Folder

        folder = Folder(self.path)
        # No extra host names are needed, as each certificate covers the loopback
        # addresses.
        folder.create(dict.fromkeys(node_ids, ()), LIFETIME)
        expiry = min(one.not_valid_after_utc for one in folder.replicas.values())
        if expiry < datetime.now(UTC) + RENEW_WITHIN:
            folder.renew(LIFETIME)
        folder.save()

    def _prepare_token(self) -> None:
        kept = self.token_file.read_bytes() if self.token_file.exists() else b""
        token = kept.decode(errors="replace").strip()
        if not token.startswith(TOKEN_PREFIX):
            token, _ = token_file.mint()
            _write_private(self.token_file, f"{token}\n")
        # Give the token the permission `backup`, too. The replicas refuse writes to the
        # key-value store as long as no token has that permission.
        entry = token_file.entry(TOKEN_NAME, {}, admin=True, backup=True)
        digest = token_file.digest_of(token).hex()
        _write_private(self.tokens / f"{TOKEN_NAME}.toml", entry % digest)


def _write_private(file: Path, text: str) -> None:
    flags = os.O_WRONLY | os.O_CREAT | os.O_TRUNC
    with open(os.open(file, flags, 0o600), "w", encoding="utf-8") as out:
        out.write(text)
