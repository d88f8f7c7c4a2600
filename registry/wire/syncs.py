"""The responses for syncs and links."""

from enum import StrEnum
from typing import Annotated, Any

from msgspec import UNSET, Struct, UnsetType

from registry.model import Status
from registry.wire.findings import Finding
from registry.wire.reading import Essential, if_missing
from registry.wire.times import Time


class SyncState(StrEnum):
    """How far the copies of a sync can be trusted."""

    CURRENT = "current"
    # The sync ran with `--once`: no process follows the source, and no copy expires.
    APPLIED = "applied"
    # The sync runs, but cannot read its source, or a part of it.
    STALE = "stale"
    # No process sends reports for the sync. The copies stay until its lease ends.
    GONE = "gone"
    EXPIRED = "expired"


class Sync(Struct):
    """A sync. Its copies lag behind the source by at most `age_seconds`.

    Only a link has `datacenter`, `failover` and `order`.
    """

    name: str
    kind: str
    state: SyncState
    copies: int
    holder: str
    reported_at: Time
    age_seconds: int
    ttl_seconds: float
    source_error: str
    problems: list[str]
    problem_count: int
    findings: Essential[list[Finding]]
    datacenter: str | UnsetType = UNSET
    failover: list[str] | UnsetType = UNSET
    order: int | UnsetType = UNSET


# A link includes all fields of this struct in the digest by which it detects that a
# copy has changed. So if you add a field, the digests change, and links will rewrite
# every copy that has the new field.
class ExportedInstance(Struct):
    """An instance, as a link from another datacenter reads it.

    - `registration` is like the body of `POST /register`, but has no checks.
    - `trouble` says why the instance is not listed. It is empty if the instance is
      listed.
    - `annotations` hold the data that is returned to clients of Consul's and Eureka's
      APIs.
    - `elected` is for an instance with the tag `leader`. It is true if an election has
      added that tag.
    - `held_back` is true if the instance's version is rolled back or retired.
    """

    service_id: Essential[str]
    registration: Essential[dict[str, Any]]
    status: Essential[Status]
    trouble: Essential[str]
    annotations: Essential[dict[str, str]]
    # Replicas of version 0.4.0 send neither `elected` nor `held_back`.
    elected: bool | UnsetType = UNSET
    held_back: bool | UnsetType = UNSET


class ExportedAddress(Struct):
    """All instances that a service has at an address now; perhaps none."""

    name: Essential[str]
    host: Essential[str]
    port: Essential[int]
    instances: Essential[list[ExportedInstance]]


class Export(Struct):
    """One page of the addresses that a link reads from this datacenter.

    - `cursor` is what the client sends to get the next page.
    - `first` is true if the whole list starts over with this page.
    - `rewound` is true if this cluster has lost changes that the client had already
      received.
    - `complete` is true if the client has everything once it has read this page.
    - `denied` has the requested patterns for which the token may not discover any
      matching service.
    """

    cluster_id: Essential[str]
    datacenter: Essential[str]
    cursor: Essential[str]
    first: Essential[bool]
    rewound: Essential[bool]
    complete: Essential[bool]
    denied: Essential[list[str]]
    addresses: Essential[list[ExportedAddress]]


class Syncs(Struct):
    """One part of the list of syncs. The list is sorted by name."""

    syncs: Essential[list[Sync]]
    next: str | UnsetType = UNSET


class SyncTerm(Struct):
    """The response to a sync's report. It says whether this process may write.

    Only one process at a time holds a sync.

    - `term` is the number that this process must send with its writes. It is 0 if
      another process holds the sync.
    - `checksum` lets the process notice that the copies have changed. It is the sum of
      the CRC-32 of `SERVICE_ID DIGEST` over the sync's copies. Like the list of copies,
      it leaves out services that the client may not register. If any are left out,
      `problems` says so.
    - `keeps_machines` is false if the replica ignores the field `machine` of a copy.
    - `names_checksum` changes when the sync's reserved names change. It is null while
      the cluster cannot reserve names.
    """

    term: Essential[int]
    holder: Essential[str]
    checksum: Essential[int]
    problems: list[str]
    keeps_machines: bool
    names_checksum: int | None


class ReservedName(Struct):
    """A name and the namespace that owns it. An empty `owner` means a free name."""

    service_name: Essential[str]
    owner: Essential[str]


class ReservedNames(Struct):
    """One part of the list of a sync's reserved names.

    Names that the client may not use are left out.
    """

    names: Essential[list[ReservedName]]
    next: str | UnsetType = UNSET


class NamesReserved(Struct):
    """The result of reserving names. `problems` says if a limit was reached."""

    problems: list[str]


class SyncRemoved(Struct):
    """The number of copies that ended with the sync."""

    name: str
    removed: Essential[int]


class Copy(Struct, frozen=True, gc=False):
    """A registration that a sync maintains on behalf of an instance.

    `leader` is present if the copy comes from a link and has the tag `leader`. It holds
    that copy's `registration`, `status` and `annotations`.
    """

    service_id: Essential[str]
    service_name: Essential[str]
    host: Essential[str]
    port: Essential[int]
    origin: Essential[str]
    digest: Essential[str]
    # Replicas of version 0.3.0 send neither `trouble` nor `machine`. These fields then
    # stay UNSET, because an empty value would be mistaken for a real one.
    trouble: Annotated[str | UnsetType, if_missing(UNSET)]
    machine: Annotated[tuple[str, ...] | UnsetType, if_missing(UNSET)]
    waiting: bool
    leader: dict[str, Any] | UnsetType = UNSET


class Copies(Struct):
    """One part of the list of a sync's copies. The list is sorted by id."""

    copies: Essential[list[Copy]]
    next: str | UnsetType = UNSET


class CopyRemark(Struct):
    """The registry's remark about a copy that is refused, `waiting` or has warnings.

    `waiting` is true if the instance has also registered itself. The registry stores
    the copy, but does not list it while the instance's own registration exists. If
    `waiting` is not true and the remark has a `code`, the copy was refused.
    """

    service_id: Essential[str]
    waiting: bool | UnsetType = UNSET
    code: str | UnsetType = UNSET
    detail: str | UnsetType = UNSET
    warnings: list[str] | UnsetType = UNSET


class CopyRemarks(Struct):
    """The remarks about copies. Copies without a remark were accepted."""

    remarks: Essential[list[CopyRemark]]
