"""The response about recent audit records."""

from typing import Literal, get_args

from msgspec import Struct

from registry.wire.reading import Essential
from registry.wire.times import Time

# admin: changes that only administrators may make. operation: drains, policies and the
# like. write: all other changes, such as registrations, keys and locks.
AuditKind = Literal["admin", "operation", "write", "refusal"]
KINDS: tuple[AuditKind, ...] = get_args(AuditKind)
SHOWN_RECORDS = 100


class AuditRecord(Struct):
    """A change, or a refused request."""

    at: Time
    node_id: str
    kind: AuditKind
    who: str
    remote: str
    request: str
    # The HTTP status if the request made a change, or else the error code.
    result: str
    # The other fields of this record's log line. For example, ``of_name`` is the name
    # of the service that the request was about.
    details: dict[str, str]


class AuditCoverage(Struct):
    """Says which audit records of one replica are included in the list."""

    node_id: str
    # For each requested kind: the list has all matching records after this time.
    complete_after: dict[str, Time]
    started_at: Time
    # The number of refused requests, from all clients, that came too fast to be
    # recorded.
    refusals_left_out: int
    # False if the replica runs without tokens. It then records no changes of the kind
    # ``write``.
    has_tokens: bool
    # True if the list had no room for the replica's oldest matching records.
    is_cut: bool = False


class AuditList(Struct):
    """The recent audit records of all members, newest first."""

    records: Essential[list[AuditRecord]]
    replicas: list[AuditCoverage]
    # The members that did not answer.
    missing: Essential[list[str]]
    # Sentences that say what the list covers.
    notes: list[str]
