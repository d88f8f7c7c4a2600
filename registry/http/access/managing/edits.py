"""Computes the new entries of one token name for each kind of request. No I/O.

The edits are idempotent: a repeated request finds its secret among the entries, and
changes nothing.
"""

from collections.abc import Container, Mapping, Sequence

import msgspec
from msgspec.structs import replace

from registry.errors import InvalidField, TokenConflict, UnknownTokenName
from registry.http.access.entries import mistakes
from registry.state.catalog.tokens.entries import StoredToken, TokenEntry
from registry.support.wording.enumerations import listed
from registry.support.wording.redaction import redact

# The limits on the number and total size of the entries that have the same token name.
# All those entries must fit into one log command.
MAX_ENTRIES, MAX_NAME_BYTES = 200, 120_000
# The size limit of one entry. During a rotation the entry exists twice, with the old
# and the new secret, and both must fit into ``MAX_NAME_BYTES``.
MAX_ENTRY_BYTES = 50_000
# The size limit of an entry without its permissions. That part stays in the catalog
# after the entry is removed, as a record of the removal (a tombstone).
MAX_IDENTITY_BYTES = 1_000
_IDENTIFYING = (
    "name", "sha256", "certificate", "service_account", "subject", "group", "issuer",
)  # fmt: skip
PERMISSIONS = tuple(
    one for one in TokenEntry.__struct_fields__ if one not in _IDENTIFYING
)

Entries = Sequence[StoredToken]


def checked(entry: TokenEntry, issuers: Container[str]) -> TokenEntry:
    """Validate an entry like those in the tokens file, and check its size.

    Raises InvalidField.
    """
    name, encode = entry.name, msgspec.msgpack.encode
    if len(encode(entry)) > MAX_ENTRY_BYTES:
        found = [f"has over {MAX_ENTRY_BYTES} bytes: use patterns with *"]
    elif len(encode(entry.without_permissions())) > MAX_IDENTITY_BYTES:
        found = [f"has over {MAX_IDENTITY_BYTES} bytes without its rights: split it"]
    elif name != name.strip() or name in (".", "..") or {"{", "}"} & set(name):
        found = ["needs a name for URLs: no braces, no blank at an end, not . or .."]
    else:
        found = mistakes(entry, issuers)
    if found:
        raise InvalidField(redact(f"the token {'; '.join(found[:3])}"))
    return entry


def require_room(tokens: Entries) -> None:
    """Raise TokenConflict if these entries are too many or too large for one name."""
    size_bytes = len(msgspec.msgpack.encode(tokens))
    if len(tokens) > MAX_ENTRIES or size_bytes > MAX_NAME_BYTES:
        raise TokenConflict(
            f"a name may have {MAX_ENTRIES} entries and {MAX_NAME_BYTES} bytes: use"
            " more names, or end former secrets with `registry token remove"
            " --keep-newest`"
        )


def with_lifetime(token: StoredToken, life_ms: int, now_ms: int) -> StoredToken:
    """Start the token's lifetime anew. With ``life_ms`` 0, it never expires."""
    return replace(token, life_ms=life_ms, expires_ms=life_ms and now_ms + life_ms)


def created(present: Entries, new: StoredToken) -> Entries:
    """Return the entries of a token name after the token ``new`` is created.

    Raises TokenConflict if the name already has an entry that differs from ``new``,
    that has expired, or whose secret was replaced by a rotation.
    """
    for one in present:
        has_ended = one.replaced_ms or one.has_expired(new.created_ms)
        if has_ended or (one.entry, one.life_ms) != (new.entry, new.life_ms):
            raise TokenConflict(
                f"the cluster has a token {new.entry.name!r}: `registry token rotate`"
                " gives it a new secret, and `registry token change` other rights"
            )
    return present or [new]


def changed(
    token: StoredToken,
    permissions: Mapping[str, object],
    life_ms: int | None,
    now_ms: int,
) -> StoredToken:
    """Replace the given permissions of a token, and optionally its lifetime.

    ``token`` may be an old secret that a rotation has already replaced with a new one.
    The lifetime of such an old secret can be shortened, but not extended.
    """
    token = replace(token, entry=replace(token.entry, **permissions))
    if life_ms is not None and not token.replaced_ms:
        return with_lifetime(token, life_ms, now_ms)
    return _ending_by(token, now_ms + life_ms) if life_ms else token


def chosen(present: Entries, entry_id: str, what: str = "token") -> Entries:
    """Return the entry with this id, or all entries if the id is empty.

    Raises TokenConflict if the selected entries have different permissions.
    """
    found = [one for one in present if entry_id in ("", one.entry.id)]
    if not found:
        raise UnknownTokenName(
            f"the cluster has no such {what}: see `registry token list`. If its source"
            " is `file`, change it there:"
            " docs/operations/security.md#change-the-file-of-tokens"
        )
    if len({tuple(getattr(one.entry, r) for r in PERMISSIONS) for one in found}) > 1:
        raise TokenConflict(
            "the entries of this name have different rights, so choose one by its id:"
            f" {listed([one.entry.id for one in found], max_named=10)}"
        )
    return found


def rotated(
    present: Entries,
    new: StoredToken,
    overlap_ms: int,
    life_ms: int | None,
    entry_id: str,
) -> Entries:
    """Return a token's entries after a rotation, which replaces its secret.

    ``new`` has the new secret. It inherits the permissions of the secrets that it
    replaces, and also their lifetime unless ``life_ms`` is given. The replaced secrets
    stay valid for at most ``overlap_ms``. That limit also applies to the secrets that
    earlier rotations have replaced.
    """
    now_ms, sha256 = new.created_ms, new.entry.sha256
    current = [one for one in present if one.entry.sha256 and not one.replaced_ms]
    if any(one.entry.sha256 == sha256 for one in current):
        return present
    if any(one.entry.sha256 == sha256 for one in present):
        raise TokenConflict("a later rotation has replaced this secret")
    olds, kept = chosen(current, entry_id, "token with a current secret"), []
    for one in present:
        if one in olds or one.replaced_ms:
            one = replace(one, replaced_ms=one.replaced_ms or now_ms)
            one = _ending_by(one, now_ms + overlap_ms)
        if not (one.replaced_ms and one.has_expired(now_ms)):
            kept.append(one)
    new = replace(new, entry=replace(olds[-1].entry, sha256=sha256))
    life_ms = olds[-1].life_ms if life_ms is None else life_ms
    return [*kept, with_lifetime(new, life_ms, now_ms)]


def without_former_secrets(present: Entries) -> Entries:
    """Keep the newest secret, and all certificates and accounts."""
    newest = [one for one in present if one.entry.sha256][-1:]
    return [one for one in present if not one.entry.sha256 or one in newest]


def _ending_by(token: StoredToken, end_ms: int) -> StoredToken:
    return replace(token, expires_ms=min(token.expires_ms or end_ms, end_ms))
