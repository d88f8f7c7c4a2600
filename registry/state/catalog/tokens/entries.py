"""One entry of the tokens file, or of the tokens that the cluster stores.

These structs are stored in the log and in snapshots, so they must stay compatible.
"""

import hashlib

import msgspec

# The prefixes of ``TokenEntry.identity``, one for each way to authenticate.
BY_SECRET, BY_CERTIFICATE, BY_ACCOUNT = "secret:", "certificate:", "account:"


def id_of(identity: str) -> str:
    """Return the ``TokenEntry.id`` of an identity."""
    return hashlib.sha256(identity.encode(errors="replace")).hexdigest()[:16]


class TokenEntry(
    msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True
):
    """How a client is recognized, and what it may do.

    It corresponds to one ``[[token]]`` table of the tokens file.
    """

    name: str
    sha256: str = ""
    # The name in the client's certificate. The cluster stores it as normalized by
    # ``certificate_name``.
    certificate: str = ""
    service_account: tuple[str, ...] = ()
    subject: tuple[str, ...] = ()
    issuer: str = ""
    register: tuple[str, ...] = ()
    discover: tuple[str, ...] = ()
    report: tuple[str, ...] | None = None
    policy: tuple[str, ...] = ()
    lock: tuple[str, ...] = ()
    link: tuple[str, ...] = ()
    read_keys: tuple[str, ...] = ()
    write_keys: tuple[str, ...] = ()
    backup: bool = False
    admin: bool = False
    per_second: float | None = None
    # Added in schema 15.
    group: tuple[str, ...] = ()

    @property
    def accounts(self) -> tuple[str, ...]:
        return self.service_account or self.subject or self.group

    @property
    def account_kind(self) -> str:
        """The name of the field that ``accounts`` comes from."""
        if self.service_account:
            return "service_account"
        return "group" if self.group else "subject"

    @property
    def is_for_strangers(self) -> bool:
        """True if the entry uses a wildcard that lets in a wide range of accounts.

        That is the case if its subject or group is just `*`, or if the namespace of a
        service account contains `*`.
        """
        namespaces = (each.partition("/")[0] for each in self.service_account)
        is_for_all = any(not each.strip("*") for each in self.subject + self.group)
        return is_for_all or any("*" in namespace for namespace in namespaces)

    @property
    def has_keys(self) -> bool:
        """True if the entry permits reading at least one key."""
        return self.admin or bool(self.read_keys or self.write_keys)

    @property
    def identity(self) -> str:
        """A unique identifier of the entry, which does not depend on its permissions.

        For a token with a secret, it contains the secret's SHA-256 digest.
        """
        if self.sha256:
            return BY_SECRET + self.sha256
        if self.certificate:
            return BY_CERTIFICATE + self.certificate
        # Groups were added in schema 15. They are unpacked at the end of the tuple, so
        # an entry without groups has the same hash, and thus the same identity, as
        # before.
        parts = self.name, self.issuer, self.service_account, self.subject, *self.group
        return BY_ACCOUNT + hashlib.sha256(msgspec.msgpack.encode(parts)).hexdigest()

    @property
    def id(self) -> str:
        """A short form of the identity, which administrators may see."""
        return id_of(self.identity)

    def without_permissions(self) -> TokenEntry:
        return TokenEntry(
            self.name,
            self.sha256,
            self.certificate,
            self.service_account,
            self.subject,
            self.issuer,
            group=self.group,
        )


class StoredToken(
    msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True
):
    """A token that the cluster stores. Each replica checks expiry by its own clock."""

    entry: TokenEntry
    # When the entry was created; 0 if unknown because it was imported.
    created_ms: int
    created_by: str = ""
    # When the token expires; 0 means never.
    expires_ms: int = 0
    # When a rotation replaced this secret; 0 if it was not rotated.
    replaced_ms: int = 0
    # The lifetime that was last set for this token. A rotation gives the new secret the
    # same lifetime. 0 means unlimited.
    life_ms: int = 0

    def has_expired(self, now_ms: float) -> bool:
        return 0 < self.expires_ms <= now_ms
