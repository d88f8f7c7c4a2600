"""The responses of `why`, histories, registrations and refusals."""

from typing import Literal

from msgspec import UNSET, Struct, UnsetType, field

from registry.model import Status
from registry.state.catalog.causes.cause_kinds import CauseKind
from registry.support.names.addresses import AppProtocol
from registry.wire.findings import Finding
from registry.wire.instances import Drain, Explained, Registered
from registry.wire.machines import Machine
from registry.wire.reading import Essential
from registry.wire.states import ServiceHealth
from registry.wire.syncs import SyncState
from registry.wire.times import Time

# The maximum length of the query of `GET /why`.
MAX_QUERY_CHARS = 512
# `GET /why` names at most this many services at one address or host.
MAX_NAMES = 50
# `GET /why` has findings for at most this many ended registrations.
MAX_GONE = 10

Matched = Literal["service", "registration", "address", "host", "link", "nothing"]
# `registry.diagnosis.client_troubles` says what each code means.
TroubleCode = Literal[
    "not_offered",
    "ended_by_other",
    "keys_unknown_token",
    "keys_need_backup",
    "cluster_replaced",
]
EndReason = Literal["removed", "expired"]


class Transition(Struct, kw_only=True):
    """One change of a status, and its cause."""

    at: Time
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
    history: Essential[list[Transition]]


class Change(Transition):
    """One change of a status, and the service that it belongs to."""

    # This field comes first in the JSON, because the inherited fields are keyword-only.
    service_name: str


class Changes(Struct):
    """The last changes of all services, newest first."""

    history: list[Change]
    partial: bool | UnsetType = UNSET


class Lease(Struct):
    """How long a registration lives without a heartbeat or a passing check."""

    ttl_seconds: float
    last_heartbeat: Time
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
    # A lenient check replaces a check that the registry cannot run, such as a script,
    # with probes of the instance's ports. If it has a second probe, that probe is in
    # `http`, `tcp` or `grpc`, depending on its kind.
    http: str | UnsetType = UNSET
    tcp: str | UnsetType = UNSET
    grpc: str | UnsetType = UNSET


class Probe(Struct):
    """How one check is probed. `check_id` is empty for a check without an id.

    `body` is the beginning of its last failing response, if that is kept.
    """

    check_id: str
    kind: str
    interval_seconds: float
    timeout_seconds: float
    failures: int
    successes: int
    body: str | UnsetType = UNSET


class Living(Explained, kw_only=True):
    """A registration that has not ended.

    `check` describes its health check. It is null if all the registration's checks are
    named ones, which are in `checks`.
    """

    status: Essential[Status]
    service_name: Essential[str]
    cause: str
    cause_kind: CauseKind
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
    at: Time
    last_heartbeat: Time
    registered_at: Time
    revivable: bool
    sync: str | UnsetType = UNSET
    origin: str | UnsetType = UNSET
    client_id: str | UnsetType = UNSET


class Found(Registered, kw_only=True):
    """An instance that matches the query.

    `service_ids` is present if the instance has several registrations, the oldest
    first. `client_ids` has the ids by which the clients know these registrations, if
    those ids are different. `app_protocol` says how Envoy calls the instance.
    """

    probes: list[Probe] | UnsetType = UNSET
    service_ids: list[str] | UnsetType = UNSET
    client_ids: dict[str, str] | UnsetType = UNSET
    app_protocol: AppProtocol | UnsetType = UNSET


class Counts(Struct):
    """The number of instances that match the query."""

    instances: int
    healthy: int


class SharedAddress(Struct):
    """An address that several services have registered."""

    address: str
    services: list[str]


class Refusal(Struct, kw_only=True):
    """A write that the registry has refused.

    `name`, `service_id` and `host` are present if they could be read from the request.
    """

    at: Time
    peer: str | UnsetType = UNSET
    request: str
    name: str | UnsetType = UNSET
    service_id: str | UnsetType = UNSET
    host: str | UnsetType = UNSET
    code: str
    detail: str


class ClientTrouble(Struct, frozen=True, gc=False):
    """A recent problem with a client of Consul's API at this replica, and its count."""

    code: TroubleCode
    # The client's address.
    client: str
    # What the problem is about. For `not_offered`, it is the feature that the client
    # tried to use. For `ended_by_other`, it is the service whose registration was
    # ended. For `cluster_replaced`, it is the kind of request that was meant for
    # another cluster.
    subject: str
    # ``service_id`` is the id that has ended or is unknown. ``owner`` is the address of
    # the client that registered that id.
    service_id: str
    owner: str
    count: int


class IgnoredCheck(Struct, frozen=True, gc=False):
    """A registration whose check was ignored, and the warnings that it got."""

    name: str
    service_id: str
    text: str


class ReusedAddress(Struct, frozen=True, gc=False):
    """An instance of `name` that may be dead.

    The service `newer` now has the instance's address, so `newer` may be answering the
    instance's checks.
    """

    address: str
    name: str
    newer: str


class Refusals(Struct):
    """Refused writes, newest first. The other lists are for `registry doctor`."""

    refusals: list[Refusal]
    client_troubles: list[ClientTrouble] | UnsetType = UNSET
    ignored_checks: list[IgnoredCheck] | UnsetType = UNSET
    reused_addresses: list[ReusedAddress] | UnsetType = UNSET


class RefusedToken(Struct):
    """A token that was valid once, and some addresses that still send it.

    `name` is empty if the token was removed from the tokens file before this replica
    started. `clients` is empty unless you may discover every service.
    """

    name: str
    reason: EndReason
    clients: list[str]


class RefusedTokens(Struct):
    """The known tokens that this replica has refused in the last 150 seconds.

    `hidden` counts the refused tokens whose names you may not see.
    """

    tokens: Essential[list[RefusedToken]]
    hidden: int


class Replica(Struct):
    """The state of the replica that answers."""

    node_id: str
    role: str
    caught_up: bool
    index: int
    degraded: list[str]


class LinkState(Struct):
    """A link to another datacenter. Its copies were current `age_seconds` ago."""

    datacenter: str
    state: SyncState
    age_seconds: int


class Why(Struct):
    """The state of a service, registration, address or host, and what to try."""

    query: str
    matched: Essential[Matched]
    names: list[str]
    counts: Essential[Counts]
    findings: list[Finding]
    instances: Essential[list[Found]]
    drains: list[Drain]
    gone: list[Transition]
    history: list[Transition]
    shared_addresses: list[SharedAddress]
    refusals: list[Refusal]
    nearest: list[str]
    replica: Replica
    machines: list[Machine]
    client_troubles: list[ClientTrouble] | UnsetType = UNSET
    links: list[LinkState] | UnsetType = UNSET
    outages: list[Finding] | UnsetType = UNSET
    states: list[ServiceHealth] | UnsetType = UNSET
