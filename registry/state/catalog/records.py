"""The records in the catalog's state.

Only ``Crowd``, ``StoredService`` and ``Changes`` are mutable.
"""

from collections.abc import Callable, Iterator, Mapping
from heapq import heapify, heappop, heappush

import msgspec

from registry.model import (
    CUT_OFF,
    BreakerState,
    Instance,
    Registration,
    ServiceId,
    ServiceName,
    Status,
)
from registry.state.catalog.commands import InstanceKey, Key
from registry.state.catalog.policies.policy import Policy
from registry.state.catalog.policies.policy_history import PolicyChange

# A command's log position is its entry's log index shifted left by this many bits, plus
# the command's place within the entry.
POSITION_BITS = 8


class When(msgspec.Struct, frozen=True, gc=False):
    """A command's position in the log, and its wall time."""

    position: int
    at_ms: int

    @property
    def index(self) -> int:
        """The index of the log entry that contains the command."""
        return self.position >> POSITION_BITS


class Lease(
    msgspec.Struct, frozen=True, gc=False, array_like=True, forbid_unknown_fields=True
):
    """A registration, and when its lease was last renewed.

    Invariant: ``renewed_at`` >= the registration's generation.
    """

    registration: Registration
    # The log position at which the lease was last renewed, or expired. At first, this
    # is the position of the Register command.
    renewed_at: int
    # The wall time of the last heartbeat or passing check, for display. A renewal only
    # moves it forward. A new Register command overwrites it, and so corrects the time
    # if a clock was ahead.
    heartbeat_ms: int
    # The encoded size of the Register command. It counts towards the catalog's byte
    # limit.
    size_bytes: int
    # True if the lease has expired, but the registration is kept as unhealthy because
    # its check may pass again.
    expired: bool = False


class Slot(
    msgspec.Struct, frozen=True, gc=False, array_like=True, forbid_unknown_fields=True
):
    """The stored form of an instance: its registration ids and its own status.

    Invariant: ``ids`` is not empty. It holds all registrations of the service at this
    address, oldest generation first, except those marked ``is_separate``. Each of those
    has its own ``SeparateSlot``.
    """

    key: Key
    ids: tuple[ServiceId, ...]
    # The status that was registered, was sent later, or results from checks. During a
    # drain, readers see "draining" instead.
    status: Status
    cause: str
    # The wall time of the command that set the status and cause.
    since_ms: int = 0

    @property
    def instance_key(self) -> InstanceKey:
        """The key of this slot's instance."""
        return self.key


class SeparateSlot(Slot, frozen=True, gc=False):
    """The stored form of an instance that consists of one ``is_separate`` registration.

    Such a registration does not share an instance with the other registrations at its
    address, so the instance's key includes its id. Snapshots store it in the same
    format as any other ``Slot``.
    """

    @property
    def instance_key(self) -> InstanceKey:
        return (*self.key, self.ids[0])


_Rank = tuple[bool, bool, int, InstanceKey]


class Crowd:
    """All instances of a service at one address, if there are several.

    Lists show only one of them, the representative. Healthy instances are preferred,
    then the service's elected leader, then the newest instance. A heap finds the
    representative, because thousands of monitoring targets may share one address.

    Invariant: the heap ``_ranks`` holds the current rank of each instance. The heap may
    also hold outdated ranks.
    """

    __slots__ = ("_ranks", "healthy", "members")

    def __init__(self) -> None:
        # In the order in which the instances were added.
        self.members: dict[InstanceKey, tuple[Slot, Instance]] = {}
        self.healthy = 0
        self._ranks: list[_Rank] = []

    def put(self, slot: Slot, instance: Instance) -> Instance | None:
        """Add or replace an instance; return the replaced one."""
        key = slot.instance_key
        former = self.members.get(key)
        self.members[key] = (slot, instance)
        if len(self._ranks) > 2 * len(self.members):
            self._ranks = [_rank(k, i) for k, (_, i) in self.members.items()]
            heapify(self._ranks)
        else:
            heappush(self._ranks, _rank(key, instance))
        self.healthy += instance.status is Status.HEALTHY
        if former is None:
            return None
        self.healthy -= former[1].status is Status.HEALTHY
        return former[1]

    def pop(self, key: InstanceKey) -> Instance:
        """Remove an instance, and return it."""
        _, instance = self.members.pop(key)
        self.healthy -= instance.status is Status.HEALTHY
        return instance

    def representative(self) -> tuple[Slot, Instance]:
        """Return the instance that represents this address in lists."""
        while True:
            rank = self._ranks[0]
            member = self.members.get(rank[-1])
            if member is not None and _rank(rank[-1], member[1]) == rank:
                return member
            heappop(self._ranks)


def _rank(key: InstanceKey, instance: Instance) -> _Rank:
    """Return a sort key for choosing which instance to show for a shared address.

    The lowest key wins: healthy instances come first, then the elected leader, then the
    newest instance.
    """
    is_ill = instance.status is not Status.HEALTHY
    return is_ill, not instance.is_elected, -instance.registration.generation, key


class ServiceView(msgspec.Struct, frozen=True, gc=False):
    """An immutable view of a service that has at least one instance.

    ``instances``, ``healthy`` and ``listed`` have at most one instance for each
    address. If an address has several instances, these lists hold only the address's
    representative (see ``Crowd``). To filter instances, call ``preferring`` or
    ``listed_of``. To get all instances, call ``every``.
    """

    name: ServiceName
    # The log index of the service's last change. Lease renewals do not count.
    index: int
    # One instance for each address, oldest first.
    instances: tuple[Instance, ...]
    # The healthy ones among ``instances``, in the same order.
    healthy: tuple[Instance, ...]
    # The instances that are listed by default: the healthy ones that are not ejected.
    # If all healthy instances are ejected (panic mode), they are listed anyway, except
    # those whose breaker an operator forced open.
    listed: tuple[Instance, ...]
    # True if all healthy instances are ejected, and are listed anyway.
    is_panic: bool = False
    # For each address that has several instances: all of those instances.
    crowds: Mapping[Key, tuple[Instance, ...]] = {}

    def every(self) -> Iterator[Instance]:
        """Yield all instances, not just the one that is shown for each address."""
        if not self.crowds:
            return iter(self.instances)
        return (
            instance
            for representative in self.instances
            for instance in self.crowds.get(
                key_of(representative.registration), (representative,)
            )
        )

    def preferring(self, matches: Callable[[Instance], bool]) -> ServiceView:
        """Return a view that shows a matching instance for each address, if possible.

        A view shows one instance per address. If an address has several, the new view
        shows the best one for which ``matches`` is true. The view may still have
        instances that do not match, so the reader must apply its filter to the result.
        """
        if not self.crowds:
            return self

        def rank(instance: Instance) -> tuple[bool, bool, bool, _Rank]:
            registration = instance.registration
            plain = _rank(instance_key(registration), instance)
            return not matches(instance), plain[0], not registration.weight, plain

        best = {key: min(crowd, key=rank) for key, crowd in self.crowds.items()}
        instances = [best.get(key_of(i.registration), i) for i in self.instances]
        return view_of(self.name, self.index, tuple(instances), self.crowds)

    def listed_of(self, matches: Callable[[Instance], bool]) -> tuple[Instance, ...]:
        """Return the listed instances for a reader with the filter ``matches``.

        Circuit breakers must not leave the reader with nothing. So if no listed
        instance matches, the result also has the ejected instances, except those whose
        breaker an operator forced open. The reader must still apply its filter.
        """
        view = self.preferring(matches)
        is_cut = not view.is_panic and len(view.listed) < len(view.healthy)
        if is_cut and not any(map(matches, view.listed)):
            return last_resort(view.healthy)
        return view.listed


def view_of(
    name: ServiceName,
    index: int,
    instances: tuple[Instance, ...],
    crowds: Mapping[Key, tuple[Instance, ...]],
    *,
    are_healthy: bool = False,
    may_be_ejected: bool = True,
) -> ServiceView:
    """Return the view of these instances. The flags are only hints for speed.

    The view lists the healthy instances that are not ejected. Breakers never empty a
    list: if all healthy instances are ejected (panic mode), the view lists them anyway,
    except those whose breaker an operator forced open.
    """
    healthy = instances
    if not are_healthy:
        healthy = tuple([i for i in instances if i.status is Status.HEALTHY])
    listed, panics = healthy, False
    if may_be_ejected:
        # This inlines ``is_ejected``, and so takes a third of the time.
        listed = tuple(
            [i for i in healthy if i.breaker is None or i.breaker.state not in CUT_OFF]
        )
        if not listed:
            listed = last_resort(healthy)
            panics = bool(listed)
    return ServiceView(name, index, instances, healthy, listed, panics, crowds)


def last_resort(healthy: tuple[Instance, ...]) -> tuple[Instance, ...]:
    """Return what to list when breakers have ejected every healthy instance."""
    return tuple([i for i in healthy if not is_forced_open(i)])


def is_forced_open(instance: Instance) -> bool:
    """True if an operator forced the instance's breaker open."""
    breaker = instance.breaker
    return breaker is not None and breaker.state is BreakerState.FORCED_OPEN


class StoredService(msgspec.Struct, gc=False):
    """The stored form of a service that has at least one instance.

    Invariant: the cached ``view`` is either None or matches the current ``index`` and
    ``shown``. It is None while ``renewed`` is not empty.
    """

    name: ServiceName
    index: int
    # Maps each address to the one instance that readers see for it.
    shown: dict[Key, Instance]
    # How many of ``shown`` are healthy.
    healthy: int = 0
    # How many of the healthy instances have a breaker that is open, half-open or forced
    # open.
    cut_off: int = 0
    # How many of ``cut_off`` were ejected automatically, not forced open by an
    # operator.
    ejected: int = 0
    view: ServiceView | None = None
    # The registrations whose last heartbeat is not yet copied into ``shown``. Some of
    # them may have ended. To get current heartbeat times, use ``Instances.shown``, or
    # call ``show_renewals`` first.
    renewed: set[ServiceId] = set()
    # The addresses with several instances.
    crowds: dict[Key, Crowd] = {}
    # Identifies the cached ``view``, so that readers can detect a change without
    # keeping the view. Snapshots do not store it.
    view_number: int = 0

    @property
    def lists_any(self) -> bool:
        """True if the service lists a local instance. Failovers do not count."""
        return self.healthy > self.cut_off or self.ejected > 0

    @property
    def has_available(self) -> bool:
        """True if an instance is healthy, and neither ejected nor forced open."""
        return self.healthy > self.cut_off

    def every(self) -> Iterator[Instance]:
        """Yield all instances, not just the one that is shown for each address."""
        for key, representative in self.shown.items():
            if (crowd := self.crowds.get(key)) is None:
                yield representative
            else:
                yield from (instance for _, instance in crowd.members.values())


def is_machine(key: InstanceKey) -> bool:
    """True for the key of a machine's record, which belongs to no service."""
    return not key[0]


def key_of(registration: Registration) -> Key:
    """Return the ``Key`` of a registration's address."""
    return (registration.name, registration.host, registration.port)


def instance_key(registration: Registration) -> InstanceKey:
    """Return the ``InstanceKey`` of a registration's instance."""
    name, host, port = registration.name, registration.host, registration.port
    if registration.is_separate:
        return (name, host, port, registration.service_id)
    return (name, host, port)


class PolicyRecord(
    msgspec.Struct, frozen=True, gc=False, array_like=True, forbid_unknown_fields=True
):
    """A service's policy, and when it was set."""

    policy: Policy
    # The log position of the SetPolicy command. The next SetPolicy can pass it as
    # ``expected``, for compare-and-set.
    position: int
    # The wall time of the command, for display.
    at_ms: int

    def as_change(self) -> PolicyChange:
        """Return this policy as a history entry without an author.

        This is for a policy that was set before the catalog kept policy histories.
        """
        return PolicyChange(self.position, self.at_ms, self.policy)


class Changes:
    """What has changed since the listeners were last called."""

    def __init__(self) -> None:
        self.addresses: list[Key] = []
        # The ``InstanceKey`` of each changed machine record, and of each changed
        # instance that is identified by its id (``SeparateSlot``).
        self.separate: list[InstanceKey] = []
        self.policies: list[ServiceName] = []
        # The instances at which only the output text of a check has changed.
        self.outputs: list[InstanceKey] = []

    def announce(self, slot: Slot) -> None:
        """Queue an added, changed or removed instance for the listeners."""
        if type(slot) is SeparateSlot:
            self.separate.append(slot.instance_key)
            if self.addresses and self.addresses[-1] == slot.key:
                # Queue the address only once, even if several of its instances change.
                return
        self.addresses.append(slot.key)
