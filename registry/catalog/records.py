"""The records in the catalog's state. All but Service are immutable. Pure."""

from collections.abc import Callable

import msgspec

from registry.catalog.commands import Key
from registry.catalog.policy import Policy
from registry.model import (
    BreakerState,
    Instance,
    Registration,
    ServiceId,
    ServiceName,
    Status,
)

# A position is the log index shifted left by this, plus the place in the entry.
POSITION_BITS = 8


class When(msgspec.Struct, frozen=True, gc=False):
    """A command's position in the log, and its wall time."""

    position: int
    at_ms: int

    @property
    def index(self) -> int:
        """The log index of its entry."""
        return self.position >> POSITION_BITS


class Lease(
    msgspec.Struct, frozen=True, gc=False, array_like=True, forbid_unknown_fields=True
):
    """A registration and its last proof of life.

    Invariant: ``renewed_at`` >= the registration's generation.
    """

    registration: Registration
    # Position of the last renewal or of the expiry, else the generation.
    renewed_at: int
    # Wall time of the last proof of life, for people. A renewal only moves it forward.
    # A new Register sets it, which corrects a time from a clock that was ahead.
    heartbeat_ms: int
    # Size of its Register in the log, which counts towards the catalog's limit.
    size_bytes: int
    # The lease ended, but the registration is kept as unhealthy: its check may pass
    # again.
    expired: bool = False


class Slot(
    msgspec.Struct, frozen=True, gc=False, array_like=True, forbid_unknown_fields=True
):
    """One instance: its registrations and its own status.

    Invariant: ``ids`` is not empty. It holds exactly the registrations with this key,
    oldest generation first.
    """

    key: Key
    ids: tuple[ServiceId, ...]
    # Given by registrations, reports and checks. Readers see a drain instead.
    status: Status
    cause: str
    # Wall time of the command that gave the status and cause.
    since_ms: int = 0


class ServiceView(msgspec.Struct, frozen=True, gc=False):
    """One service at one moment. It has at least one instance."""

    name: ServiceName
    # Log index of its last change. Renewals do not count.
    index: int
    # All instances, oldest first.
    instances: tuple[Instance, ...]
    # Those with status healthy, in the same order.
    healthy: tuple[Instance, ...]
    # What is listed by default: the healthy ones that are not cut off; in panic, those
    # that an operator did not force open.
    listed: tuple[Instance, ...]
    # True if all healthy instances are cut off, and are listed all the same.
    is_panic: bool = False

    def listed_of(self, matches: Callable[[Instance], bool]) -> tuple[Instance, ...]:
        """Return the instances to choose from for a reader that wants only some.

        Breakers do not empty a filtered list either: if every wanted instance is cut
        off, it is chosen from those. ``matches`` tells if the reader wants an instance.
        """
        is_cut = not self.is_panic and len(self.listed) < len(self.healthy)
        if is_cut and not any(map(matches, self.listed)):
            return last_resort(self.healthy)
        return self.listed


def last_resort(healthy: tuple[Instance, ...]) -> tuple[Instance, ...]:
    """Return what to list when breakers cut off every healthy instance."""
    return tuple([i for i in healthy if not is_forced_open(i)])


def is_forced_open(instance: Instance) -> bool:
    """True if an operator forced the instance's breaker open."""
    breaker = instance.breaker
    return breaker is not None and breaker.state is BreakerState.FORCED_OPEN


class Service(msgspec.Struct, gc=False):
    """A service that has an instance.

    Invariant: ``view`` is None or shows exactly ``index`` and ``shown``. It is None
    while there is anything in ``renewed``.
    """

    name: ServiceName
    index: int
    shown: dict[Key, Instance]
    # How many of ``shown`` are healthy.
    healthy: int = 0
    # How many of the healthy ones are cut off by their breakers.
    cut_off: int = 0
    # How many of those an operator did not force open.
    ejected: int = 0
    view: ServiceView | None = None
    # Ids that were renewed since ``shown`` was updated. Some may have ended.
    # So readers go through ``State.shown``, or call ``State.show_renewals`` first.
    renewed: set[ServiceId] = set()


def key_of(registration: Registration) -> Key:
    """Return the key of a registration's instance."""
    return (registration.name, registration.host, registration.port)


class PolicyRecord(
    msgspec.Struct, frozen=True, gc=False, array_like=True, forbid_unknown_fields=True
):
    """A service's policy, and when it was set."""

    policy: Policy
    # The position of the SetPolicy. The next SetPolicy may name it as the one to
    # replace.
    position: int
    # Wall time of the command, for people.
    at_ms: int
