"""The answers for syncs and links."""

from enum import StrEnum
from typing import Any

from msgspec import UNSET, Struct, UnsetType

from registry.model import Status
from registry.wire.findings import Finding
from registry.wire.times import Time


class SyncState(StrEnum):
    """How far the copies of a sync can be trusted."""

    CURRENT = "current"
    # By `--once`: no process follows the source, and the copies never expire.
    APPLIED = "applied"
    # It runs, but cannot read its source, or a part of it.
    STALE = "stale"
    # No process reports. The copies stay until the lease ends.
    GONE = "gone"
    EXPIRED = "expired"


class Sync(Struct):
    """A sync. Its copies show the source as it was `age_seconds` ago, or later.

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
    findings: list[Finding]
    datacenter: str | UnsetType = UNSET
    failover: list[str] | UnsetType = UNSET
    order: int | UnsetType = UNSET


class ExportedInstance(Struct):
    """An instance. `registration` is like the body of `POST /register`, without checks.

    `trouble` says why it is not listed; it is empty if it is. `annotations` hold what
    the clients of Consul and Eureka get back. With the tag `leader`, `elected` says
    whether an election has given it.
    """

    service_id: str
    registration: dict[str, Any]
    status: Status
    trouble: str
    annotations: dict[str, str]
    elected: bool | UnsetType = UNSET


class ExportedAddress(Struct):
    """All instances that a service has at an address now; perhaps none."""

    name: str
    host: str
    port: int
    instances: list[ExportedInstance]


class Export(Struct):
    """A page of addresses. The next request sends its `cursor`.

    With `first`, the whole list begins again. With `rewound`, the cluster has lost
    changes that the cursor had seen. Once a page is `complete`, the reader has
    everything. `denied` has the patterns of which the token may discover nothing.
    """

    cluster_id: str
    datacenter: str
    cursor: str
    first: bool
    rewound: bool
    complete: bool
    denied: list[str]
    addresses: list[ExportedAddress]


class Syncs(Struct):
    """A page of syncs, by name."""

    syncs: list[Sync]
    next: str | UnsetType = UNSET


class SyncTerm(Struct):
    """The term in which this process writes; 0 while another one holds the sync.

    `checksum` is the sum of the CRC-32 of `SERVICE_ID DIGEST` of its copies. Like the
    list of copies, it leaves out services that the client may not register. `problems`
    then says so. Without `keeps_machines`, the replica ignores the `machine` of a copy.
    `names_checksum` changes with its reserved names; it is null until the upgrade to
    0.4.0 is finalized.
    """

    term: int
    holder: str
    checksum: int
    problems: list[str]
    keeps_machines: bool
    names_checksum: int | None


class ReservedName(Struct):
    """A name and the namespace that owns it. An empty `owner` means a free name."""

    service_name: str
    owner: str


class ReservedNames(Struct):
    """A page of a sync's reserved names, without those that the client may not use."""

    names: list[ReservedName]
    next: str | UnsetType = UNSET


class NamesReserved(Struct):
    """`problems` says if some names found no room."""

    problems: list[str]


class SyncRemoved(Struct):
    """The number of copies that ended with the sync."""

    name: str
    removed: int


class Copy(Struct):
    """A registration that a sync keeps.

    If a link's copy has the tag `leader`, that field has its `registration`, `status`
    and `annotations`.
    """

    service_id: str
    service_name: str
    host: str
    port: int
    origin: str
    digest: str
    trouble: str
    machine: list[str]
    waiting: bool
    leader: dict[str, Any] | UnsetType = UNSET


class Copies(Struct):
    """A page of a sync's copies, by id."""

    copies: list[Copy]
    next: str | UnsetType = UNSET


class CopyRemark(Struct):
    """A copy with a `code` was refused, unless it is `waiting`.

    One that is `waiting` is not listed while its instance has registered itself.
    """

    service_id: str
    waiting: bool | UnsetType = UNSET
    code: str | UnsetType = UNSET
    detail: str | UnsetType = UNSET
    warnings: list[str] | UnsetType = UNSET


class CopyRemarks(Struct):
    """The copies without a remark were accepted."""

    remarks: list[CopyRemark]
