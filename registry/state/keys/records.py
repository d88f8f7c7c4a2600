"""What the store holds. These types are a stored format: new fields go to the end."""

from sys import intern

import msgspec
from msgspec.structs import replace

from registry.model import ServiceId
from registry.state.catalog.interning import shared_tags

# For ``quotas.memory_model``. The usual terms are part of its size of a session.
_TEXT_BYTES, _TIE_BYTES, _USUAL_TERMS_BYTES = 70, 400, 400


class Record(
    msgspec.Struct, frozen=True, gc=False, array_like=True, forbid_unknown_fields=True
):
    """The base of all records."""


class Pair(Record, frozen=True, gc=False):
    """A key with its value."""

    key: str
    value: bytes
    # A number of 64 bits that only clients interpret.
    flags: int
    # How often the key was locked since its last plain write.
    lock_count: int
    # The session that holds the key; empty if the key is not locked.
    session_id: str
    # Positions in the log.
    created_at: int
    modified_at: int

    def __repr__(self) -> str:
        """Leave out the value, which must never reach a log line or an error."""
        return f"Pair({self.key!r}, modified_at={self.modified_at})"

    @property
    def size_bytes(self) -> int:
        """The bytes that this pair counts towards the limit of the store."""
        return len(self.key.encode()) + len(self.value)


class Tie(Record, frozen=True, gc=False):
    """A session ends when this registration, or this check of it, fails or goes."""

    # The id of a registration, or of a machine's record.
    service_id: ServiceId
    # The id of a named check. If it is empty, the registration must be healthy.
    check_id: str = ""
    # For the lock of an election: this service must list the registration's instance.
    listed_in: str = ""


class Terms(Record, frozen=True, gc=False):
    """What a client has asked of its session."""

    # The session ends this long after its last renewal; 0 if it has no TTL.
    lasts_s: float = 0.0
    # After the session's end, its keys cannot be locked for this long.
    lock_delay_s: float = 0.0
    # At its end, its keys are deleted instead of released.
    deletes_keys: bool = False
    ties: tuple[Tie, ...] = ()
    # The name of the client's token. Empty: every client may use the session.
    owner: str = ""
    # No command of the log reads the following fields.
    name: str = ""
    node: str = ""
    ttl_text: str = ""
    node_checks: tuple[str, ...] = ()
    service_checks: tuple[str, ...] = ()
    checks: tuple[str, ...] = ()

    @property
    def extra_bytes(self) -> int:
        """Estimate how much more memory these terms take than usual ones."""
        checks = *self.node_checks, *self.service_checks, *self.checks
        texts = self.name, self.node, *checks, *(tie.check_id for tie in self.ties)
        size_bytes = sum([_TEXT_BYTES + len(text.encode()) for text in texts])
        return max(0, size_bytes + _TIE_BYTES * len(self.ties) - _USUAL_TERMS_BYTES)

    def shared(self) -> Terms:
        """Return equal terms that share the texts which most sessions repeat."""
        return replace(
            self,
            owner=intern(self.owner),
            node=intern(self.node),
            ttl_text=intern(self.ttl_text),
            node_checks=shared_tags(self.node_checks),
            checks=shared_tags(self.checks),
        )


class Session(Record, frozen=True, gc=False):
    """A session that has not ended."""

    id: str
    terms: Terms
    # Positions in the log.
    created_at: int
    renewed_at: int
    # Wall time, for people.
    created_ms: int

    @property
    def can_end(self) -> bool:
        """False if the session has neither a TTL nor a check, so it never expires."""
        return bool(self.terms.lasts_s or self.terms.ties)

    def may_be_used_by(self, client: str) -> bool:
        """``client`` is the name of a token, or empty for a client with all rights."""
        return not client or self.terms.owner in ("", client)


class NodeSession(Session, frozen=True, gc=False):
    """A session that ends when the machine ``terms.node`` leaves. Schema 13.

    It is a type and not a field, as older versions refuse a record with more fields.
    """


class LockDelay(Record, frozen=True, gc=False):
    """The keys of an ended session, which cannot be locked yet."""

    session_id: str
    # The position of the session's end; for a lock, that of its last renewal.
    ended_at: int
    lasts_s: float
    keys: tuple[str, ...]
    # Only for a lock: its last holder, and a ``LockEnd``.
    former: Session | None = None
    cause: str = ""
