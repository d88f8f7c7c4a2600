"""The types of all answers, for the OpenAPI document only.

The code that answers builds its JSON by hand, for speed and for the order of fields.
`test_openapi.py` compares the two. A field that is UNSET by
default may be missing.
"""

from collections.abc import Mapping
from datetime import datetime
from typing import Annotated, Any, Literal

from msgspec import UNSET, Meta, Struct, UnsetType, field

from registry.catalog.causes.cause_kinds import CauseKind
from registry.catalog.policies.policy import Retry
from registry.diagnosis.advice import Finding
from registry.diagnosis.cluster_findings import ClusterFinding
from registry.diagnosis.why.why_links import LinkState
from registry.keys.usage import KeyUsage
from registry.locks.usage import LockUsage
from registry.machines.listing import Usage
from registry.model import BreakerState, CheckState, MetadataValue, Status
from registry.ports import PartlyReachable
from registry.service_states.answers import ServiceHealth
from registry.service_states.verdict import HealthState
from registry.syncs.coordinator import SyncState

TEMPLATE = "#/components/schemas/{name}"


def reference(name: str) -> dict[str, str]:
    """Return the schema that refers to a type by its name."""
    return {"$ref": TEMPLATE.format(name=name)}


def named(schema: Mapping[str, object]) -> str:
    """Return the name of the type that a schema refers to, or an empty text."""
    return str(schema.get("$ref", "")).rpartition("/")[2]


class Problem(Struct, kw_only=True):
    """An error, as a problem document (RFC 9457)."""

    type: str
    title: str
    status: int
    detail: str
    code: str
    retry_safe: bool
    field: str | UnsetType = UNSET
    error_id: str | UnsetType = UNSET
    reasons: dict[str, int] | UnsetType = UNSET
    mistakes: list[str] | UnsetType = UNSET
    holder: str | UnsetType = UNSET
    fence: int | UnsetType = UNSET


class Written(Struct):
    """The new state of a registration."""

    service_id: str
    status: Literal["registered", "ok", "deregistered", "draining", "undrained"]


class SnapshotSaved(Struct):
    """The backup is recorded in this replica's metrics."""

    status: Literal["saved"]


class HostWritten(Struct):
    """The number of instances on the host that were changed.

    `none_healthy` has up to 100 of its services that have no healthy instance here. It
    is missing if the replica could not know them in time.
    """

    host: str
    drained: int | UnsetType = UNSET
    undrained: int | UnsetType = UNSET
    none_healthy: list[str] | UnsetType = UNSET
    none_healthy_count: int | UnsetType = UNSET


class Drain(Struct, kw_only=True):
    """An operator's order, or a maintenance, that keeps an instance off the list."""

    service_id: str | UnsetType = UNSET
    reason: str
    at: datetime | UnsetType = UNSET
    since: datetime | UnsetType = UNSET
    limit_seconds: float | UnsetType = UNSET


class NamedCheck(Struct):
    """A named check of an instance, and its result."""

    id: str
    name: str
    kind: str
    state: CheckState
    output: str
    since: datetime


class Shown(Struct, kw_only=True):
    """The fields of an instance in every answer. Port 0 means that it has no port."""

    service_id: str
    host: str
    port: int
    status: Status
    last_heartbeat: datetime
    breaker: BreakerState | UnsetType = UNSET
    metadata: dict[str, MetadataValue] | UnsetType = UNSET
    tags: list[str] | UnsetType = UNSET
    elected: bool | UnsetType = UNSET
    zone: str | UnsetType = UNSET
    weight: int
    version: str | UnsetType = UNSET
    health_endpoint: str | UnsetType = UNSET
    checks: list[NamedCheck] | UnsetType = UNSET
    registered_at: datetime
    generation: int
    separate: bool | UnsetType = UNSET
    sync: str | UnsetType = UNSET
    origin: str | UnsetType = UNSET
    datacenter: str | UnsetType = UNSET
    since: datetime | UnsetType = UNSET


class Instance(Shown, kw_only=True):
    """An instance. Cause, since and drain are there if the request has a `status`."""

    check: Annotated[Any, Meta(extra_json_schema=reference("Check"))] = UNSET
    cause: str | UnsetType = UNSET
    cause_kind: CauseKind | UnsetType = UNSET
    breaker_cause: str | UnsetType = UNSET
    drain: Drain | UnsetType = UNSET


class Service(Struct):
    """The instances of a service. An unknown name has an empty list."""

    service_name: str
    instances: list[Instance]


class OtherInstance(Instance, kw_only=True):
    """An instance as events show it: without `last_heartbeat`."""

    last_heartbeat: datetime | UnsetType = UNSET  # type: ignore[assignment]


class RoutedInstance(OtherInstance, kw_only=True):
    """An address. `others` has its further instances that a route or tag may select."""

    service_name: str
    index: int
    listed: bool
    protocol: str | UnsetType = UNSET
    others: list[OtherInstance] | UnsetType = UNSET


class Routing(Struct):
    """The policy has neither `breaker` nor defaults, and is null if nothing is left.

    `starting` has the milliseconds since each address in slow start became available.
    """

    service_name: str
    policy: dict[str, Any] | None
    starting: dict[str, int]
    instances: list[RoutedInstance]


class ServiceCounts(Struct):
    """The number of a service's instances, including those of `failed_over_to`.

    `barred` counts registrations that a name does not reach, because another token's
    service had it first. `barred_by` is the service that this name means in another
    letter case, or without its port.
    """

    service_name: str
    instances: int
    healthy: int
    barred: int | UnsetType = UNSET
    barred_by: str | UnsetType = UNSET
    datacenter: str | UnsetType = UNSET
    failed_over_to: str | UnsetType = UNSET


class Services(Struct):
    """Services, sorted by name. ``next`` is the ``after`` of the next page."""

    services: list[ServiceCounts]
    next: str | UnsetType = UNSET


class Targets(Struct):
    """One instance, in the format of Prometheus' ``http_sd_configs``."""

    targets: list[str]
    labels: dict[str, str]


class Transition(Struct, kw_only=True):
    """One change of a status, and its cause."""

    at: datetime
    service_id: str
    host: str
    port: int
    before: str = field(name="from")
    after: str = field(name="to")
    cause: str
    cause_kind: CauseKind
    index: int


class History(Struct):
    """The last changes of a service's instances, newest first."""

    service_name: str
    history: list[Transition]


class Change(Transition, kw_only=True):
    """One change of a status, and the service that it belongs to."""

    service_name: str


class Changes(Struct):
    """The last changes of all services, newest first."""

    history: list[Change]


class Lease(Struct):
    """How long a registration lives without a heartbeat or a passing check."""

    ttl_seconds: float
    last_heartbeat: datetime
    expired: bool
    renewed_index: int


class Plan(Struct):
    """How an instance is checked, with the defaults filled in."""

    kind: str
    path: str
    interval_seconds: float
    timeout_seconds: float
    failures: int
    successes: int
    expected_status: int
    lenient: bool | UnsetType = UNSET


class Probe(Struct):
    """How one check is probed. `check_id` is empty for a check without an id.

    `body` is the beginning of its last failing answer, if that is kept.
    """

    check_id: str
    kind: str
    interval_seconds: float
    timeout_seconds: float
    failures: int
    successes: int
    body: str | UnsetType = UNSET


class Living(Shown, kw_only=True):
    """A present registration. `check` is null if it has only named `checks`."""

    service_name: str
    cause: str
    cause_kind: CauseKind
    registrations: int
    client_id: str | UnsetType = UNSET
    instances_at_address: int | UnsetType = UNSET
    probes: list[Probe] | UnsetType = UNSET
    lease: Lease
    check: Plan | None
    drain: Drain | None


class Gone(Struct):
    """A registration that has ended. If it is `revivable`, a heartbeat revives it."""

    service_id: str
    service_name: str
    host: str
    port: int
    status: Literal["gone"]
    cause: str
    cause_kind: CauseKind
    at: datetime
    last_heartbeat: datetime
    registered_at: datetime
    revivable: bool
    sync: str | UnsetType = UNSET
    origin: str | UnsetType = UNSET
    client_id: str | UnsetType = UNSET


class Registered(Instance, kw_only=True):
    """A registration, with the status of its instance.

    `client_id` is there if its client knows it by another id, and
    `instances_at_address` if its service has several instances at that address.
    """

    service_name: str
    registrations: int
    client_id: str | UnsetType = UNSET
    instances_at_address: int | UnsetType = UNSET


class Registrations(Struct):
    """Registrations, sorted by id. ``next`` is the ``after`` of the next page."""

    service_name: str
    total: int
    registrations: list[Registered]
    next: str | UnsetType = UNSET


class MachineSummary(Struct):
    """A machine. `services` are those that its checks and its maintenance reach.

    `taken_off` counts the instances that it keeps out of the list.
    """

    name: str
    addresses: list[str]
    status: Status
    cause: str
    cause_kind: CauseKind
    services: list[str]
    instance_count: int
    taken_off: int


class ListedMachine(MachineSummary):
    """A machine in the list. `usage` is there with `hosts=true`."""

    usage: Usage | UnsetType = UNSET


class Machines(Struct):
    """Machines, sorted by name. ``next`` is the ``after`` of the next page."""

    machines: list[ListedMachine]
    next: str | UnsetType = UNSET


class MachineCheck(NamedCheck):
    """A check of a machine, the services that it reaches, and how it is probed."""

    services: list[str]
    interval_seconds: float | UnsetType = UNSET
    timeout_seconds: float | UnsetType = UNSET
    failures: int | UnsetType = UNSET
    successes: int | UnsetType = UNSET
    body: str | UnsetType = UNSET


class Maintenance(Struct):
    """A maintenance of a machine, and the services that it reaches."""

    reason: str
    since: datetime
    services: list[str]


class Machine(MachineSummary):
    """A machine with its checks and its maintenance."""

    metadata: dict[str, MetadataValue]
    checks: list[MachineCheck]
    maintenance: list[Maintenance]


class MachineWithInstances(Machine):
    """A machine with up to 1,000 of its instances, those with problems first."""

    instances: list[Registered]


class MachineWritten(Struct):
    """How many instances a maintenance reaches, or how many records are gone."""

    name: str
    instances: int | UnsetType = UNSET
    ended: int | UnsetType = UNSET
    removed: int | UnsetType = UNSET


class Found(Registered, kw_only=True):
    """An instance that the question is about.

    `service_ids` is there if it has several registrations, the oldest first.
    `client_ids` has the ids that their clients know, where those differ.
    """

    service_ids: list[str] | UnsetType = UNSET
    client_ids: dict[str, str] | UnsetType = UNSET
    probes: list[Probe] | UnsetType = UNSET


class Counts(Struct):
    """The number of instances that the question is about."""

    instances: int
    healthy: int


class SharedAddress(Struct):
    """An address that several services have registered."""

    address: str
    services: list[str]


class Refusal(Struct, kw_only=True):
    """A refused write, with the fields that could be read."""

    at: datetime
    peer: str | UnsetType = UNSET
    request: str
    name: str | UnsetType = UNSET
    service_id: str | UnsetType = UNSET
    host: str | UnsetType = UNSET
    code: str
    detail: str


class ClientTrouble(Struct):
    """What a client of Consul's API has done lately at this replica, and how often."""

    code: Literal[
        "not_offered", "ended_by_other", "keys_unknown_token", "keys_need_backup"
    ]
    client: str
    subject: str
    service_id: str
    owner: str
    count: int


class Refusals(Struct):
    """Refused writes, newest first. `client_troubles` is for `registry doctor`."""

    refusals: list[Refusal]
    client_troubles: list[ClientTrouble] | UnsetType = UNSET


class Replica(Struct):
    """The state of the replica that answers."""

    node_id: str
    role: str
    caught_up: bool
    index: int
    degraded: list[str]


class Why(Struct):
    """The state of a service, registration, address or host, and what to try."""

    query: str
    matched: Literal["service", "registration", "address", "host", "link", "nothing"]
    names: list[str]
    counts: Counts
    findings: list[Finding]
    instances: list[Found]
    machines: list[Machine]
    drains: list[Drain]
    gone: list[Transition]
    history: list[Transition]
    shared_addresses: list[SharedAddress]
    refusals: list[Refusal]
    nearest: list[str]
    replica: Replica
    outages: list[Finding] | UnsetType = UNSET
    states: list[ServiceHealth] | UnsetType = UNSET
    links: list[LinkState] | UnsetType = UNSET
    client_troubles: list[ClientTrouble] | UnsetType = UNSET


class Breaker(Struct):
    """The circuit breaker of an instance."""

    service: str
    service_id: str
    host: str
    port: int
    state: BreakerState
    cause: str
    cause_kind: CauseKind
    since: datetime | None
    ejections: int
    open_ms: int
    limit_ms: int
    until: datetime | None
    permits: dict[str, int]
    epoch: int


class Breakers(Struct):
    """Circuit breakers. ``next`` is the ``after`` of the next page."""

    breakers: list[Breaker]
    next: str | UnsetType = UNSET


class PickedInstance(Struct, kw_only=True):
    """The instance to call."""

    service_id: str
    host: str
    port: int
    weight: int
    breaker: BreakerState
    zone: str | UnsetType = UNSET
    version: str | UnsetType = UNSET
    tags: list[str] | UnsetType = UNSET
    metadata: dict[str, MetadataValue] | UnsetType = UNSET
    effective_weight: float | UnsetType = UNSET
    inflight: int | UnsetType = UNSET
    datacenter: str | UnsetType = UNSET


class Candidate(Struct, kw_only=True):
    """An instance, and why it could not have been picked."""

    service_id: str
    host: str
    port: int
    kept: bool
    reason: str | UnsetType = UNSET
    effective_weight: float | UnsetType = UNSET
    datacenter: str | UnsetType = UNSET


class Picked(Struct, kw_only=True):
    """One pick."""

    service: str
    index: int
    policy: str
    panic: bool
    failover_from: str | UnsetType = UNSET
    pick: str | UnsetType = UNSET
    lease_ms: int | UnsetType = UNSET
    trial: bool | UnsetType = UNSET
    report_to: str | UnsetType = UNSET
    instance: PickedInstance
    alternates: list[PickedInstance] | UnsetType = UNSET
    retry: Retry
    candidates: list[Candidate] | UnsetType = UNSET


_PICK = {
    "anyOf": [
        reference("Picked"),
        {
            "type": "object",
            "properties": {
                "service": {"type": "string"},
                "problem": reference("Problem"),
            },
            "required": ["problem"],
        },
    ]
}


class Picks(Struct):
    """The picks, or why they failed, in the order of the request."""

    picks: list[Annotated[object, Meta(extra_json_schema=_PICK)]]


class TrialPermit(Struct):
    """The permit for one trial call. It is empty if this replica has none now."""

    pick: str | UnsetType = UNSET
    lease_ms: int | UnsetType = UNSET
    host: str | UnsetType = UNSET
    port: int | UnsetType = UNSET


class Health(Struct, kw_only=True):
    """The state of the replica, and the numbers of instances.

    Null means not known yet.
    """

    status: Literal["healthy", "starting", "stopping", "unhealthy"]
    registered_services: int | None
    healthy_services: int | None
    degraded: list[str] | UnsetType = UNSET


class Ready(Struct):
    """The replica can take requests."""

    status: Literal["ready"]
    degraded: list[str] | UnsetType = UNSET


class Member(Struct):
    """A member, as the replica that answers sees it.

    `trouble` says why it cannot be reached, or why a new connection would fail.
    `secured_by` is what authenticates the connection, and `ip_address` is where the
    connection leads. `greeted` says whether the member has contacted this replica since
    its start. `sync_p99_ms` is the 99th percentile of its fsyncs in the last 5 minutes.
    `same_tokens` says whether another member has this replica's tokens and rights. It,
    `version`, `sync_p99_ms` and `degraded` are empty or null while the member is
    silent, or if it is too old to send them.
    """

    node_id: str
    http: str
    connected: bool
    index: int | None
    lag: int | None
    contact_age_ms: int | None
    trouble: str
    votes: bool
    raft: str
    schema: int | None
    greeted: bool
    secured_by: Literal["certificate", "key", ""]
    ip_address: str
    version: str
    sync_p99_ms: float | None
    degraded: list[str] | None
    same_tokens: bool | None


class Cluster(Struct):
    """The cluster, as the replica that answers sees it.

    `reasons` explains the codes in `degraded` that concern keys, tokens and
    certificates. `open` is true if other machines need neither a token nor a
    certificate. `raft_security` is what this replica accepts from its peers.
    `client_address` is where the request came from. Only the leader fills
    `partly_reachable`.

    `key_store` and `locks` are null until the replica has caught up. A token that may
    not discover every service gets no `reasons`, `ip_address` or `locks`, and gets
    `key_store` only if it may read a key.
    """

    node_id: str
    role: Literal["leader", "follower"]
    term: int
    leader: str | None
    index: int
    cluster_id: str
    epoch: int
    caught_up: bool
    contact_age_ms: int | None
    degraded: list[str]
    waiting_for: str
    written_schema: int
    members: list[Member]
    version: str
    schema: int
    open: bool
    time_ms: int
    disk_free_bytes: int | None
    sync_p99_ms: float | None
    partly_reachable: list[PartlyReachable]
    client_address: str
    raft_security: list[Literal["certificate", "key"]]
    disk_free_inodes: int | None
    reasons: dict[str, str]
    findings: list[ClusterFinding]
    consul_agent_per_machine: bool
    tokens: bool
    key_store: KeyUsage | None
    locks: LockUsage | None
    datacenter: str


class KeyFolder(Struct):
    """The keys that the client may read in a folder and below it."""

    name: str
    key_count: int
    size_bytes: int | UnsetType = UNSET


class KeyHolder(Struct):
    """The session that has locked a key."""

    id: str
    name: str
    node: str


class KeyName(Struct):
    """A key, with the size of its value."""

    name: str
    size_bytes: int
    holder: KeyHolder | UnsetType = UNSET


class Keys(Struct):
    """A page of folders and keys. `whole` is false if the token may hide some."""

    folders: list[KeyFolder]
    keys: list[KeyName]
    whole: bool
    next: str | UnsetType = UNSET


class KeySession(Struct):
    """A session. `owner` is the name of the token that has created it.

    It holds `key_count` keys. `keys` has the first ten that the client may read.
    """

    id: str
    name: str
    node: str
    owner: str
    ttl: str
    checks: list[str]
    endless: bool
    deletes_keys: bool
    created: datetime
    keys: list[str]
    key_count: int


class Sessions(Struct):
    """A page of sessions. It is empty for a client that may read no key."""

    sessions: list[KeySession]
    next: str | UnsetType = UNSET


class Activity(Struct):
    """Samples of the last minutes, oldest first. ``at`` is the end of the newest.

    Requests are per second: all, those with a 4xx, and those with a 5xx. Null means
    that the replica was paused. The percentiles leave out streams and blocking queries,
    and are also null if there was no request.
    """

    node_id: str
    every_seconds: int
    at: datetime
    requests: list[float | None]
    refused: list[float | None]
    errors: list[float | None]
    p50_ms: list[float | None]
    p99_ms: list[float | None]


class Access(Struct):
    """The rights of the client. With `admin`, it may do everything.

    Each list has names, or prefixes that end in `*`. `lock` names locks, `link` names
    datacenters, `read_keys` and `write_keys` name keys, and the others name services.
    `page_writes` says why the console may not write at this address, or is empty.
    """

    tokens: bool
    client: str
    admin: bool
    register: list[str]
    discover: list[str]
    report: list[str]
    policy: list[str]
    lock: list[str]
    link: list[str]
    read_keys: list[str]
    write_keys: list[str]
    backup: bool
    page_writes: str


class SnapshotAccess(Struct):
    """Who gets snapshots: tokens with `backup`, also those that may `discover` all
    services, or `anyone`.

    `exposed` names up to 10 services whose checks have headers, a body, a password or a
    query. It is empty if the readers are `backup`. `keys_left_out` counts the keys that
    snapshots lack if the readers are `discover`.
    """

    readers: Literal["backup", "discover", "anyone"]
    exposed: list[str]
    keys_left_out: int


class Roster(Struct):
    """The members after a change. Those in ``joining`` do not vote yet."""

    epoch: int
    members: list[str]
    joining: list[str]


class RosterAfterAdding(Roster):
    """The members after a change. ``trouble`` says why the new one cannot join now."""

    trouble: str | UnsetType = UNSET
    trouble_code: str | UnsetType = UNSET


class Upgrade(Struct):
    """The state of a rolling upgrade. Null stands for a member without contact.

    ``agreed`` is false in a new cluster that has not reached all members yet.
    """

    written: int
    agreed: bool
    understood: dict[str, int | None]
    pending: bool
    waits_for: list[str]
    brings: list[str]


class Dismissed(Struct):
    """A service whose problems were dismissed. `health` is its state afterwards.

    If it had no leader, it holds no more elections until an instance leads again. A
    service that lists instances may still have other problems.
    """

    service_name: str
    state: Literal["dismissed"]
    health: HealthState


class Sync(Struct):
    """A sync. Its copies show the source as it was `age_seconds` ago, or later.

    Only a link has `datacenter`, `failover` and `order`.
    """

    name: str
    kind: str
    state: SyncState
    copies: int
    holder: str
    reported_at: datetime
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
