"""The responses about tokens. None of them contains the hash of a token's secret.

The request bodies are not defined here. They have the fields of a ``TokenEntry``, plus
the fields that `registry/protocols/native/messages/tokens.py` adds.
"""

from typing import Literal

from msgspec import Struct

from registry.wire.reading import Essential
from registry.wire.times import Time

# The bounds of one `POST /tokens/import`.
MAX_IMPORTED = 500
MAX_IMPORT_BYTES = 512 * 1024
DEFAULT_OVERLAP_S = 7 * 24 * 3600

Fate = Literal["imported", "present", "differs", "removed", "refused"]


class Token(Struct, kw_only=True, omit_defaults=True):
    """A token entry: a name, its permissions, and how its holder logs in.

    If the entry names a `certificate`, or accounts such as a `service_account`, the
    holder logs in with those. Otherwise the holder logs in with a secret.
    """

    name: Essential[str]
    id: Essential[str]
    source: Essential[Literal["cluster", "file"]]
    certificate: str = ""
    service_account: tuple[str, ...] = ()
    subject: tuple[str, ...] = ()
    group: tuple[str, ...] = ()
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
    # Unknown for an entry that is in a file, or was imported.
    created_at: Time | None = None
    created_by: str = ""
    expires_at: Time | None = None
    expired: bool = False
    # The time at which a rotation replaced this secret.
    replaced_at: Time | None = None
    last_used_at: Time | None = None
    # The members whose tokens files have this entry. Empty if all responding members
    # have it.
    only_at: tuple[str, ...] = ()


class TokenList(Struct, kw_only=True):
    """The token entries of the cluster and of all members' tokens files.

    They are sorted by name and id.
    """

    tokens: Essential[list[Token]]
    # The members that did not answer. The entries of their tokens files are therefore
    # missing from this response.
    unanswered: list[str]
    # Uses of tokens are tracked since this time. Earlier uses are not known.
    counted_since: Time | None
    # The tokens come from a backup, and no administrator has reviewed them.
    needs_review: bool
    next: str | None


class TokensConfirmed(Struct, kw_only=True):
    """The members at which a write to the tokens has not taken effect."""

    # The members that did not answer, or have not applied the write.
    unconfirmed: Essential[list[str]]
    # The members without a tokens file. They admit every client.
    without_tokens: list[str]
    # A member's tokens file may still admit the clients that this write affects. This
    # maps each such member to the names of some matching entries in its file.
    files: Essential[dict[str, list[str]]]


class TokenWritten(TokensConfirmed, kw_only=True, omit_defaults=True):
    """The cluster's entries for one token name after a write, oldest first."""

    tokens: Essential[list[Token]]
    # The number of entries that this request has removed.
    removed: int
    # Set after a removal. The accounts of the removed entries may also match other
    # tokens of the cluster, and can then still log in. This names some of those tokens.
    also_admitted_as: list[str] = []
    # The new secret. No later response includes it.
    secret: str | None = None


class ImportedToken(Struct, omit_defaults=True):
    """What `POST /tokens/import` did with one token entry."""

    name: str
    fate: Essential[Fate]
    # Why the entry was refused.
    detail: str = ""


class TokensImported(TokensConfirmed, kw_only=True):
    """The token entries of a `POST /tokens/import`, in the order of the request."""

    entries: Essential[list[ImportedToken]]
