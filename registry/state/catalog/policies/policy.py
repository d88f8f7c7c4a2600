"""A service's policy: its rules for load balancing, circuit breakers and routing.

Each service has one policy. ``SetPolicy`` replicates it as a whole, so all replicas
follow the same policy.

A field that a policy document omits gets the default given here. A default must never
change: old logs are replayed with these defaults, and replicas of every version must
reach the same result (invariant I1).
"""

from enum import StrEnum

import msgspec
from msgspec.structs import replace

from registry.model import MetadataValue, ServiceName
from registry.state.catalog.rules import SchemaOf


class ZoneUse(StrEnum):
    """How a pick uses the caller's zone."""

    # Prefer the caller's zone. Calls spill over to other zones if too few instances are
    # healthy.
    PREFER = "prefer"
    REQUIRE = "require"
    IGNORE = "ignore"


class Balancing(msgspec.Struct, frozen=True, gc=False, omit_defaults=True):
    """How one of the instances is picked."""

    # The name of the balancing algorithm. If empty, the registry's settings decide.
    policy: str = ""
    zone: ZoneUse = ZoneUse.PREFER
    # Decides how many of a zone's calls stay in that zone. The fraction that stays is
    # min(1, spill_factor * the healthy fraction of the zone's instances). Envoy calls
    # this the overprovisioning factor.
    spill_factor: float = 1.4
    # How long a new or returning instance needs to reach its full share. 0 turns slow
    # start off.
    slow_start_ms: int = 0
    # The share of its full traffic with which an instance begins its slow start.
    slow_start_min_pct: int = 10
    # The panic threshold. If ejections leave only this percentage of the healthy
    # instances, or less, picks also use the ejected instances. With 0, that happens
    # only if all are ejected.
    panic_pct: int = 0


class BreakerMode(StrEnum):
    """What the circuit breaker does when calls to an instance fail."""

    ENFORCE = "enforce"
    # The breaker's state is shown, but no instance is ejected.
    MONITOR = "monitor"
    DISABLED = "disabled"


class WindowType(StrEnum):
    """Whether a breaker's sliding window is measured in time or in calls."""

    TIME = "time"
    COUNT = "count"


class Window(msgspec.Struct, frozen=True, gc=False, omit_defaults=True):
    """The sliding window of calls from which a breaker computes its rates."""

    type: WindowType = WindowType.TIME
    # Milliseconds for a time window, or calls for a count window.
    size: int = 30_000
    # How many buckets a time window is divided into. A count window ignores it.
    buckets: int = 10


class BreakerSettings(msgspec.Struct, frozen=True, gc=False, omit_defaults=True):
    """When the circuit breaker ejects an instance, and how the instance returns."""

    # None means ENFORCE, unless the registry's settings disable breakers.
    mode: BreakerMode | None = None
    window: Window = Window()
    # The rates of failed calls and of slow calls are ignored while the window has fewer
    # calls than this.
    min_calls: int = 20
    failure_rate_pct: int = 50
    slow_ms: int = 2_000
    # The breaker opens if this percentage of calls is slower than ``slow_ms``. 0 turns
    # this rule off.
    slow_rate_pct: int = 90
    # The breaker opens after this many failures in a row, regardless of the rate. 0
    # turns this rule off.
    consecutive_errors: int = 5
    consecutive_connect_errors: int = 3
    open_ms: int = 5_000
    # Each time the breaker opens again, the open time is multiplied by this factor.
    open_multiplier: float = 2.0
    open_max_ms: int = 300_000
    # Up to this percentage is added to the open time, at random. Jitter never shortens
    # the time.
    jitter_pct: int = 10
    # The most trial calls in flight while the breaker is half-open, cluster-wide.
    half_open_permits: int = 3
    half_open_successes: int = 3
    half_open_timeout_ms: int = 10_000
    # At most this percentage of the healthy instances is ejected. Any value above 0
    # allows at least one ejection.
    max_ejection_pct: int = 50
    # Ejections always leave at least this many healthy instances.
    min_healthy: int = 1
    # A breaker that opens repeatedly stays open for longer each time. If this is True,
    # a passing health check ends that longer wait early: the breaker turns half-open,
    # and so allows trial calls, once ``open_ms`` has passed.
    half_open_on_check: bool = True
    error_statuses: tuple[str, ...] = ("5xx",)
    ignore_statuses: tuple[str, ...] = ("501",)
    # If True, an instance is compared with the service's other instances before it is
    # ejected. If False, the thresholds alone decide.
    compare: bool = True


class Retry(msgspec.Struct, frozen=True, gc=False, omit_defaults=True):
    """Advice for clients about retries. The registry itself makes no calls."""

    attempts: int = 2
    budget_pct: int = 20
    idempotent_only: bool = True
    on: tuple[str, ...] = ("connect_error", "reset", "503")


class Subset(msgspec.Struct, frozen=True, gc=False, omit_defaults=True):
    """The instances for which all conditions hold."""

    version: str = ""
    tags: tuple[str, ...] = ()
    zone: str = ""
    metadata: dict[str, MetadataValue] = {}


class Share(msgspec.Struct, frozen=True, gc=False, omit_defaults=True):
    """The share of one subset in a split."""

    subset: Subset
    pct: float


class Route(msgspec.Struct, frozen=True, gc=False, omit_defaults=True):
    """Which instances a call may use. Each call takes the first route that matches.

    A route has either ``subset`` or ``split``. Without ``match``, it matches every
    call.
    """

    # The attributes that a call must have to take this route. A caller gives a call's
    # attributes as ``attr.NAME=VALUE`` when it asks for a pick.
    match: dict[str, str] = {}
    subset: Subset | None = None
    split: tuple[Share, ...] = ()


class OptIn(StrEnum):
    """The parts of a policy that callers follow only if the policy opts in.

    Otherwise callers use their own settings for that part; see ``asks_for``.
    """

    # If the policy does not opt in, the client library ignores ``spill_factor``, and
    # keeps calls in its own zone while that zone has an instance.
    SPILL_FACTOR = "balancing.spill_factor"
    RETRY = "retry"


class Policy(msgspec.Struct, frozen=True, gc=False, omit_defaults=True):
    """How calls to a service are routed."""

    balancing: Balancing = Balancing()
    breaker: BreakerSettings = BreakerSettings()
    retry: Retry = Retry()
    routes: tuple[Route, ...] = ()
    # Services to use instead if this one has no available instance, in this order.
    failover: tuple[ServiceName, ...] = ()
    # How long each attempt may wait for the response headers. 0 means no limit.
    timeout_ms: int = 0
    # Callers normally use their own settings for the parts in ``OptIn`` if the policy
    # leaves those parts at their defaults. Naming a part here makes callers follow the
    # policy anyway. The names are sorted.
    explicit: tuple[str, ...] = ()
    # How long a call, such as a long poll, may wait before it counts as hung. Only the
    # replicas use this field, not the callers.
    may_wait_ms: int = 0


DEFAULT = Policy()


def asks_for(policy: Policy, part: OptIn) -> bool:
    """True if a policy overrides the callers' own settings for this part.

    That is the case if the policy has a non-default value in the part, or names the
    part in ``explicit``. A default value alone does not count, because every document
    that was read from the API contains all default values.
    """
    if part in policy.explicit:
        return True
    if part is OptIn.SPILL_FACTOR:
        return policy.balancing.spill_factor != DEFAULT.balancing.spill_factor
    # Ignore ``budget_pct``. A different budget only limits how often callers retry, and
    # does not replace the callers' own retry settings.
    return replace(policy.retry, budget_pct=DEFAULT.retry.budget_pct) != DEFAULT.retry


def newer_fields(policy: Policy) -> dict[str, int]:
    """Return the newer features that a policy uses, each with the schema it needs."""
    by_schema: dict[int, dict[str, object]] = {
        SchemaOf.newer_policy_fields: {
            "timeout_ms": policy.timeout_ms,
            "explicit": policy.explicit,
            "breaker.compare": not policy.breaker.compare,
            "the strategy adaptive": policy.balancing.policy == "adaptive",
        },
        SchemaOf.allowed_waits: {"may_wait_ms": policy.may_wait_ms},
    }
    return {
        name: schema
        for schema, used in by_schema.items()
        for name, is_used in used.items()
        if is_used
    }


def for_callers(policy: Policy) -> Policy | None:
    """Return the policy without the fields that only replicas use.

    Returns None if the remaining fields all have their default values.
    """
    if policy.may_wait_ms:
        policy = replace(policy, may_wait_ms=0)
    return None if policy == DEFAULT else policy


def for_picks(policy: Policy) -> Policy | None:
    """Return the part of a policy that is sent as the policy in events for callers.

    The breaker settings, ``timeout_ms`` and ``explicit`` are reset to their defaults,
    because the events carry them separately. As in ``for_callers``, the fields that
    only replicas use are left out, and the result is None if nothing but defaults
    remains.
    """
    return for_callers(
        replace(policy, breaker=DEFAULT.breaker, timeout_ms=0, explicit=())
    )


def attribute_name(name: str) -> str:
    """Return an attribute's name in normalized form, for matching routes.

    The names of HTTP headers (``header.X-Canary``) are case-insensitive.
    """
    lower = name.lower()
    return lower if lower.startswith("header.") else name


def max_ejected(healthy: int, settings: BreakerSettings) -> int:
    """Return how many of the ``healthy`` instances may be ejected at once."""
    by_share = max(1, healthy * settings.max_ejection_pct // 100)
    if settings.max_ejection_pct == 0:
        by_share = 0
    return max(0, min(by_share, healthy - settings.min_healthy))
