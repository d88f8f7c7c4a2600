"""The responses about the states of services, and about expectations."""

from collections.abc import Callable
from enum import StrEnum, auto
from typing import Literal

from msgspec import Struct

from registry.state.catalog.causes.cause_kinds import CauseKind
from registry.support.wording.phrases import latency_text
from registry.wire.reading import Essential
from registry.wire.times import Time
from registry.wire.traffic import Traffic

# The most services that `GET /states` lists.
MAX_STATES = 5_000
# The maximum number of callers that a response names. The response also gives the total
# number of callers.
MAX_NAMED_CALLERS = 10


class HealthState(StrEnum):
    """The state of a service, the worst first."""

    DOWN = auto()
    DEGRADED = auto()
    HEALTHY = auto()
    IDLE = auto()
    # The service lists no instance, and an operator has accepted that.
    DISMISSED = auto()
    # As far as the catalog remembers, no service has had this name.
    UNKNOWN = auto()


class ProblemCode(StrEnum):
    """What is wrong with a service. A later version may add codes."""

    WORSE_VERSION = auto()
    CRASHING = auto()
    LOST = auto()
    UNHEALTHY = auto()
    MISSED = auto()
    UNROUTED = auto()
    CUT_OFF = auto()
    TOO_FEW = auto()
    NO_LEADER = auto()
    CALLS_FAIL = auto()
    FAILED_OVER = auto()


class Caller(Struct, omit_defaults=True):
    """A client that has looked up a service.

    `named_by` says where the caller's `name` comes from:

    - `itself`: the caller has sent its name.
    - `token`: it is the name of the caller's token.
    - `service`: it is the name of the only other service at the caller's address.
    - `address`: it is just the caller's address.

    `ways` says how the caller looks up the service: `read`, `watch`, `pick` or `dns`.

    `dismissed` is true if the lookups have stopped, and an operator has dismissed an
    outage: either that of the called service, or that of the caller.
    """

    name: Essential[str]
    named_by: str
    address: str
    services_at_address: list[str]
    ways: tuple[str, ...]
    last_seen: Time
    traffic: Traffic | None
    dismissed: bool = False


class ServiceProblem(Struct):
    """One problem of a service.

    `cause` is why the instance at `address` has its status. Both fields may be empty.
    `since` is null if it is not known. If calls fail, `detail` names their commonest
    result.
    """

    code: Essential[ProblemCode]
    text: Essential[str]
    since: Time | None
    cause: str
    cause_kind: CauseKind
    address: str
    advice: str
    detail: str = ""


class LastChange(Struct):
    """The last event of a service that lists no instance but is not down."""

    at: Essential[Time]
    cause: Essential[str]
    cause_kind: CauseKind
    address: str


class Slowness(Struct, frozen=True):
    """Most calls of the last minute took far longer than is usual."""

    p95_ms: Essential[float]
    usual_p95_ms: Essential[float]
    since: Essential[Time]

    @property
    def text(self) -> str:
        """Such as "p95 1.8 s, usually 15 ms"."""
        now, usual = latency_text(self.p95_ms), latency_text(self.usual_p95_ms)
        return f"p95 {now}, usually {usual}"


class LikelyCause(Struct):
    """The service that probably makes this service fail, or makes it slow.

    The registry infers this from the reported calls.

    - `service_name` is the suspected service.
    - `chain` is the path of calls that leads there. It begins with a service that this
      service calls directly.
    - `change` says what changed in the suspected service just before the problem began.
      It may be empty.

    Services that the client may not discover are left out, so `service_name` may be
    empty.

    The suspect can also be a caller of this service. If the requests from one version
    of a caller fail, while those of other callers succeed, `version` names that
    version. In that case `service_name` may be this service itself.
    """

    service_name: Essential[str]
    text: Essential[str]
    chain: list[str]
    change: str
    version: str = ""


class ServiceHealth(Struct, omit_defaults=True):
    """The state of a service.

    - `problems` has the service's problems. If the service is down, the first one says
      why.
    - `summary` describes the instance counts in words.
    - `callers` has the first ten callers, if the service has problems. If calls to the
      service fail, it has the callers with the most errors instead.
    - `runbook_url` repeats `runbook` if that is an http or https URL.
    - `notes` mention anything that is ignored. While the policy sends the calls to a
      failover service, they also name that service.
    - `failed_over_to` is the datacenter whose instances the service lists during a
      failover. `listed` does not count those instances.
    - `retired` counts the `listed` instances whose version is rolled back or retired.
      They do not count towards `expected`.
    - `slow` is set if the service is slow. That does not change `health`.
    - `overdue_ms` is the time after which a call counts as overdue, if that is known.
    - `overdue_calls` is roughly how many overdue calls are still waiting. It is set
      while no call succeeds.
    """

    service_name: Essential[str]
    health: Essential[HealthState]
    summary: str
    since: Time | None
    problems: list[ServiceProblem]
    last_change: LastChange | None
    listed: int
    unhealthy: int
    cut_off: int
    starting: int
    drained: int
    lost: int
    expected: int | None
    expected_by: Literal["operator", "metadata"] | None
    traffic: Traffic | None
    callers: list[Caller]
    caller_count: int
    owner: str
    runbook: str
    runbook_url: str | None
    can_dismiss: bool
    notes: list[str]
    failed_over_to: str | None
    retired: int = 0
    likely_cause: LikelyCause | None = None
    slow: Slowness | None = None
    overdue_ms: int = 0
    overdue_calls: int = 0

    @property
    def others(self) -> int:
        """The number of the service's instances that are registered, but not listed."""
        return self.unhealthy + self.cut_off + self.starting + self.drained

    @property
    def is_excused(self) -> bool:
        """True if an operator has accepted that the service lists no instance."""
        return self.health == "dismissed" or (self.expected == 0 and not self.problems)

    @property
    def has_ended_drained(self) -> bool:
        """True if the service's last instance ended during a drain or a maintenance."""
        kind = self.last_change.cause_kind if self.last_change else ""
        return kind == CauseKind.DRAINED and not self.others


class HealthCounts(Struct):
    """The services that have an instance or a problem, by their state."""

    down: int
    degraded: int
    healthy: int
    idle: int
    dismissed: int


class Together(Struct):
    """The largest group of services that went down within the same minute.

    It includes only services that are still down.
    """

    count: Essential[int]
    since: Essential[Time]
    text: Essential[str]


class HealthList(Struct):
    """The services that have a problem, or have no listed instance.

    The worst come first. Among equally bad services, those with callers come first, and
    then the newest. If `left_out` is 0, every service that has an instance and is not
    in `services` is healthy. `slow_count` is the number of slow services, healthy or
    not, and `slow` has the first few of them.
    """

    services: list[ServiceHealth]
    left_out: int
    # The number of services in each state: the fields of ``HealthCounts``, plus any
    # states that a newer replica adds.
    counts: Essential[dict[str, int]]
    together: Together | None
    slow: list[ServiceHealth] = []
    slow_count: int = 0

    @property
    def described(self) -> list[ServiceHealth]:
        """The entries of `services`, followed by the healthy entries of `slow`."""
        return [*self.services, *(s for s in self.slow if s.health == "healthy")]

    def having(self, health: str) -> list[ServiceHealth]:
        """Return the entries of `services` that are in this state."""
        return [one for one in self.services if one.health == health]

    def count(self, health: HealthState) -> int:
        """Count the services in this state, including those left out of the list."""
        return self.counts.get(health, 0)

    def only(self, is_wanted: Callable[[str], bool]) -> HealthList:
        """Return this list with only the services whose names pass ``is_wanted``.

        If the response was too long to name all services, the unnamed ones cannot be
        filtered. They stay in the counts.
        """
        counts, kept = dict(self.counts), []
        for one in self.services:
            if is_wanted(one.service_name):
                kept.append(one)
            elif one.health in counts:
                counts[one.health] -= 1
        together = self.together if counts.get(HealthState.DOWN) else None
        slow = [one for one in self.slow if is_wanted(one.service_name)]
        slow_count = self.slow_count - len(self.slow) + len(slow)
        return HealthList(kept, self.left_out, counts, together, slow, slow_count)


class Expectation(Struct):
    """How many instances an operator expects.

    0 means that the service may be empty. Null means that the expectation was removed.
    """

    service_name: Essential[str]
    instances: int | None


class Expectations(Struct):
    """The expectations that operators have set, sorted by service name.

    Expectations that come from metadata are not included.
    """

    expectations: Essential[list[Expectation]]
