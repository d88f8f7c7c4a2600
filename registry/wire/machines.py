"""The responses about machines, and about the hosts and zones with failures."""

from typing import Literal

from msgspec import UNSET, Struct, UnsetType

from registry.model import MetadataValue, Status
from registry.state.catalog.causes.cause_kinds import CauseKind
from registry.wire.instances import NamedCheck, Registered
from registry.wire.reading import Essential
from registry.wire.times import Time


class Usage(Struct):
    """What is on a machine. `lost` instances have crashed or expired in the last hour.

    `services` and `zones` each have the first 200 names, including those of lost
    instances.
    """

    has_record: bool
    listed: int
    unhealthy: int
    cut_off: int
    lost: int
    services: list[str]
    zones: list[str]


class MachineSummary(Struct):
    """A machine and its status.

    `services` names the services to which the machine's checks and its maintenance
    apply. `taken_off` counts the instances that are not listed because of this machine.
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
    """A machine in the list. `usage` is present if the request has `hosts=true`."""

    usage: Usage | UnsetType = UNSET


class Machines(Struct):
    """Machines, sorted by name. To get more, pass ``next`` as ``after``."""

    machines: Essential[list[ListedMachine]]
    next: str | UnsetType = UNSET


class MachineCheck(NamedCheck, kw_only=True):
    """A check of a machine, the services that it covers, and how it is probed."""

    interval_seconds: float | UnsetType = UNSET
    timeout_seconds: float | UnsetType = UNSET
    failures: int | UnsetType = UNSET
    successes: int | UnsetType = UNSET
    body: str | UnsetType = UNSET
    services: list[str]


class Maintenance(Struct):
    """A maintenance of a machine, and the services that it covers."""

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

    instances: Essential[list[Registered]]


class MachineWritten(Struct):
    """The result of a change to a machine.

    When a maintenance begins, `instances` is the number of instances that it covers.
    When maintenances are ended, `ended` counts them. When the machine's records are
    removed, `removed` counts them.
    """

    name: Essential[str]
    instances: int | UnsetType = UNSET
    ended: int | UnsetType = UNSET
    removed: int | UnsetType = UNSET


class FailingHost(Struct):
    """A host that has failing or lost instances, and their numbers.

    An instance is lost if it has crashed or expired in the last hour. `lost_services`
    and `lost_zones` name the services and the zones of the lost instances, at most the
    first 50 of each.
    """

    name: str
    failing: int
    lost: int
    lost_services: list[str]
    lost_zones: list[str]


class FailureSummary(Struct):
    """The host or zone that has most of the failures."""

    by: Literal["host", "zone"]
    name: str
    failures: int
    text: str


class Failures(Struct):
    """The failures of instances, grouped by host.

    They include the instances that are unhealthy or ejected now, and those that have
    crashed or expired in the last hour.
    """

    total: int
    hosts: list[FailingHost]
    summary: FailureSummary | None
