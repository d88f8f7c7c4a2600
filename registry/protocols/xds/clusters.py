"""A service's policy as the settings of a cluster. Pure.

gRPC gets only what it knows: gRFC A27 (clusters), A32 (open calls), A42 (ring hash),
A48 (least request), A50 (outlier detection) and A52 (lists of balancing policies).
"""

from collections.abc import Set

from registry.config.settings import LoadBalancingConfig
from registry.protocols.xds.resources import (
    Client,
    ClientContext,
    Document,
    ResourceType,
    duration,
    extension,
    typed,
)
from registry.protocols.xds.subsets import WEBSOCKET, by_position, share_in_policy
from registry.selection.outliers import compares
from registry.selection.retries import NO_ANSWER, retry_rules
from registry.selection.routes import is_releasing
from registry.state.catalog.policies.policy import (
    Balancing,
    BreakerMode,
    BreakerSettings,
    Policy,
    WindowType,
    ZoneUse,
)
from registry.support.names.addresses import AppProtocol

# How an Envoy that got a cluster over REST asks for its endpoints.
REST_REFRESH_MS, REST_TIMEOUT_MS = 50, 30_000
ADS: Document = {"ads": {}, "resource_api_version": "V3"}

_HTTP_OPTIONS = "upstreams.http.v3.HttpProtocolOptions"
# A POST fails if the instance closes an idle connection just then, so Envoy must close
# first. gunicorn waits 2 s; uvicorn, Node.js and Apache wait 5 s.
_IDLE_MS = 1_000
# How many instances are compared for a call. gRPC allows at most 10.
_CHOICES = {"p2c": 2, "adaptive": 3, "least_connections": 10}
# With more, all draws of a retry may hit the two dead ones of three instances.
_MAX_ENVOY_CHOICES = 4
# Each worker reports by itself, so older successes arrive among the first failures. If
# Envoy ejected at the breaker's own number, the breaker would never see such a row.
_REPORTED_ROWS = 3
_LEAST_INTERVAL_MS = 1_000
# Each of these makes Envoy retry a failed connection.
_CONNECT_ERRORS = frozenset(("connect_error", "reset"))
# A killed instance fails its whole share of the calls at once, and Envoy charges even
# failed connections to the budget. A policy that retries answers keeps Envoy's 3.
_FREE_RETRIES = 1_000
# Clients allow 1,024 unless they get a number. This one also fits a signed integer.
UNLIMITED = 2**31 - 1
_UNEJECTS = "successful_active_health_check_uneject_host"
_IGNORE_BROKEN_CONNECTIONS = {
    "enforcing_consecutive_local_origin_failure": 0,
    "enforcing_failure_percentage_local_origin": 0,
}


def may_retry_at_canary(policy: Policy, strategy: str) -> bool:
    """Return True if a canary may back up the only proven instance.

    A policy's own rules could send every 503 there, and a timeout every slow call.
    Hashed calls would need ejections.
    """
    is_split = any(0 < one.pct < 100 for route in policy.routes for one in route.split)
    is_hashed = (policy.balancing.policy or strategy) == "consistent_hash"
    return is_split and not (is_hashed or retry_rules(policy) or policy.timeout_ms)


def cluster(
    name: str,
    policy: Policy,
    settings: LoadBalancingConfig,
    client: Client,
    caller: ClientContext,
    *,
    protocols: Set[AppProtocol],
    spans_zones: bool = False,
    is_remote: bool = False,
) -> Document:
    """Return a cluster whose endpoints have the same name.

    ``protocols``: what the service's instances serve.
    ``spans_zones``: the client has a zone, and the instances are in several.
    ``is_remote``: another datacenter's instances take the calls. They have no breakers.
    """
    document: Document = {
        "@type": ResourceType.CLUSTER.value,
        "name": name,
        "type": "EDS",
        "eds_cluster_config": {"eds_config": _source(caller), "service_name": name},
    }
    filled = settings.defaults.fill(policy)
    algorithm, breaker = filled.balancing.policy, filled.breaker
    if algorithm == "adaptive" and is_releasing(policy.routes):
        algorithm = "weighted"  # As in ``ServicePools.balancer``.
    mode = breaker.mode
    is_enforced = mode is BreakerMode.ENFORCE and breaker.max_ejection_pct > 0
    if client is Client.GRPC:
        document |= _grpc_balancing(algorithm)
        document["circuit_breakers"] = {"thresholds": [{"max_requests": UNLIMITED}]}
        if is_enforced:
            document["outlier_detection"] = _grpc_outliers(breaker)
        return document
    # Over REST a former cluster stays for seconds. It must not overwrite the gauges of
    # its successor, such as the number of healthy endpoints.
    position = by_position(name)
    if position != name and (not caller.rest_cluster or share_in_policy(name, policy)):
        document["alt_stat_name"] = position
    document |= _envoy_balancing(algorithm, policy.balancing, caller)
    if mode is not BreakerMode.DISABLED:
        document["outlier_detection"] = _envoy_outliers(
            breaker, caller, is_enforced=is_enforced
        )
        if caller.has_opted_in and compares(breaker) and not is_remote:
            document["outlier_detection"] |= _last_resort(
                filled, caller, spans_zones=spans_zones
            )
            is_stuck = not _retries_suffice(filled, spans_zones=spans_zones)
            if is_enforced and caller.is_gateway and is_stuck:
                document |= _connection_checks()
                # An open port does not show that an ejected instance works again.
                document["outlier_detection"][_UNEJECTS] = False
        if caller.has_opted_in and may_retry_at_canary(policy, settings.strategy):
            # Otherwise a stranger's stalled uploads could move all calls to the canary.
            document["outlier_detection"] |= _IGNORE_BROKEN_CONNECTIONS
    document["circuit_breakers"] = _envoy_limits(policy, caller)
    return document | _envoy_http(protocols, caller)


def for_websockets(document: Document) -> Document:
    """Turn a cluster into its twin, which ejects no instance for broken connections.

    Envoy counts each WebSocket that an instance closes as a broken connection (Envoy's
    issue 24690). An ejection would move routing keys, and so end their sessions.
    """
    document["alt_stat_name"] = by_position(document["name"]) + WEBSOCKET
    document["name"] += WEBSOCKET
    document["eds_cluster_config"]["service_name"] += WEBSOCKET
    outliers = document.get("outlier_detection", {})
    if outliers.get("enforcing_consecutive_local_origin_failure"):
        document |= _connection_checks()  # They find dead instances instead.
        outliers[_UNEJECTS] = False
    outliers |= _IGNORE_BROKEN_CONNECTIONS
    return document


def _envoy_http(protocols: Set[AppProtocol], caller: ClientContext) -> Document:
    http1: Document = {"http_protocol_options": {}}
    http2: Document = {"http2_protocol_options": {}}
    if protocols == {AppProtocol.HTTP2}:
        return http_options(explicit_http_config=http2)
    idle = {"common_http_protocol_options": {"idle_timeout": duration(_IDLE_MS)}}
    # One instance without a check or tag must not end the gRPC calls to all others.
    if caller.passes_http2 and protocols - {AppProtocol.HTTP}:
        return http_options(use_downstream_protocol_config=http1 | http2, **idle)
    if caller.has_opted_in:
        return http_options(explicit_http_config=http1, **idle)
    return {}


def http_options(**fields: object) -> Document:
    """Return the field of an Envoy cluster that says how it speaks HTTP."""
    options = {f"envoy.extensions.{_HTTP_OPTIONS}": typed(_HTTP_OPTIONS, **fields)}
    return {"typed_extension_protocol_options": options}


def _source(caller: ClientContext) -> Document:
    if not caller.rest_cluster:
        return ADS
    source = {
        "api_type": "REST",
        "transport_api_version": "V3",
        "cluster_names": [caller.rest_cluster],
        "refresh_delay": duration(REST_REFRESH_MS),
        "request_timeout": duration(REST_TIMEOUT_MS),
    }
    return {"api_config_source": source, "resource_api_version": "V3"}


def _retries_answers(policy: Policy) -> bool:
    return bool((rules := retry_rules(policy)) and set(rules.on) - set(NO_ANSWER))


def _envoy_limits(policy: Policy, caller: ClientContext) -> Document:
    budget: Document = {"budget_percent": {"value": policy.retry.budget_pct}}
    # Envoy retries a timeout like a reset, which could multiply an overload.
    if caller.has_opted_in and not (_retries_answers(policy) or policy.timeout_ms):
        budget["min_retry_concurrency"] = _FREE_RETRIES
    limits = {
        "max_connections": UNLIMITED,
        "max_pending_requests": UNLIMITED,
        "max_requests": UNLIMITED,
        # It replaces ``max_retries``.
        "retry_budget": budget,
    }
    # A user's own routes may choose the high priority, which has limits of its own.
    return {"thresholds": [{"priority": p, **limits} for p in ("DEFAULT", "HIGH")]}


def _envoy_balancing(
    algorithm: str, balancing: Balancing, caller: ClientContext
) -> Document:
    # Envoy panics below its threshold and never with 0; a policy says "at most".
    threshold = {"value": min(100, balancing.panic_pct + 1)}
    config: Document = {"healthy_panic_threshold": threshold}
    choices = _CHOICES.get(algorithm, 0)
    if caller.has_opted_in:
        choices = min(choices, _MAX_ENVOY_CHOICES)
        # Otherwise an ejection can take a second to reach Envoy's workers.
        config["update_merge_window"] = "0s"
    if balancing.zone is ZoneUse.IGNORE:
        config["zone_aware_lb_config"] = {"routing_enabled": {"value": 0}}
    common = {"common_lb_config": config}
    if algorithm == "consistent_hash":
        # Unlike a ring, its table has the same size whatever the weights are.
        return {"lb_policy": "MAGLEV", **common}
    options: Document = {}
    if balancing.slow_start_ms:
        options["slow_start_config"] = {
            "slow_start_window": duration(balancing.slow_start_ms),
            "min_weight_percent": {"value": balancing.slow_start_min_pct},
        }
    if choices:
        options["choice_count"] = choices
        return {
            "lb_policy": "LEAST_REQUEST",
            "least_request_lb_config": options,
            **common,
        }
    return {"lb_policy": "ROUND_ROBIN", "round_robin_lb_config": options, **common}


def _grpc_balancing(algorithm: str) -> Document:
    if algorithm == "consistent_hash":
        return {"lb_policy": "RING_HASH"}
    if algorithm not in _CHOICES:
        return {"lb_policy": "ROUND_ROBIN"}
    # gRPC's C core rejects LEAST_REQUEST. From a list, each takes the first it knows.
    within_locality = _policies(
        _policy("least_request", "LeastRequest", choice_count=_CHOICES[algorithm]),
        _policy("round_robin", "RoundRobin"),
    )
    by_locality = _policy(
        "wrr_locality", "WrrLocality", endpoint_picking_policy=within_locality
    )
    return {"lb_policy": "ROUND_ROBIN", "load_balancing_policy": _policies(by_locality)}


def _policy(name: str, message: str, **fields: object) -> Document:
    path = f"load_balancing_policies.{name}"
    return extension(f"envoy.{path}", f"{path}.v3.{message}", **fields)


def _policies(*policies: Document) -> Document:
    return {"policies": [{"typed_extension_config": each} for each in policies]}


def _outliers(breaker: BreakerSettings) -> Document:
    # An ejection ends only with an interval, so a long window would prolong it.
    interval_ms = breaker.open_ms
    if breaker.window.type is WindowType.TIME:
        interval_ms = min(interval_ms, breaker.window.size)
    return {
        "interval": duration(max(interval_ms, _LEAST_INTERVAL_MS)),
        "base_ejection_time": duration(breaker.open_ms),
        "max_ejection_time": duration(breaker.open_max_ms),
        "max_ejection_percent": breaker.max_ejection_pct,
        "failure_percentage_request_volume": breaker.min_calls,
        "failure_percentage_minimum_hosts": breaker.min_healthy + 1,
        # It is on by default, and breakers have nothing like it.
        "enforcing_success_rate": 0,
    }


def _grpc_outliers(breaker: BreakerSettings) -> Document:
    return {
        **_outliers(breaker),
        # gRPC ejects above the threshold; breakers open at it.
        "failure_percentage_threshold": breaker.failure_rate_pct - 1,
        "enforcing_failure_percentage": 100,
    }


def _last_resort(
    policy: Policy, caller: ClientContext, *, spans_zones: bool
) -> Document:
    """Leave it to the breakers to judge an instance that still serves any call.

    Envoy does not compare instances, so one bad path or caller would eject healthy
    ones. What remains protects its calls while the registry is down; see
    ``grpc.ejection_lease``.
    """
    breaker = policy.breaker
    fields: Document = {
        "enforcing_consecutive_5xx": 0,
        "failure_percentage_threshold": 100,
        "failure_percentage_request_volume": min(
            breaker.min_calls, breaker.consecutive_errors or breaker.min_calls
        ),
    }
    # Timeouts and strangers' stalled uploads count among the failed connections. But a
    # hashed call would fail until a check has found the dead instance.
    can_wait = caller.is_gateway and not _hashes_with_backups(policy, spans_zones)
    is_misleading = policy.timeout_ms or can_wait
    if is_misleading or _retries_suffice(policy, spans_zones=spans_zones):
        fields["enforcing_consecutive_local_origin_failure"] = 0
    return fields


def _connection_checks() -> Document:
    """Let Envoy find dead instances by connections that no stranger can spoil."""
    times = dict.fromkeys(("timeout", "interval", "no_traffic_interval"), "2s")
    check = {"unhealthy_threshold": 2, "healthy_threshold": 1, "tcp_health_check": {}}
    # Otherwise an instance that has left the list would get calls while it listens.
    return {"health_checks": [times | check], "ignore_health_on_host_removal": True}


def _retries_suffice(policy: Policy, *, spans_zones: bool) -> bool:
    """Return True if a call gets past a dead instance that is not ejected."""
    if _retries_answers(policy):
        return False  # Its budget is too small for the whole share of an instance.
    rules, needed = retry_rules(policy), 3 if policy.failover else 2
    if rules and (rules.attempts < needed or _CONNECT_ERRORS.isdisjoint(rules.on)):
        return False
    return not _hashes_with_backups(policy, spans_zones)


def _hashes_with_backups(policy: Policy, spans_zones: bool) -> bool:
    """Envoy's hashing ignores ``retry_priority``, so no retry reaches a backup."""
    has_backups = spans_zones or policy.failover or any(r.split for r in policy.routes)
    return bool(has_backups) and policy.balancing.policy == "consistent_hash"


def _envoy_outliers(
    breaker: BreakerSettings, caller: ClientContext, *, is_enforced: bool
) -> Document:
    """What is not enforced still shows in Envoy's statistics."""
    enforced = 100 if is_enforced else 0
    # Envoy counts all of 5xx or none.
    for_statuses = enforced if "5xx" in breaker.error_statuses else 0
    errors = breaker.consecutive_errors
    local_errors = breaker.consecutive_connect_errors or errors
    return {
        **_outliers(breaker),
        "max_ejection_time_jitter": duration(
            breaker.open_ms * breaker.jitter_pct // 100
        ),
        "always_eject_one_host": True,
        "failure_percentage_threshold": breaker.failure_rate_pct,
        "enforcing_failure_percentage": for_statuses,
        "consecutive_5xx": errors * (_REPORTED_ROWS if caller.has_opted_in else 1),
        "enforcing_consecutive_5xx": for_statuses if errors else 0,
        "split_external_local_origin_errors": True,
        "consecutive_local_origin_failure": local_errors,
        "enforcing_consecutive_local_origin_failure": enforced if local_errors else 0,
        "enforcing_failure_percentage_local_origin": enforced,
        "enforcing_local_origin_success_rate": 0,
    }
