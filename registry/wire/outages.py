"""The responses about outages and callers."""

from collections.abc import Callable
from typing import Literal

from msgspec import UNSET, Struct, UnsetType

from registry.state.catalog.causes.cause_kinds import CauseKind
from registry.state.catalog.outages.outage_kinds import Reason, ServiceState
from registry.wire.reading import Essential
from registry.wire.states import Caller, HealthState, ProblemCode, Together
from registry.wire.times import Time
from registry.wire.traffic import Traffic

# The most services that `GET /outages` lists.
MAX_OUTAGES = 1_000
NOTES = (
    "The registry sees only look-ups and reported calls, and keeps a caller for a day.",
    "Eureka's clients fetch all services, so it is unknown which of them they call.",
    "DNS queries come through resolvers, so their address may not be the caller's.",
)
_, EUREKA_NOTE, DNS_NOTE = NOTES


class DownService(Struct):
    """A service that is down. `cause` is what happened to the instance at `address`.

    `problem` is more detailed than `reason`. It can also say that the service keeps
    crashing, that its calls fail, or that its policy leads to no instance. In those
    cases the service may still list an instance.
    """

    service_name: Essential[str]
    since: Essential[Time]
    # Why the service is down. This is less detailed than `problem`. It is:
    #
    # - "failing" if `problem` is `calls_fail`;
    # - otherwise the reason that was recorded for the service's outage, if there is
    #   one;
    # - otherwise "missed" if `problem` is `unrouted`, and "ended" for any other
    #   problem.
    reason: Essential[Reason]
    cause: str
    cause_kind: CauseKind
    address: str
    instances: int
    callers: list[Caller]
    caller_count: int
    problem: ProblemCode


class UnknownName(Struct):
    """A name that callers ask for, although no service has had it."""

    service_name: Essential[str]
    nearest: str | None
    last_seen: Time
    callers: list[Caller]
    caller_count: int


class OutageList(Struct):
    """The services that are down, and requested names that no service has had.

    The newest come first.
    """

    down: Essential[list[DownService]]
    down_count: int
    unknown_names: list[UnknownName]
    unknown_count: int
    together: Together | None

    @property
    def names(self) -> list[str]:
        """The services that are down, newest first."""
        return [one.service_name for one in self.down]

    def only(self, is_wanted: Callable[[str], bool]) -> OutageList:
        """Return this list with only the services whose names pass ``is_wanted``.

        If the response was too long to name all services, the unnamed ones cannot be
        filtered. They stay in the counts.
        """
        down = [one for one in self.down if is_wanted(one.service_name)]
        unknown = [n for n in self.unknown_names if is_wanted(n.service_name)]
        return OutageList(
            down,
            self.down_count - len(self.down) + len(down),
            unknown,
            self.unknown_count - len(self.unknown_names) + len(unknown),
            self.together if down else None,
        )


class Called(Struct, omit_defaults=True):
    """A service that another service looks up. For `dismissed`, see `Caller`."""

    service_name: Essential[str]
    state: Essential[ServiceState]
    ways: list[str]
    last_seen: Time
    traffic: Traffic | None
    health: HealthState
    dismissed: bool = False


class ServiceCallers(Struct):
    """A service's callers, and the services that it calls.

    `has_more` is true if the list of callers may be incomplete because of a limit.

    If the policy currently fails over to another service, `policy_failover` names that
    service. It gets this service's ordinary calls: those that no route's `match`
    selects.

    `notes` are remarks for people. They mention Eureka or DNS only if some callers use
    that protocol.
    """

    service_name: str
    state: ServiceState
    outage: DownService | None
    nearest: str | None
    callers: list[Caller]
    hidden_callers: int
    has_more: bool
    fetch_everything: list[Caller]
    calls: list[Called]
    traffic: Traffic | None
    health: HealthState
    notes: tuple[str, ...] = NOTES
    policy_failover: str | UnsetType = UNSET

    @property
    def count(self) -> int:
        """The number of callers, including those that the token may not discover."""
        return len(self.callers) + self.hidden_callers


class Edge(Struct):
    """One caller of one service."""

    service_name: str
    state: ServiceState
    caller: Caller
    health: HealthState


class Edges(Struct):
    """Pairs of a caller and a service. `total` includes pairs beyond the limit."""

    dependencies: list[Edge]
    total: int


class Dismissed(Struct):
    """The result of dismissing a service's problems.

    `health` is the service's state afterwards. A service that lists instances may still
    have other problems.

    One problem that can be dismissed is that none of the service's instances is its
    leader. The registry then stops expecting a leader, until an instance becomes the
    leader again.
    """

    service_name: str
    state: Literal["dismissed"]
    health: HealthState
