"""Builds the prober and its rules from the health check settings."""

import ssl

from registry.config.settings import HealthCheckConfig
from registry.health.leases.check_plan import CheckSettings
from registry.health.networks import NetworkRules
from registry.health.probes.prober import MAX_KEPT, TableProber, tls_context
from registry.health.scheduler import MAX_AT_ONCE
from registry.http.connections.open_files import for_checks, read_limit


def settings_of(health: HealthCheckConfig) -> CheckSettings:
    """Return the defaults for checks."""
    return CheckSettings(
        interval_s=health.interval_seconds,
        timeout_s=health.timeout_seconds,
        failures=health.failure_threshold,
        successes=health.success_threshold,
        deregister_after_s=health.deregister_after_seconds,
    )


def rules_of(health: HealthCheckConfig) -> NetworkRules:
    """Return which addresses may be checked."""
    return NetworkRules(allow=health.allow, deny=health.deny)


def tls_of(health: HealthCheckConfig) -> ssl.SSLContext:
    """Return the TLS context for checks. Raises ValueError for an unusable file."""
    return tls_context(verify=health.tls_verify, ca_file=health.tls_ca_file)


def unusable_files(health: HealthCheckConfig) -> list[str]:
    """Describe each configured file that cannot be used."""
    try:
        tls_of(health)
    except ValueError as error:
        return [str(error)]
    return []


def prober_of(
    health: HealthCheckConfig, rules: NetworkRules, tls: ssl.SSLContext
) -> TableProber:
    """Make the prober, for the running event loop."""
    return TableProber(
        rules,
        tls=tls,
        max_kept=kept_connections(read_limit()[0]),
        max_open=for_checks(read_limit()[0]),
        keep_body_from=health.keep_body_from,
    )


def max_probes(soft_limit: int) -> int:
    """Return how many health check probes may run at the same time.

    The limit covers scheduled checks and second opinions (a failed probe that another
    replica repeats). ``soft_limit`` is the process's limit on open files, a part of
    which is set aside for checks. These probes get three quarters of that part. The
    last quarter is for:

    - probing the ports of instances that a sync has registered,
    - retries and DNS lookups,
    - a few probes beyond this limit, which keep it fair (see ``health.fair_queue``).

    Idle connections are closed to make room for probes. Worker processes do not raise
    the limit, because if the workers fail, the leader must make all probes itself.
    """
    return min(MAX_AT_ONCE, max(1, for_checks(soft_limit) * 3 // 4))


def kept_connections(soft_limit: int) -> int:
    """Return how many connections to instances may be kept."""
    return max(1, min(MAX_KEPT, for_checks(soft_limit) // 2))
