"""The records in the key store. They are a stored format: add new fields last."""

from sys import intern

import msgspec
from msgspec.structs import replace

from registry.model import ServiceId
from registry.state.catalog.interning import shared_tags

# Estimates of memory use, for ``quotas.memory_model``: the overhead of one string, the
# size of one ``Tie``, and the size of typical session settings (``Terms``). The model
# already counts typical settings for each session, so ``Terms.extra_bytes`` subtracts
# their size.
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
    # How often the key has been locked since it was last written without a lock.
    lock_count: int
    # The session that holds the key; empty if the key is not locked.
    session_id: str
    # The log positions of the key's creation and of its last change.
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
    """A registration or check whose failure or removal ends a session."""

    # The id of the registration that the session depends on. If the session depends on
    # a machine, this is the id of the machine's record in the catalog.
    service_id: ServiceId
    # The id of the named check that the session depends on. If this is empty, the
    # session depends on the health of the registration as a whole.
    check_id: str = ""
    # A service name, which is set if the session is the lock of an election. The holder
    # can keep that lock only while its instance is listed in this service.
    listed_in: str = ""


class Terms(Record, frozen=True, gc=False):
    """The settings that a client has requested for its session."""

    # The session ends this long after its last renewal; 0 if it has no TTL.
    lasts_s: float = 0.0
    # After the session's end, its keys cannot be locked for this long.
    lock_delay_s: float = 0.0
    # If true, the session's keys are deleted at its end instead of released.
    deletes_keys: bool = False
    ties: tuple[Tie, ...] = ()
    # The name of the client's token. Empty: every client may use the session.
    owner: str = ""
    # No command handler reads the following fields.
    name: str = ""
    node: str = ""
    ttl_text: str = ""
    node_checks: tuple[str, ...] = ()
    service_checks: tuple[str, ...] = ()
    checks: tuple[str, ...] = ()

    @property
    def extra_bytes(self) -> int:
        """Estimate how much more memory these settings take than typical ones."""
        checks = *self.node_checks, *self.service_checks, *self.checks
        texts = self.name, self.node, *checks, *(tie.check_id for tie in self.ties)
        size_bytes = sum([_TEXT_BYTES + len(text.encode()) for text in texts])
        return max(0, size_bytes + _TIE_BYTES * len(self.ties) - _USUAL_TERMS_BYTES)

    def shared(self) -> Terms:
        """Return equal terms with interned strings, since most sessions repeat them."""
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
    # The log positions of the session's creation and of its last renewal.
    created_at: int
    renewed_at: int
    # Wall time, for display only.
    created_ms: int

    @property
    def can_end(self) -> bool:
        """False if the session has neither a TTL nor a check, so it never expires."""
        return bool(self.terms.lasts_s or self.terms.ties)

    def may_be_used_by(self, client: str) -> bool:
        """True if the client may use this session.

        ``client`` is the name of a token, or empty for a client with all permissions.
        """
        return not client or self.terms.owner in ("", client)


class NodeSession(Session, frozen=True, gc=False):
    """A session that ends when its machine leaves the registry.

    ``terms.node`` names the machine. This kind of session exists since schema 13. It is
    a subclass and not a field of ``Session``, because older versions refuse a record
    with more fields.
    """


class LockDelay(Record, frozen=True, gc=False):
    """The keys that an ended session held. They cannot be locked again yet."""

    session_id: str
    # The log position of the session's end. For a lock of our own API (not a Consul
    # lock), it is the position of the lock's last renewal instead.
    ended_at: int
    lasts_s: float
    keys: tuple[str, ...]
    # Only for a lock of our own API (not a Consul lock): the lock's last holder, and a
    # ``LockEnd`` that says why that holder lost the lock.
    former: Session | None = None
    cause: str = ""
