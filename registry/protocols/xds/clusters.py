"""Translates a service's policy into the settings of an xDS cluster. No I/O.

gRPC gets only the features that it supports: gRFC A27 (clusters), A32 (open calls), A42
(ring hash), A48 (least request), A50 (outlier detection) and A52 (lists of balancing
policies).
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

# The poll interval and request timeout for a cluster's endpoints, if Envoy got the
# cluster over REST.
REST_REFRESH_MS, REST_TIMEOUT_MS = 50, 30_000
ADS: Document = {"ads": {}, "resource_api_version": "V3"}

_HTTP_OPTIONS = "upstreams.http.v3.HttpProtocolOptions"
# Envoy's idle timeout for connections to instances. A POST fails if the instance closes
# an idle connection just as the request is sent, so Envoy must close first. gunicorn
# closes after 2 s; uvicorn, Node.js and Apache after 5 s.
_IDLE_MS = 1_000
# For each of our strategies: how many random instances the client compares to find the
# one with the fewest open calls. gRPC allows at most 10.
_CHOICES = {"p2c": 2, "adaptive": 3, "least_connections": 10}
# Caps the number of instances that Envoy compares. Dead instances have the fewest open
# calls, so they win each comparison that includes them. With a higher cap and two of
# three instances dead, every attempt of a retry could pick a dead instance.
_MAX_ENVOY_CHOICES = 4
# Envoy's threshold of consecutive errors is this multiple of our breaker's threshold.
# Each Envoy worker reports its calls separately, so reports of older successes reach us
# mixed in with the first failures. With the same threshold, Envoy would eject an
# instance before our breaker had seen enough failures in a row.
_CONSECUTIVE_ERRORS_FACTOR = 3
_LEAST_INTERVAL_MS = 1_000
# A policy that retries on either of these conditions makes Envoy retry a failed
# connection.
_CONNECT_ERRORS = frozenset(("connect_error", "reset"))
# Envoy limits its concurrent retries to a percentage of the active calls (the retry
# budget), but allows this many in any case. The number is high because when an instance
# is killed, all its calls fail at once and need a retry. Envoy counts even the retries
# of failed connections against the budget. If a policy retries on HTTP statuses or has
# a timeout, we keep Envoy's default of 3 instead.
_FREE_RETRIES = 1_000
# Replaces the clients' default limit of 1,024 connections and requests. It is the
# largest value that fits a signed 32-bit integer.
UNLIMITED = 2**31 - 1
_UNEJECTS = "successful_active_health_check_uneject_host"
_IGNORE_BROKEN_CONNECTIONS = {
    "enforcing_consecutive_local_origin_failure": 0,
    "enforcing_failure_percentage_local_origin": 0,
}


def may_retry_at_canary(policy: Policy, strategy: str) -> bool:
    """True if a retry may go to the canary when only one stable instance exists.

    This requires a policy with a traffic split. It is false in three more cases:

    - The policy has its own retry rules. Every call that gets a 503 could then be
      retried at the canary.
    - The policy has a timeout. Every slow call could then be retried at the canary.
    - The policy uses consistent hashing. The canary would be in a backup priority, and
      with hashing, a retry cannot reach a backup priority. Calls go there only after
      an ejection.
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
    """Return a cluster. Its endpoints resource has the same name.

    ``protocols`` are those that the service's instances speak. ``spans_zones`` means
    that the client has a zone, and the instances are in several zones. ``is_remote``
    means that the calls go to another datacenter's instances, which have no breakers.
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
        # As in our own picks; ``ServicePools.balancer`` says why.
        algorithm = "weighted"
    mode = breaker.mode
    is_enforced = mode is BreakerMode.ENFORCE and breaker.max_ejection_pct > 0
    if client is Client.GRPC:
        document |= _grpc_balancing(algorithm)
        document["circuit_breakers"] = {"thresholds": [{"max_requests": UNLIMITED}]}
        if is_enforced:
            document["outlier_detection"] = _grpc_outliers(breaker)
        return document
    # A cluster's stable name, such as `shop/1.0/v2,v1`, begins with its positional
    # name, `shop/1.0` (see ``subsets``). `alt_stat_name` makes Envoy report the
    # cluster's statistics under that shorter name. There is one exception. Over REST, a
    # cluster lingers for seconds after the policy has replaced it. Such a cluster gets
    # no `alt_stat_name`, or it could overwrite the gauges of the new cluster, such as
    # the number of healthy endpoints.
    position = by_position(name)
    if position != name and (not caller.rest_cluster or share_in_policy(name, policy)):
        document["alt_stat_name"] = position
    document |= _envoy_balancing(algorithm, policy.balancing, caller)
    if mode is not BreakerMode.DISABLED:
        document["outlier_detection"] = _envoy_outliers(
            breaker, caller, is_enforced=is_enforced
        )
        if caller.has_opted_in and compares(breaker) and not is_remote:
            document["outlier_detection"] |= _last_resort_ejection(
                filled, caller, spans_zones=spans_zones
            )
            is_stuck = not _retries_suffice(filled, spans_zones=spans_zones)
            if is_enforced and caller.is_gateway and is_stuck:
                document |= _connection_checks()
                # A passing TCP check must not end an ejection: an open port does not
                # show that the instance works again.
                document["outlier_detection"][_UNEJECTS] = False
        if caller.has_opted_in and may_retry_at_canary(policy, settings.strategy):
            # If an external client's upload stalls, Envoy counts that as a broken
            # connection to the instance. Ejecting the instance for that could move all
            # calls to the canary.
            document["outlier_detection"] |= _IGNORE_BROKEN_CONNECTIONS
    document["circuit_breakers"] = _envoy_limits(policy, caller)
    return document | _envoy_http(protocols, caller)


def for_websockets(document: Document) -> Document:
    """Turn a cluster into a WebSocket cluster, which ejects instances less often.

    When an instance closes a WebSocket, Envoy counts that as a broken connection
    (Envoy's issue 24690). If Envoy ejected the instance for that, the instance's
    routing keys would move to other instances, and those users would lose their
    sessions. The WebSocket cluster therefore ignores broken connections.

    Other calls still use the normal cluster, which has a drawback. After 5xx responses,
    an instance may be ejected in one of the two clusters but not in the other. A
    Socket.IO client then keeps polling, instead of switching to a WebSocket.

    Only an Envoy with sticky routes, which keep a session on one instance, gets
    WebSocket clusters. Other Envoys use the normal cluster for WebSockets, so that they
    avoid a crashed instance immediately.
    """
    document["alt_stat_name"] = by_position(document["name"]) + WEBSOCKET
    document["name"] += WEBSOCKET
    document["eds_cluster_config"]["service_name"] += WEBSOCKET
    outliers = document.get("outlier_detection", {})
    if outliers.get("enforcing_consecutive_local_origin_failure"):
        # This cluster will ignore broken connections, so it needs health checks to
        # detect dead instances.
        document |= _connection_checks()
        outliers[_UNEJECTS] = False
    outliers |= _IGNORE_BROKEN_CONNECTIONS
    return document


def _envoy_http(protocols: Set[AppProtocol], caller: ClientContext) -> Document:
    http1: Document = {"http_protocol_options": {}}
    http2: Document = {"http2_protocol_options": {}}
    if protocols == {AppProtocol.HTTP2}:
        return http_options(explicit_http_config=http2)
    idle = {"common_http_protocol_options": {"idle_timeout": duration(_IDLE_MS)}}
    # Pass HTTP/2 through if at least one instance is known to speak it. We do not
    # require that of all instances. Otherwise a single instance whose checks and tags
    # do not show its protocol would break the gRPC calls to all other instances.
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
    # Allow ``_FREE_RETRIES`` even if the retry budget is smaller, unless the policy
    # retries on HTTP statuses or has a timeout. Envoy retries a call that timed out
    # just as it retries a reset connection, so many retries could multiply the load on
    # an overloaded service.
    if caller.has_opted_in and not (_retries_answers(policy) or policy.timeout_ms):
        budget["min_retry_concurrency"] = _FREE_RETRIES
    limits = {
        "max_connections": UNLIMITED,
        "max_pending_requests": UNLIMITED,
        "max_requests": UNLIMITED,
        # With a retry budget, Envoy does not use its fixed limit ``max_retries``.
        "retry_budget": budget,
    }
    # A user's own Envoy routes may choose the priority HIGH, which has limits of its
    # own.
    return {"thresholds": [{"priority": p, **limits} for p in ("DEFAULT", "HIGH")]}


def _envoy_balancing(
    algorithm: str, balancing: Balancing, caller: ClientContext
) -> Document:
    # Envoy enters panic mode when the healthy percentage is below the threshold. Our
    # `panic_pct` also applies when the percentage equals the threshold, hence the + 1.
    threshold = {"value": min(100, balancing.panic_pct + 1)}
    config: Document = {"healthy_panic_threshold": threshold}
    choices = _CHOICES.get(algorithm, 0)
    if caller.has_opted_in:
        choices = min(choices, _MAX_ENVOY_CHOICES)
        # Without this setting, an ejection can take a second to reach Envoy's workers.
        config["update_merge_window"] = "0s"
    if balancing.zone is ZoneUse.IGNORE:
        config["zone_aware_lb_config"] = {"routing_enabled": {"value": 0}}
    common = {"common_lb_config": config}
    if algorithm == "consistent_hash":
        # Unlike a hash ring, Maglev's table has the same size whatever the weights are.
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
    # gRPC's C core rejects LEAST_REQUEST. So send a list of load balancing policies.
    # Each client takes the first one that it supports.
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
    # Envoy ends ejections only once per interval, so a long interval would make
    # ejections last longer.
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
        # Turn off ejection by success rate. It is on by default, and our breakers have
        # no such rule.
        "enforcing_success_rate": 0,
    }


def _grpc_outliers(breaker: BreakerSettings) -> Document:
    return {
        **_outliers(breaker),
        # gRPC ejects only above its threshold, while our breakers open at the
        # threshold.
        "failure_percentage_threshold": breaker.failure_rate_pct - 1,
        "enforcing_failure_percentage": 100,
    }


def _last_resort_ejection(
    policy: Policy, caller: ClientContext, *, spans_zones: bool
) -> Document:
    """Return settings with which Envoy ejects only instances that fail every call.

    Our circuit breakers handle all other cases. Envoy does not compare instances with
    each other, so with more sensitive settings, one failing path or caller would make
    it eject healthy instances. We still keep this minimal ejection in Envoy, to protect
    its calls while the registry is down; see ``grpc.ejection_lease``.
    """
    breaker = policy.breaker
    fields: Document = {
        "enforcing_consecutive_5xx": 0,
        "failure_percentage_threshold": 100,
        "failure_percentage_request_volume": min(
            breaker.min_calls, breaker.consecutive_errors or breaker.min_calls
        ),
    }
    # Envoy can also eject an instance after several failed connections in a row. But it
    # counts a timeout, or an external client's stalled upload, as a failed connection,
    # so this rule can eject healthy instances. We turn the rule off where we can. A
    # gateway keeps it if the policy uses consistent hashing and has backup priorities,
    # which retries cannot reach. Without the rule, that gateway's calls would fail
    # until a health check has found the dead instance.
    can_wait = caller.is_gateway and not _hashes_with_backups(policy, spans_zones)
    is_misleading = policy.timeout_ms or can_wait
    if is_misleading or _retries_suffice(policy, spans_zones=spans_zones):
        fields["enforcing_consecutive_local_origin_failure"] = 0
    return fields


def _connection_checks() -> Document:
    """Return the settings with which Envoy itself checks instances by TCP.

    These checks find dead instances more safely than failed calls do: an external
    client can make a call fail, but cannot make a check fail.
    """
    times = dict.fromkeys(("timeout", "interval", "no_traffic_interval"), "2s")
    check = {"unhealthy_threshold": 2, "healthy_threshold": 1, "tcp_health_check": {}}
    # Without `ignore_health_on_host_removal`, Envoy would keep calling a removed
    # instance for as long as its port is open.
    return {"health_checks": [times | check], "ignore_health_on_host_removal": True}


def _retries_suffice(policy: Policy, *, spans_zones: bool) -> bool:
    """True if retries alone keep calls from failing while an instance is dead."""
    if _retries_answers(policy):
        # Retries do not suffice if the policy retries on HTTP statuses. Envoy then gets
        # no ``_FREE_RETRIES``, and has only its retry budget. That budget is too small
        # to retry all calls to a dead instance.
        return False
    rules, needed = retry_rules(policy), 3 if policy.failover else 2
    if rules and (rules.attempts < needed or _CONNECT_ERRORS.isdisjoint(rules.on)):
        return False
    return not _hashes_with_backups(policy, spans_zones)


def _hashes_with_backups(policy: Policy, spans_zones: bool) -> bool:
    """True if a policy uses consistent hashing and has backup priorities.

    Retries can never reach those priorities, because Envoy's hashing ignores
    ``retry_priority``.
    """
    has_backups = spans_zones or policy.failover or any(r.split for r in policy.routes)
    return bool(has_backups) and policy.balancing.policy == "consistent_hash"


def _envoy_outliers(
    breaker: BreakerSettings, caller: ClientContext, *, is_enforced: bool
) -> Document:
    """Return Envoy's outlier detection settings.

    A rule that is not enforced ejects nothing, but still shows in Envoy's statistics.
    """
    enforced = 100 if is_enforced else 0
    # Envoy cannot count only some 5xx statuses as errors. So it ejects instances for
    # their statuses only if our breaker counts all 5xx statuses.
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
        "consecutive_5xx": errors
        * (_CONSECUTIVE_ERRORS_FACTOR if caller.has_opted_in else 1),
        "enforcing_consecutive_5xx": for_statuses if errors else 0,
        "split_external_local_origin_errors": True,
        "consecutive_local_origin_failure": local_errors,
        "enforcing_consecutive_local_origin_failure": enforced if local_errors else 0,
        "enforcing_failure_percentage_local_origin": enforced,
        "enforcing_local_origin_success_rate": 0,
    }
