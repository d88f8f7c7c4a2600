"""A service's policy: how its instances are picked, judged and routed to. Pure.

There is one value per service. SetPolicy replicates it as a whole, so all replicas act
by the same one.

A field that a document omits has the default given here. A default never changes,
because logs are replayed with it, and every replica of every version must come to the
same result (I1).
"""

from enum import StrEnum

import msgspec

from registry.model import MetadataValue, ServiceName


class ZoneUse(StrEnum):
    """How a pick uses the caller's zone."""

    # Its own zone first. Calls spill over to others if too few instances are healthy.
    PREFER = "prefer"
    REQUIRE = "require"
    IGNORE = "ignore"


class Balancing(msgspec.Struct, frozen=True, gc=False, omit_defaults=True):
    """How one of the instances is picked."""

    # Name of the algorithm; empty: that of the registry's settings.
    policy: str = ""
    zone: ZoneUse = ZoneUse.PREFER
    # A zone keeps min(1, spill_factor x its healthy share) of its calls. Envoy calls
    # this the overprovisioning factor.
    spill_factor: float = 1.4
    # How long a new or returning instance needs to reach its full share; 0: none.
    slow_start_ms: int = 0
    # The share that it begins with.
    slow_start_min_pct: int = 10
    # If at most this share of the healthy instances is not cut off, picks use the
    # cut-off ones, too. 0: only if there are no others.
    panic_pct: int = 0


class BreakerMode(StrEnum):
    """What happens if the calls of an instance fail."""

    ENFORCE = "enforce"
    # The breaker's state is shown, but no instance is cut off.
    MONITOR = "monitor"
    DISABLED = "disabled"


class WindowType(StrEnum):
    """How the window of a rate is measured."""

    TIME = "time"
    COUNT = "count"


class Window(msgspec.Struct, frozen=True, gc=False, omit_defaults=True):
    """The calls that count for a rate."""

    type: WindowType = WindowType.TIME
    # Milliseconds, or calls.
    size: int = 30_000
    # Only for a window of time.
    buckets: int = 10


class BreakerSettings(msgspec.Struct, frozen=True, gc=False, omit_defaults=True):
    """When an instance is cut off, and how it returns."""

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
    # At most this much is added to the time, at random. It is never shortened.
    jitter_pct: int = 10
    # While half open: trial calls in flight at a time, in the whole cluster.
    half_open_permits: int = 3
    half_open_successes: int = 3
    half_open_timeout_ms: int = 10_000
    # At most this share of the healthy instances is cut off. Unless it is 0, one always
    # may be.
    max_ejection_pct: int = 50
    # At least this many healthy instances are never cut off.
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


DEFAULT = Policy()


def for_callers(policy: Policy) -> Policy | None:
    """Return the part of a policy that callers follow; None if it has only defaults."""
    statuses = BreakerSettings(
        error_statuses=policy.breaker.error_statuses,
        ignore_statuses=policy.breaker.ignore_statuses,
    )
    followed = msgspec.structs.replace(policy, breaker=statuses)
    return None if followed == DEFAULT else followed


def for_picks(policy: Policy) -> Policy | None:
    """Like ``for_callers``, but without the statuses."""
    followed = msgspec.structs.replace(policy, breaker=DEFAULT.breaker)
    return None if followed == DEFAULT else followed


def attribute_name(name: str) -> str:
    """Return the name by which attributes of calls are compared.

    Names of HTTP headers (``header.X-Canary``) do not differ by letter case.
    """
    lower = name.lower()
    return lower if lower.startswith("header.") else name


def max_ejected(healthy: int, settings: BreakerSettings) -> int:
    """Return how many of the ``healthy`` instances may be cut off at once."""
    by_share = max(1, healthy * settings.max_ejection_pct // 100)
    if settings.max_ejection_pct == 0:
        by_share = 0
    return max(0, min(by_share, healthy - settings.min_healthy))
