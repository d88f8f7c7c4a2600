"""How each check of an instance is probed, and how long the lease lasts.

Values in the registration take precedence over the registry's settings.
"""

from base64 import b64encode
from dataclasses import dataclass

import msgspec
from msgspec.structs import replace

from registry.model import Check, NamedCheck, OtherProbe, Registration
from registry.ports import ProbeTarget
from registry.support.wording.redaction import HIDDEN, has_hidden

# The time allowed for asking other replicas for a second opinion, in addition to the
# timeout of their probes.
OPINIONS_S = 3.0
# The shortest probe interval. The HTTP API already refuses shorter intervals. This is a
# second guard, because such intervals would keep the event loop busy.
MIN_INTERVAL_S = 0.1
# A lenient check (one that heartbeats can overrule) is probed at least this many times
# per TTL, so that it can renew the lease in time.
LENIENT_PROBES_PER_TTL = 4
# Credentials in a URL are stored as a Basic authorization header. This is the value of
# that header if the credentials were replaced by the `(hidden)` placeholder.
_HIDDEN_LOGIN = "Basic " + b64encode(f"{HIDDEN}:".encode()).decode()


@dataclass(frozen=True, slots=True)
class CheckSettings:
    """The default check settings, for registrations that do not override them."""

    interval_s: float = 30.0
    timeout_s: float = 5.0
    failures: int = 3
    successes: int = 1
    # How long an expired instance with a check is kept. 0 keeps it forever.
    deregister_after_s: float = 3600.0


class Plan(msgspec.Struct, frozen=True, gc=False):
    """One probed check of a registration, with every value resolved.

    Invariant: the interval and the timeout are above 0; ``failures`` and ``successes``
    are at least 1.
    """

    kind: str
    host: str
    port: int
    # For http, the request path, which is never empty. For grpc, the service name, or
    # empty to check the whole server.
    path: str
    interval_s: float
    # The timeout may exceed the interval. The next probe then waits for the running
    # probe to end.
    timeout_s: float
    failures: int
    successes: int
    expected_status: int
    # How long a renewal lasts (see the function ``lease_s``); 0 means a permanent
    # registration.
    lease_s: float
    check: Check | None = None
    origin: str = ""

    @property
    def named(self) -> NamedCheck | None:
        """The check if it is named (has an id and a stored result), else None."""
        return self.check if isinstance(self.check, NamedCheck) else None

    @property
    def check_id(self) -> str:
        """The named check's id. Empty for a plain ``check`` or ``health_endpoint``."""
        return self.check.id if isinstance(self.check, NamedCheck) else ""

    @property
    def is_strict(self) -> bool:
        """True if the check is probed only at its interval, with no early retries."""
        return isinstance(self.check, NamedCheck) and self.check.interval_seconds > 0

    @property
    def is_lenient(self) -> bool:
        return self.check is not None and self.check.is_lenient

    @property
    def other(self) -> OtherProbe | None:
        other = None if self.check is None else self.check.other
        if other is not None and has_hidden(other.path):
            return OtherProbe("tcp", other.port, "")
        return other

    @property
    def target(self) -> ProbeTarget:
        own = ProbeTarget(
            kind=self.kind,
            host=self.host,
            port=self.port,
            path=self.path,
            timeout_s=self.timeout_s,
            expected_status=self.expected_status,
            check=self.named,
            origin=self.origin,
        )
        if (other := self.other) is None:
            return own
        there = replace(own, kind=other.kind, port=other.port, path=other.path)
        return replace(own, alternative=there)


def lacks_secret(check: Check) -> bool:
    """True if the check's probe would send `(hidden)` in place of a secret."""
    if not isinstance(check, NamedCheck):
        return has_hidden(check.path)
    return not check.is_reported and (
        has_hidden(check.path)
        or check.body == HIDDEN
        or any(is_hidden_header(value) for _, value in check.headers)
    )


def is_hidden_header(value: str) -> bool:
    """True if a header's value is the placeholder for a hidden secret."""
    return value in (HIDDEN, _HIDDEN_LOGIN)


def plans_of(registration: Registration, settings: CheckSettings) -> list[Plan]:
    """Return how each check of a registration is probed."""
    checks = _probed_checks(registration)
    lasts_s = _lease_s(registration, checks, settings)
    return [_plan(registration, check, settings, lasts_s) for check in checks]


def plan_of(registration: Registration, settings: CheckSettings) -> Plan | None:
    """Return the plan of the first probed check; None if no check is probed."""
    return next(iter(plans_of(registration, settings)), None)


def lease_s(registration: Registration, settings: CheckSettings) -> float:
    """Return how long a renewal lasts. 0 means a permanent registration.

    With checks, the lease is at least as long as the slowest check needs to declare the
    instance unhealthy: all failed probes, then the second opinions of the other
    replicas. If the leader cannot reach an instance, a second opinion may be the only
    thing that renews its lease. A lenient check never lengthens the lease.
    """
    return _lease_s(registration, _probed_checks(registration), settings)


def _lease_s(
    registration: Registration, checks: list[Check], settings: CheckSettings
) -> float:
    ttl_s = registration.ttl_seconds
    if not checks or ttl_s == 0 or checks[0].is_lenient:
        return ttl_s
    return max(ttl_s, *[_verdict_s(check, settings) for check in checks])


def _verdict_s(check: Check, settings: CheckSettings) -> float:
    interval_s, timeout_s = _pace_s(check, settings)
    failures = max(2, check.failures or settings.failures)
    return failures * max(interval_s, timeout_s) + 2 * timeout_s + OPINIONS_S


def _probed_checks(registration: Registration) -> list[Check]:
    first = registration.probed
    if first is None:
        return []
    named = (c for c in registration.checks if not c.is_reported and c is not first)
    checks = [first, *named]
    # Through Consul's API, a registration with a lenient check can get ordinary checks,
    # too. The lenient check is then ignored.
    return (checks[1:] or checks) if first.is_lenient else checks


def _plan(
    registration: Registration, check: Check, settings: CheckSettings, lasts_s: float
) -> Plan:
    named = check if isinstance(check, NamedCheck) else None
    kind, path = check.kind, check.path
    if kind == "http" and not path:
        path = registration.health_endpoint or "/"
    # Replicas up to version 0.4.0 accept and store a check whose secret is missing. For
    # such a check, probe only the TCP port.
    if lacks_secret(check):
        kind, path = "tcp", ""
    interval_s, timeout_s = _pace_s(check, settings)
    if check.is_lenient and registration.ttl_seconds:
        interval_s = min(interval_s, registration.ttl_seconds / LENIENT_PROBES_PER_TTL)
        timeout_s = min(timeout_s, interval_s)
    return Plan(
        kind=kind,
        host=(named and named.host) or registration.host,
        port=(named and named.port) or registration.port,
        path=path,
        interval_s=interval_s,
        timeout_s=timeout_s,
        failures=max(1, check.failures or settings.failures),
        successes=max(1, check.successes or settings.successes),
        expected_status=check.expected_status,
        lease_s=lasts_s,
        # This is None if the registration has just a ``health_endpoint``. The argument
        # ``check`` is then a temporary object, built from that endpoint, and the plan
        # need not keep it in memory.
        check=named or registration.check,
        origin=registration.origin,
    )


def _pace_s(check: Check, settings: CheckSettings) -> tuple[float, float]:
    """Return (interval, timeout). A default timeout is capped at the interval."""
    interval_s = max(MIN_INTERVAL_S, check.interval_seconds or settings.interval_s)
    return interval_s, check.timeout_seconds or min(interval_s, settings.timeout_s)
