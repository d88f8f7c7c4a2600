"""How an instance is probed, and how long its lease lasts.

What the registration asks for comes first, then the registry's settings.
"""

from dataclasses import dataclass, replace

import msgspec

from registry.model import Check, NamedCheck, OtherProbe, Registration
from registry.ports import Target

# For the question to the other replicas and their answers, beside the time-out of their
# probes.
OPINIONS_S = 3.0
# The HTTP API refuses shorter ones. This is a second guard: they would keep the loop
# busy.
MIN_INTERVAL_S = 0.1
# A lenient check runs at least so often within a TTL, to renew the lease in time.
LENIENT_PROBES_PER_TTL = 4


@dataclass(frozen=True, slots=True)
class CheckSettings:
    """The settings for registrations that ask for nothing else."""

    interval_s: float = 30.0
    timeout_s: float = 5.0
    failures: int = 3
    successes: int = 1
    # How long an expired instance with a check stays known; 0: for ever.
    deregister_after_s: float = 3600.0


class Plan(msgspec.Struct, frozen=True, gc=False):
    """One registration's checks with every value resolved.

    Invariant: 0 < ``timeout_s`` <= ``interval_s``; ``failures`` and ``successes`` >= 1.
    """

    kind: str
    host: str
    port: int
    # http: never empty; grpc: a service name, empty for the server as a whole.
    path: str
    interval_s: float
    timeout_s: float
    failures: int
    successes: int
    expected_status: int
    # See ``lease_s``; 0 means a permanent registration.
    lease_s: float
    # With named checks: the probes of all checks. The fields above describe the first.
    targets: tuple[Target, ...] = ()
    # See ``Check``.
    is_lenient: bool = False
    other: OtherProbe | None = None

    @property
    def target(self) -> Target:
        if self.targets:
            return replace(self.targets[0], others=self.targets[1:])
        own = Target(
            kind=self.kind,
            host=self.host,
            port=self.port,
            path=self.path,
            timeout_s=self.timeout_s,
            expected_status=self.expected_status,
        )
        if (other := self.other) is None:
            return own
        there = replace(own, kind=other.kind, port=other.port, path=other.path)
        return replace(own, alternative=there)


def plan_of(registration: Registration, settings: CheckSettings) -> Plan | None:
    """Return how the registration is probed; None if it has no check."""
    checks = _probed_checks(registration)
    if not checks:
        return None
    targets = tuple([_target(registration, check, settings) for check in checks])
    first = targets[0]
    interval_s, timeout_s = _pace_s(checks, settings)
    is_lenient = checks[0].is_lenient
    if is_lenient and registration.ttl_seconds:
        interval_s = min(interval_s, registration.ttl_seconds / LENIENT_PROBES_PER_TTL)
        timeout_s = min(timeout_s, interval_s)
    return Plan(
        kind=first.kind,
        host=first.host,
        port=first.port,
        path=first.path,
        interval_s=interval_s,
        timeout_s=timeout_s,
        failures=_failures(checks, settings),
        successes=max(1, *[c.successes or settings.successes for c in checks]),
        expected_status=first.expected_status,
        lease_s=lease_s(registration, settings),
        targets=targets if registration.checks and not is_lenient else (),
        is_lenient=is_lenient,
        other=checks[0].other,
    )


def lease_s(registration: Registration, settings: CheckSettings) -> float:
    """Return how long one proof of life lasts; 0 means a permanent registration.

    With a check it is at least the time of a whole verdict: all failures, then the
    opinions of the other replicas. Their answer may be the only proof of life of an
    instance that the leader cannot reach. A lenient check never lengthens it.
    """
    ttl_s = registration.ttl_seconds
    checks = _probed_checks(registration)
    if not checks or ttl_s == 0 or checks[0].is_lenient:
        return ttl_s
    interval_s, timeout_s = _pace_s(checks, settings)
    failures = max(2, _failures(checks, settings))
    return max(ttl_s, failures * interval_s + 2 * timeout_s + OPINIONS_S)


def _probed_checks(registration: Registration) -> list[Check]:
    first = registration.probed
    if first is None:
        return []
    named = (c for c in registration.checks if not c.is_reported and c is not first)
    checks = [first, *named]
    # Consul's API can add full checks, and then those alone count.
    return (checks[1:] or checks) if first.is_lenient else checks


def _target(
    registration: Registration, check: Check, settings: CheckSettings
) -> Target:
    named = check if isinstance(check, NamedCheck) else None
    path = check.path
    if check.kind == "http" and not path:
        path = registration.health_endpoint or "/"
    return Target(
        kind=check.kind,
        host=(named and named.host) or registration.host,
        port=(named and named.port) or registration.port,
        path=path,
        timeout_s=_timeout_s(check, settings),
        expected_status=check.expected_status,
        check=named,
    )


def _pace_s(checks: list[Check], settings: CheckSettings) -> tuple[float, float]:
    """Return the interval and the time-out of all probes of an instance together.

    They are made at the shortest interval, but each has its own time-out in full.
    """
    timeout_s = max([_timeout_s(check, settings) for check in checks])
    interval_s = min([_interval_s(check, settings) for check in checks])
    return max(interval_s, timeout_s), timeout_s


def _failures(checks: list[Check], settings: CheckSettings) -> int:
    return max(1, min([check.failures or settings.failures for check in checks]))


def _interval_s(check: Check, settings: CheckSettings) -> float:
    return max(MIN_INTERVAL_S, check.interval_seconds or settings.interval_s)


def _timeout_s(check: Check, settings: CheckSettings) -> float:
    # A probe ends before the next one of the same instance is due.
    wanted_s = check.timeout_seconds or settings.timeout_s
    return min(_interval_s(check, settings), wanted_s)
