"""The answers that explain: `why`, histories, registrations and refusals."""

from typing import Literal

from msgspec import UNSET, Struct, UnsetType, field

from registry.catalog.causes.cause_kinds import CauseKind
from registry.diagnosis.advice import Finding
from registry.diagnosis.why.why_links import LinkState
from registry.machines.listing import Usage
from registry.model import MetadataValue, Status
from registry.service_states.answers import ServiceHealth
from registry.wire.instances import (
    Drain,
    Instance,
    NamedCheck,
    Shown,
)
from registry.wire.times import Time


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
    at: Time
    last_heartbeat: Time
    registered_at: Time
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
    since: Time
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

    at: Time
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
