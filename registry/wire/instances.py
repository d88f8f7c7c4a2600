"""The responses about registering, draining and listing instances."""

from typing import Annotated, Any, Literal

from msgspec import UNSET, Meta, Struct, UnsetType

from registry.model import BreakerState, CheckState, MetadataValue, Status
from registry.state.catalog.causes.cause_kinds import CauseKind
from registry.wire.reading import Essential, if_missing
from registry.wire.references import reference
from registry.wire.times import Time


class Written(Struct):
    """The new state of a registration."""

    service_id: str
    status: Literal["registered", "ok", "deregistered", "draining", "undrained"]


class HostWritten(Struct):
    """The result of draining or undraining a host.

    `drained` or `undrained` is the number of instances that were changed.
    `none_healthy` names those services of the host that now have no healthy instance in
    this registry, up to 100 of them. It is missing if the replica could not determine
    those services in time.
    """

    host: str
    drained: int | UnsetType = UNSET
    undrained: int | UnsetType = UNSET
    none_healthy: list[str] | UnsetType = UNSET
    none_healthy_count: int | UnsetType = UNSET


class Drain(Struct, kw_only=True):
    """A drain or a maintenance that keeps an instance off the list."""

    service_id: str | UnsetType = UNSET
    reason: str
    at: Time | UnsetType = UNSET
    since: Time | UnsetType = UNSET
    limit_seconds: float | UnsetType = UNSET


class NamedCheck(Struct):
    """A named check of an instance, and its result."""

    id: str
    name: str
    kind: str
    state: CheckState
    output: str
    since: Time


class Shown(Struct, kw_only=True):
    """The fields of an instance in every response. Port 0 means that it has no port."""

    service_id: str
    host: str
    port: int
    status: Status
    last_heartbeat: Time
    breaker: BreakerState | UnsetType = UNSET
    metadata: dict[str, MetadataValue] | UnsetType = UNSET
    tags: list[str] | UnsetType = UNSET
    elected: bool | UnsetType = UNSET
    zone: str | UnsetType = UNSET
    weight: Annotated[int, if_missing(1)]
    version: str | UnsetType = UNSET
    health_endpoint: str | UnsetType = UNSET
    check: Annotated[Any, Meta(extra_json_schema=reference("Check"))] = UNSET
    checks: list[NamedCheck] | UnsetType = UNSET
    registered_at: Time
    generation: int
    separate: bool | UnsetType = UNSET
    sync: str | UnsetType = UNSET
    origin: str | UnsetType = UNSET
    datacenter: str | UnsetType = UNSET
    held_back: bool | UnsetType = UNSET
    scheme: str | UnsetType = UNSET


class Instance(Shown, kw_only=True):
    """An instance in a list of instances.

    `cause`, `since` and `drain` are present only if the request has the option
    `status=`.
    """

    cause: str | UnsetType = UNSET
    cause_kind: CauseKind | UnsetType = UNSET
    breaker_cause: str | UnsetType = UNSET
    since: Time | UnsetType = UNSET
    drain: Drain | UnsetType = UNSET


class Service(Struct):
    """The instances of a service. An unknown name has an empty list."""

    service_name: str
    instances: Essential[list[Instance]]


class OtherInstance(Instance, kw_only=True):
    """An instance as events show it: without `last_heartbeat`."""

    last_heartbeat: Time | UnsetType = UNSET  # type: ignore[assignment]


class RoutedInstance(OtherInstance, kw_only=True):
    """The instance at an address.

    `others` has further instances at that address, which a route or tag may select.
    """

    service_name: str
    index: int
    listed: bool
    protocol: str | UnsetType = UNSET
    others: list[OtherInstance] | UnsetType = UNSET


class Routing(Struct):
    """A service's policy and instances, for clients that pick instances themselves.

    `policy` has the policy's fields that differ from the defaults, and is null if there
    are none. Some parts of the policy are in separate fields of this response:

    - `breaker_settings` has all fields of the policy's `breaker` that differ from the
      defaults. `policy` does not have `breaker`.
    - `breaker` has just the breaker's `error_statuses` and `ignore_statuses`, unless
      they are the defaults.
    - `timeout_ms` and `explicit` are the policy's fields of those names.

    `starting` has the addresses that are in slow start, each with the milliseconds
    since it became available. `vacated` lists addresses as `[host, port]`. A failover
    must not call an instance of another datacenter at one of those addresses.
    """

    service_name: str
    policy: dict[str, Any] | None
    starting: dict[str, int]
    instances: list[RoutedInstance]
    vacated: list[list[str | int]] | UnsetType = UNSET
    breaker: dict[str, list[str]] | UnsetType = UNSET
    breaker_settings: dict[str, Any] | UnsetType = UNSET
    timeout_ms: int | UnsetType = UNSET
    explicit: list[str] | UnsetType = UNSET


class Explained(Shown, kw_only=True):
    """The fields of a current registration, as responses for operators show them."""

    service_name: str
    cause: str | UnsetType = UNSET
    cause_kind: CauseKind | UnsetType = UNSET
    since: Time | UnsetType = UNSET
    registrations: int
    client_id: str | UnsetType = UNSET
    instances_at_address: int | UnsetType = UNSET


class Registered(Explained, kw_only=True):
    """A registration, with the status of its instance.

    `client_id` is present if the client knows the registration by another id.
    `instances_at_address` is present if the service has several instances at the
    registration's address.
    """

    # No version of the registry sends `breaker_cause` or `drain` here. The two fields
    # stay because clients that were generated from the OpenAPI document have them.
    breaker_cause: str | UnsetType = UNSET
    drain: Drain | UnsetType = UNSET


class Registrations(Struct):
    """Registrations, sorted by id. To get more, pass ``next`` as ``after``."""

    service_name: str
    total: int
    registrations: list[Registered]
    next: str | UnsetType = UNSET


class ServiceCounts(Struct):
    """How many instances a service has.

    During a failover, the counts include the stand-ins from the datacenter
    `failed_over_to`.

    `barred` counts the registrations that are blocked: lookups of a name omit them,
    because another token's service had that name first. Two services can share a name
    if letter case or a port suffix is ignored. If this service's name matches another
    service in that way, `barred_by` names the other service.
    """

    service_name: Essential[str]
    instances: int
    healthy: Essential[int]
    barred: int | UnsetType = UNSET
    barred_by: str | UnsetType = UNSET
    datacenter: str | UnsetType = UNSET
    failed_over_to: str | UnsetType = UNSET


class Services(Struct):
    """Services, sorted by name. To get more, pass ``next`` as ``after``."""

    services: Essential[list[ServiceCounts]]
    next: str | UnsetType = UNSET
    partial: bool | UnsetType = UNSET


class Targets(Struct):
    """One instance, in the format of Prometheus' ``http_sd_configs``."""

    targets: list[str]
    labels: dict[str, str]
