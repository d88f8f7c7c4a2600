"""The data in responses and events about a service: its instances and its policy."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Self

import msgspec
from msgspec.structs import replace

from registry.client.instance import Instance
from registry.model import CUT_OFF, BreakerState, Status
from registry.selection.defaults import USUAL, Defaults
from registry.state.catalog.policies.policy import DEFAULT, BreakerSettings, Policy
from registry.support.names.leader_tag import without_leader_tag

# The fields of ``Instance`` that the client keeps for a watched service. An instance
# list must be the same whether it was read from the registry or built from events.
# Events lack ``last_heartbeat`` and ``cause``, so the client drops these two fields.
_LASTING = [
    n for n in Instance.__struct_fields__ if n not in ("last_heartbeat", "cause")
]


class Entry(msgspec.Struct, frozen=True):
    """One address of a service, with the instances registered there.

    Unlisted entries are kept as well, because policies and tags can select them.
    """

    instance: Instance
    listed: bool = True
    breaker: str = ""
    # Further instances at the same address. Clients of Consul and Eureka can register
    # several ids at one address. A route or a tag may select one of these instances.
    others: tuple[Instance, ...] = ()
    # True if an instance at this address got the tag ``leader`` by winning an election.
    is_elected: bool = False

    @property
    def is_available(self) -> bool:
        """True if the entry is listed, and its circuit breaker has not ejected it."""
        return self.listed and self.breaker not in CUT_OFF

    @property
    def is_on_trial(self) -> bool:
        """True if the instance is ready for a trial call.

        That means that it is healthy and has a weight above 0, and that its breaker is
        half-open.
        """
        is_ready = self.instance.status == Status.HEALTHY and self.instance.weight > 0
        return is_ready and self.breaker == BreakerState.HALF_OPEN

    def as_follower(self) -> Entry:
        """Return a copy of the entry without the tag ``leader``."""
        first, *others = (
            replace(one, tags=without_leader_tag(one.tags))
            for one in (self.instance, *self.others)
        )
        return replace(self, instance=first, others=tuple(others), is_elected=False)


class InstanceEvent(Instance, frozen=True, kw_only=True):
    """The data of the event ``instance``."""

    listed: bool = False
    breaker: str = ""
    others: tuple[Instance, ...] = ()
    elected: bool = False

    def entry(self) -> Entry:
        """Return the Entry that a client keeps for this event."""
        others = tuple(map(_lasting, self.others))
        return Entry(_lasting(self), self.listed, self.breaker, others, self.elected)


class PolicyEvent(msgspec.Struct, frozen=True, kw_only=True):
    """The data of the event ``policy``."""

    policy: Policy | None = None
    # Maps each instance in slow start to the milliseconds since it became available.
    starting: dict[str, float] = {}
    vacated: frozenset[tuple[str, int]] = frozenset()
    # The four fields below belong to the policy, but the replica sends them next to
    # ``policy`` instead of inside it. The method ``whole`` merges them into the policy.
    #
    # Two of them describe the circuit breakers. ``breaker_settings`` has all their
    # settings. ``breaker`` says only which HTTP statuses count as errors, and which are
    # ignored.
    #
    # Replicas before 0.6.0 send only ``breaker``, and not the other three fields.
    breaker: BreakerSettings = DEFAULT.breaker
    breaker_settings: BreakerSettings | None = None
    timeout_ms: int = 0
    explicit: tuple[str, ...] = ()

    def whole(self) -> Policy | None:
        """Return the policy, merged with the fields that are sent separately."""
        policy = self.policy or DEFAULT
        whole = replace(
            policy,
            breaker=self.breaker_settings or self.breaker,
            timeout_ms=self.timeout_ms,
            explicit=self.explicit,
        )
        return self.policy if whole == policy else whole


class Listing(msgspec.Struct, frozen=True):
    """A service's state from one read, which includes all changes up to ``index``."""

    entries: Sequence[Entry]
    index: int
    policy: PolicyEvent = PolicyEvent()
    defaults: Defaults = USUAL

    @classmethod
    def of(
        cls, instances: Iterable[Instance], index: int = 0, elected: Sequence[str] = ()
    ) -> Self:
        """Return a `Listing` of these instances, for a service without a policy.

        ``elected`` holds the id of the service's leader.
        """
        each = map(_lasting, instances)
        return cls([Entry(i, is_elected=i.service_id in elected) for i in each], index)


class RoutingAnswer(PolicyEvent, frozen=True, kw_only=True):
    """The response to ``GET /services/NAME/routing``."""

    instances: list[InstanceEvent]

    def listing(self, index: int) -> Listing:
        """Return the Listing that a client keeps for this response."""
        return Listing([one.entry() for one in self.instances], index, self)


class Routing(msgspec.Struct, frozen=True):
    """All the data that is needed to pick an instance by a policy."""

    policy: Policy
    entries: Sequence[Entry]
    # The time (on the monotonic clock) at which each instance became available, by
    # ``host:port``. An instance's slow start is measured from that time.
    since_s: Mapping[str, float] = {}
    # The addresses that this service has vacated: an instance there was lost, or ended
    # while it was drained. Another datacenter may use the same private address, but a
    # call to it would arrive in this datacenter. So a failover must not send calls to
    # these addresses; see ``selection.destinations``.
    vacated: frozenset[tuple[str, int]] = frozenset()

    @classmethod
    def of(cls, instances: Iterable[Instance], policy: Policy = DEFAULT) -> Self:
        """Build a Routing from these instances, treating all of them as listed."""
        return cls(policy, [Entry(instance) for instance in instances])


def listed_in(entries: Iterable[Entry]) -> tuple[Instance, ...]:
    """Return the listed instances: those that a lookup of the service returns."""
    return tuple([entry.instance for entry in entries if entry.listed])


def _lasting(instance: Instance) -> Instance:
    return Instance(**{name: getattr(instance, name) for name in _LASTING})
