"""The responses about replicas, members, upgrades and access."""

from enum import StrEnum
from typing import Annotated, Literal

from msgspec import UNSET, Struct, UnsetType

from registry.wire.findings import Finding
from registry.wire.reading import Essential, if_missing
from registry.wire.times import Time

# The code that a replica reports in ``degraded`` if it has no contact with a leader.
LEADER_SILENT = "leader_silent"
# The value of ``disk_free_bytes`` for a read replica. Null would mean "cannot read its
# disk", and would make `registry doctor` of version 0.6.0 exit with 1.
NEEDS_NO_DISK = 2**53 - 1

HealthStatus = Literal["healthy", "starting", "stopping", "unhealthy"]
SnapshotReaders = Literal["backup", "discover", "anyone"]
# How replicas authenticate each other. A loopback connection is allowed to work without
# a certificate and without the Raft key.
Credential = Literal["certificate", "key"]
SecuredBy = Literal["certificate", "key", ""]


# The next two enums repeat some values that `cluster.status` defines. The command line
# needs those values, but must not import the package `cluster`.
class WaitingCode(StrEnum):
    """The values of ``Cluster.waiting_code`` that the diagnostics treat specially."""

    FOUNDING = "founding"
    LEADER = "leader"
    MORE_MEMBERS = "more_members"
    LEADER_WITH_LOG = "leader_with_log"


class TroubleCode(StrEnum):
    """The values in ``Member.trouble_codes`` that the diagnostics treat specially."""

    HELLO_REFUSED = "hello_refused"
    NOT_AUTHENTICATED = "not_authenticated"
    THEIR_CERTIFICATE = "their_certificate_refused"
    OUR_CERTIFICATE = "our_certificate_refused"
    CERTIFICATE_EXPIRED = "certificate_expired"


class SnapshotSaved(Struct):
    """The response to `POST /snapshot/saved`, which confirms that a backup is stored.

    The replica records that backup for its metrics.
    """

    status: Literal["saved"]


class Health(Struct, kw_only=True):
    """The state of the replica, and its instance counts.

    A count is null if it is not known yet.
    """

    status: HealthStatus
    registered_services: int | None
    healthy_services: int | None
    degraded: list[str] | UnsetType = UNSET


class Ready(Struct):
    """The replica can take requests."""

    status: Literal["ready"]
    degraded: list[str] | UnsetType = UNSET


class Member(Struct):
    """A member of the cluster, as the replica that answers sees it.

    - `trouble` says why the member cannot be reached, or why a new connection would
      fail. `trouble_codes` says the same in a machine-readable form.
    - `certificate_problem` is the part of `trouble` that says why a certificate is
      refused.
    - `secured_by` says how the connection to the member is authenticated.
    - `ip_address` is the address to which that connection leads.
    - `greeted` is true if the member has contacted this replica since this replica
      started.
    - `sync_p99_ms` is the 99th percentile of the member's fsync times in the last 5
      minutes.
    - `same_tokens` is true if the member has the same tokens and permissions as this
      replica.

    `same_tokens`, `version`, `sync_p99_ms` and `degraded` come from the member. They
    are empty or null while the member is silent, or if it does not send them.
    """

    node_id: Essential[str]
    http: str
    connected: bool
    index: int | None
    lag: int | None
    contact_age_ms: int | None
    trouble: str
    votes: Annotated[bool, if_missing(True)]
    raft: str
    schema: int | None
    secured_by: SecuredBy
    ip_address: str
    greeted: Annotated[bool | UnsetType, if_missing(UNSET)]
    version: str
    sync_p99_ms: float | None
    degraded: list[str] | None
    same_tokens: bool | None
    trouble_codes: list[str]
    certificate_problem: str


class ReadReplica(Member):
    """A read replica. `feeder` is the member that feeds it; empty while none does."""

    feeder: str


class PartlyReachable(Struct, frozen=True):
    """An instance that most replicas can reach, but the leader cannot."""

    name: str
    host: str
    port: int
    cause: str
    cause_kind: Literal["partly_reachable"] = "partly_reachable"


class ClusterFinding(Finding, frozen=True, gc=False):
    """A finding about one replica, or about the cluster if ``node_id`` is empty."""

    node_id: str = ""


class KeyUsage(Struct, frozen=True, gc=False):
    """The totals of the key-value store, and their limits."""

    keys: Essential[int]
    max_keys: Essential[int]
    size_bytes: Essential[int]
    max_size_bytes: Essential[int]
    # The number of sessions. After a session has ended, its keys cannot be locked again
    # for a while (Consul's "lock-delay"). The session still counts during that time.
    sessions: Essential[int]
    max_sessions: Essential[int]
    # Sessions without a TTL or a check.
    endless_sessions: int


class LockUsage(Struct, frozen=True, gc=False):
    """The number of locks and elections, and their limit.

    A lock is `delayed` while no client may take it, because its former holder may still
    be working. Both `held` and `delayed` locks count towards `max_locks`.
    """

    held: Essential[int]
    delayed: int
    max_locks: Essential[int]
    # True just after the cluster was restored from a backup. During that time it grants
    # no locks, because their former holders may still be working.
    all_delayed: bool


class ExpiringToken(Struct, frozen=True, gc=False):
    """A token in use, and its expiry. `replaced` is true if it has been rotated."""

    name: str
    at: Time
    replaced: bool


class TokenUsage(Struct, frozen=True):
    """A summary of the tokens that are stored in the cluster.

    `allowed_by_file` is true if this replica's tokens file allows such tokens to be
    used. `first_expiring` is sent only to administrators. `needs_review` is true after
    the cluster was restored from a backup.
    """

    entries: int
    share_used: float
    expiring: int
    first_expiring: list[ExpiringToken]
    allowed_by_file: Essential[bool]
    missing_issuers: list[str]
    needs_review: bool
    # When the most recently restored backup was saved.
    backup_saved_at: Time | None = None


class XdsPort(Struct, frozen=True, gc=False):
    """Where this replica listens for xDS over gRPC, and what a client needs there."""

    host: str
    port: int
    tls: bool
    needs_certificate: bool


class CpuLimit(Struct):
    """The replica's CPU limit.

    The kernel enforces the limit in short periods. `throttled_share` is the share of
    those periods, over the last 30 s, in which the replica reached the limit and was
    paused.
    """

    cores: float
    throttled_share: float


class LastBackup(Struct, frozen=True, gc=False):
    """The cluster's latest backup. `overdue` is true if regular backups stopped."""

    at: Time
    age_ms: int
    overdue: bool


class Cluster(Struct):
    """The cluster, as the replica that answers sees it.

    - `reasons` explains some of the codes in `degraded`: those that concern key files,
      tokens, certificates or a lagging replica.
    - `open` is true if clients on other machines need neither a token nor a
      certificate.
    - `raft_security` has the kinds of authentication that this replica accepts from the
      other replicas.
    - `client_address` is the address that this request came from.
    - `partly_reachable` is filled only by the leader.
    - `waiting_code` is the machine-readable form of `waiting_for`.
    - `outdated_peers` has the sorted ids of the voters that are missing from this
      replica's SERVICE_REGISTRY_PEERS, or have an outdated address there.
    - `non_members` has the ids of the replicas that keep connecting, but are not
      members.
    - `read_replicas` has the connected read replicas. They are not in `members`.
    - `key_store` and `locks` are null until the replica has caught up.

    If a read replica answers, `is_read_replica` is true, and `feeder` is the member
    from which it gets its changes. It always lists itself, and shows the other replicas
    as its feeder sees them. It needs no disk, so its `disk_free_bytes` is 2^53 - 1.

    A token that may not discover every service gets no `reasons`, `ip_address` or
    `locks`. Such a token gets `key_store` only if it may read a key.
    """

    node_id: str
    role: Literal["leader", "follower"]
    term: int
    leader: str | None
    index: int
    cluster_id: str
    epoch: int
    caught_up: Annotated[bool, if_missing(True)]
    contact_age_ms: int | None
    degraded: list[str]
    waiting_for: str
    members: Essential[list[Member]]
    version: str
    schema: int
    open: bool
    time_ms: Annotated[int | UnsetType, if_missing(UNSET)]
    disk_free_bytes: int | None
    sync_p99_ms: float | None
    partly_reachable: list[PartlyReachable]
    written_schema: int
    client_address: str
    raft_security: list[Credential]
    disk_free_inodes: int | None
    reasons: dict[str, str]
    findings: list[ClusterFinding]
    consul_agent_per_machine: bool
    tokens: Annotated[bool | UnsetType, if_missing(UNSET)]
    key_store: KeyUsage | None
    locks: LockUsage | None
    datacenter: str
    waiting_code: str
    outdated_peers: list[str]
    non_members: list[str]
    is_read_replica: bool
    feeder: str
    read_replicas: list[ReadReplica]
    xds: XdsPort | UnsetType = UNSET
    token_store: TokenUsage | UnsetType = UNSET
    cpu_limit: CpuLimit | UnsetType = UNSET
    last_backup: LastBackup | UnsetType = UNSET

    @property
    def hears_leader(self) -> bool:
        """True if the replica knows a leader, and has heard from it lately."""
        return bool(self.leader) and LEADER_SILENT not in self.degraded


class Activity(Struct):
    """Samples of the last minutes, oldest first.

    ``at`` is the time at which the newest sample ends. `requests` is the number of
    requests per second. `refused` is the rate of requests with a 4xx status, and
    `errors` is the rate of those with a 5xx status. Null means that the replica was
    paused. The percentiles leave out streams and blocking queries, and are also null if
    there was no request.
    """

    node_id: str
    every_seconds: int
    at: Time
    requests: list[float | None]
    refused: list[float | None]
    errors: list[float | None]
    p50_ms: list[float | None]
    p99_ms: list[float | None]


class Access(Struct):
    """The permissions of the client. If `admin` is true, it may do everything.

    Each list says what a permission applies to, as names or as prefixes that end in
    `*`. `lock` lists locks, `link` lists datacenters, and `read_keys` and `write_keys`
    list keys. The other lists name services.

    `page_writes` says why the web console may not make changes when it is opened at
    this address. It is empty if the console may make changes.
    """

    tokens: bool
    client: str
    admin: bool
    backup: bool
    register: list[str]
    discover: list[str]
    report: list[str]
    policy: list[str]
    lock: list[str]
    link: list[str]
    read_keys: list[str]
    write_keys: list[str]
    page_writes: str


class SnapshotAccess(Struct):
    """Who can download snapshots, and which secrets those clients could see.

    `readers` says who can download them:

    - `backup`: tokens with the permission `backup`.
    - `discover`: those tokens, and also tokens that may discover all services.
      Snapshots then lack the keys of the key-value store, and `keys_left_out` counts
      those keys.
    - `anyone`: every client.

    `exposed` names up to 10 services whose checks may contain secrets, because they
    have headers, a body, a password or a query. It is empty if `readers` is `backup`.
    """

    readers: SnapshotReaders
    exposed: list[str]
    keys_left_out: int


class Roster(Struct):
    """The members after a change. Those in ``joining`` do not vote yet."""

    epoch: int
    members: list[str]
    joining: list[str]


class RosterAfterAdding(Roster):
    """The members after a change.

    ``trouble`` says why the added replica cannot join now.
    """

    trouble: str | UnsetType = UNSET
    trouble_code: str | UnsetType = UNSET


class Upgrade(Struct):
    """The state of a rolling upgrade.

    `understood` has the schema that each member understands, or null if the member is
    unreachable. `read_replicas` has the same for each connected read replica. `agreed`
    is false while a new cluster has not agreed on a schema, because it has not reached
    all its members yet.
    """

    written: Essential[int]
    agreed: Annotated[bool, if_missing(True)]
    understood: dict[str, int | None]
    pending: bool
    waits_for: list[str]
    brings: list[str]
    read_replicas: dict[str, int | None]
