"""A service's policy: how its instances are picked, judged and routed to. Pure.

There is one value per service. SetPolicy replicates it as a whole, so all replicas act
by the same one.

A field that a document omits has the default given here. A default never changes,
because logs are replayed with it, and every replica of every version must come to the
same result (I1).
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
    # A zone keeps min(1, spill_factor x its healthy share) of its calls. Envoy calls
    # this the overprovisioning factor.
    spill_factor: float = 1.4
    # How long a new or returning instance needs to reach its full share. 0 turns slow
    # start off.
    slow_start_ms: int = 0
    # The share of its full traffic with which an instance begins its slow start.
    slow_start_min_pct: int = 10
    # Panic threshold: if at most this share of the healthy instances is not ejected,
    # picks use the ejected instances too. With 0, they do so only if all are ejected.
    panic_pct: int = 0


class BreakerMode(StrEnum):
    """What happens if the calls of an instance fail."""

    ENFORCE = "enforce"
    # The breaker's state is shown, but no instance is ejected.
    MONITOR = "monitor"
    DISABLED = "disabled"


class WindowType(StrEnum):
    """How the window of a rate is measured."""

    TIME = "time"
    COUNT = "count"


class Window(msgspec.Struct, frozen=True, gc=False, omit_defaults=True):
    """The calls that count for a rate."""

    type: WindowType = WindowType.TIME
    # Milliseconds for a time window, or calls for a count window.
    size: int = 30_000
    # How many buckets a time window is divided into. A count window ignores it.
    buckets: int = 10


class BreakerSettings(msgspec.Struct, frozen=True, gc=False, omit_defaults=True):
    """When the circuit breaker ejects an instance, and how the instance returns."""

    # None: enforce, unless the registry's settings disable breakers.
    mode: BreakerMode | None = None
    window: Window = Window()
    # With fewer calls than this in the window there is no rate.
    min_calls: int = 20
    failure_rate_pct: int = 50
    slow_ms: int = 2_000
    # Rate of calls slower than ``slow_ms``; 0: slow calls do not count.
    slow_rate_pct: int = 90
    # Failures in a row that open the breaker, whatever the rate; 0: they are not
    # counted.
    consecutive_errors: int = 5
    consecutive_connect_errors: int = 3
    open_ms: int = 5_000
    # Each opening that follows another one lasts this many times longer.
    open_multiplier: float = 2.0
    open_max_ms: int = 300_000
    # Up to this percentage is added to the open time, at random. Jitter never shortens
    # the time.
    jitter_pct: int = 10
    # While half open: trial calls in flight at a time, in the whole cluster.
    half_open_permits: int = 3
    half_open_successes: int = 3
    half_open_timeout_ms: int = 10_000
    # At most this share of the healthy instances is ejected. Unless it is 0, it always
    # allows one ejection.
    max_ejection_pct: int = 50
    # At least this many healthy instances are never ejected.
    min_healthy: int = 1
    # After ``open_ms``, a passing health check ends the longer back-off early.
    half_open_on_check: bool = True
    error_statuses: tuple[str, ...] = ("5xx",)
    ignore_statuses: tuple[str, ...] = ("501",)
    # False: the thresholds alone decide, however the other instances do.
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
    """Which instances a call may use. The first route that matches a call decides.

    It has either ``subset`` or ``split``. Without ``match`` it matches every call.
    """

    # Attributes of the call, which a pick passes as ``attr.NAME=VALUE``.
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
    # How long each try may wait for the response headers; 0: no limit.
    timeout_ms: int = 0
    # The ``OptIn`` parts that callers must follow even if the policy has the default
    # values for them. Sorted.
    explicit: tuple[str, ...] = ()
    # How long a call may wait without counting as hung, as a long poll does. Only the
    # replicas use it.
    may_wait_ms: int = 0


DEFAULT = Policy()


def asks_for(policy: Policy, part: OptIn) -> bool:
    """Tell if a policy replaces the callers' own rule for this part.

    A policy does so if it changes the part, or names it in ``explicit``. A default
    value alone does not count, because every document that was read from the API
    contains all default values.
    """
    if part in policy.explicit:
        return True
    if part is OptIn.SPILL_FACTOR:
        return policy.balancing.spill_factor != DEFAULT.balancing.spill_factor
    # Ignore ``budget_pct``. Changing it only limits how often callers retry, and does
    # not replace their own retry settings.
    return replace(policy.retry, budget_pct=DEFAULT.retry.budget_pct) != DEFAULT.retry


def newer_fields(policy: Policy) -> dict[str, int]:
    """Return the later features that a policy uses, each with the schema it needs."""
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
    """Return what callers follow of a policy, or None if that has only defaults."""
    if policy.may_wait_ms:
        policy = replace(policy, may_wait_ms=0)
    return None if policy == DEFAULT else policy


def for_picks(policy: Policy) -> Policy | None:
    """Like ``for_callers``, but without the breaker, timeout and ``explicit``.

    Events send those fields beside the policy.
    """
    return for_callers(
        replace(policy, breaker=DEFAULT.breaker, timeout_ms=0, explicit=())
    )


def attribute_name(name: str) -> str:
    """Return the name by which attributes of calls are compared.

    Names of HTTP headers (``header.X-Canary``) do not differ by letter case.
    """
    lower = name.lower()
    return lower if lower.startswith("header.") else name


def max_ejected(healthy: int, settings: BreakerSettings) -> int:
    """Return how many of the ``healthy`` instances may be ejected at once."""
    by_share = max(1, healthy * settings.max_ejection_pct // 100)
    if settings.max_ejection_pct == 0:
        by_share = 0
    return max(0, min(by_share, healthy - settings.min_healthy))
