"""Listeners and route configurations, which map a call to its cluster. No I/O.

gRPC gets only the features that it supports: gRFC A28 (matches, splits), A42 (hashing),
A44 (retries).
"""

from registry.protocols.xds.clusters import ADS
from registry.protocols.xds.log_config import KEY_HEADER, ROUTE_PREFIX, SPLIT_HEADER
from registry.protocols.xds.resources import (
    Client,
    Document,
    Listing,
    ResourceType,
    duration,
    extension,
    typed,
)
from registry.protocols.xds.subsets import WEBSOCKET, usable_routes
from registry.selection.retries import (
    IDEMPOTENT_METHODS,
    MAX_ATTEMPTS,
    NOT_BEGUN,
    SAFE_METHODS,
    retried,
    retry_rules,
)
from registry.state.catalog.policies.policy import (
    DEFAULT,
    Policy,
    Retry,
    Route,
    attribute_name,
)

# The route for a Host header that names no service. It responds with 503, because
# Envoy's default 404 would look like a response from a service.
UNKNOWN_HOST: Document = {
    "name": "registry/unknown",
    "domains": ["*"],
    "routes": [
        {
            "match": {"prefix": ""},
            "direct_response": {
                "status": 503,
                "body": {"inline_string": "No service with this name is registered.\n"},
            },
        }
    ],
}

# Splits are exact to a thousandth of a percent.
_WEIGHT_PER_PCT = 1_000
# gRPC makes at most this many attempts, and logs an error if it is asked for more.
_MAX_GRPC_ATTEMPTS = 5
# For a retry, Envoy repeats its choice of an instance up to this many times, to find
# one that it has not tried yet. The number is high because with ``least_connections``,
# a dead instance has the fewest open calls and wins nearly every time.
_MAX_DRAWS = 1_000
# Envoy gets one more attempt per call than our library, because it may waste one. It
# first chooses a priority (a zone), and then an instance within it. If that zone has
# only one instance, Envoy may try the same instance twice.
_ATTEMPTS = MAX_ATTEMPTS + 1
# With consistent hashing, Envoy never moves a retry to a backup priority. A call gets
# there only after the dead instance has been ejected. So we allow extra attempts,
# enough for the failures of a single call to cause that ejection.
_HASHED_ATTEMPTS = MAX_ATTEMPTS + DEFAULT.breaker.consecutive_connect_errors
_CONDITIONS = {
    "connect_error": "connect-failure",
    "rejected": "refused-stream",
    "reset": "reset",
    "5xx": "5xx",
}
_UPGRADE = {"name": "upgrade", "present_match": True}
_ANOTHER_INSTANCE = extension(
    "envoy.retry_host_predicates.previous_hosts",
    "retry.host.previous_hosts.v3.PreviousHostsPredicate",
)


def listener(name: str, service: str) -> Document:
    """Return the listener for a gRPC client that connects to ``xds:///NAME``.

    The listener is the first resource that the client requests. It tells the client to
    get the routes of ``service``.
    """
    manager = typed(
        "filters.network.http_connection_manager.v3.HttpConnectionManager",
        stat_prefix=service,
        rds={"config_source": ADS, "route_config_name": service},
        http_filters=[
            extension("envoy.filters.http.router", "filters.http.router.v3.Router")
        ],
    )
    return {
        "@type": ResourceType.LISTENER.value,
        "name": name,
        "api_listener": {"api_listener": manager},
    }


def route_configuration(name: str, virtual_hosts: list[Document]) -> Document:
    """Return a route configuration. Its last field is the list of virtual hosts."""
    return {
        "@type": ResourceType.ROUTE.value,
        "name": name,
        "virtual_hosts": virtual_hosts,
    }


def virtual_host(
    service: str,
    domains: list[str],
    policy: Policy,
    strategy: str,
    client: Client,
    listing: Listing,
) -> Document:
    """Return the routes of a service.

    ``strategy`` is the registry's default load balancing strategy.
    """
    is_stable, _, has_opted_in, is_sticky = listing
    is_hashed = (policy.balancing.policy or strategy) == "consistent_hash"
    usable = list(usable_routes(service, policy, is_stable=is_stable))
    if not usable or usable[-1][0].match:
        usable.append((Route(), [service]))
    targets = [(_headers(r), _target(r, names, is_sticky)) for r, names in usable]
    if is_hashed and is_sticky:
        targets[:0] = [
            ([*_headers(r), _UPGRADE], _target(r, names, is_sticky, WEBSOCKET))
            for r, names in usable
        ]
    common: Document = {}
    retries: list[tuple[list[Document], Document]]
    if is_hashed:
        common["hash_policy"] = [{"header": {"header_name": KEY_HEADER}}]
    if client is Client.GRPC:
        # gRPC gets no ``timeout_ms``: its only kind of limit is a deadline, which would
        # end streams.
        retries = [([], _grpc_retries(policy.retry))]
    else:
        retries = _envoy_retries(policy, is_hashed=is_hashed, has_opted_in=has_opted_in)
        # Turn off Envoy's route timeout. It covers the whole response, so its default
        # of 15 s would end streams.
        common["timeout"] = "0s"
    routes = [
        {
            "match": {"prefix": "", "headers": [*headers, *methods]},
            "route": {**target, **common, **retry},
        }
        for headers, target in targets
        for methods, retry in retries
    ]
    host: Document = {"name": service, "domains": domains, "routes": routes}
    if has_opted_in:  # We need these fields to turn access log entries into reports.
        host["include_request_attempt_count"] = True
        for route in host["routes"]:
            route["name"] = ROUTE_PREFIX + service
    return host


def clusters_in(virtual_hosts: list[Document]) -> set[str]:
    """Return the clusters that the routes of these services lead to."""
    names = set()
    for host in virtual_hosts:
        for route in host["routes"]:
            if split := route["route"].get("weighted_clusters"):
                names |= {share["name"] for share in split["clusters"]}
            else:
                names.add(route["route"]["cluster"])
    return names


def with_unreachable(configuration: Document, clusters: set[str]) -> Document:
    """Append a route to each of these clusters, after the catch-all route.

    No call can match the new routes, but they make a gRPC client load the clusters.
    """
    (host,) = configuration["virtual_hosts"]
    added = [
        {"match": {"prefix": ""}, "route": {"cluster": name}}
        for name in sorted(clusters)
    ]
    longer = host | {"routes": host["routes"] + added}
    return route_configuration(configuration["name"], [longer])


def _headers(route: Route) -> list[Document]:
    wanted = {attribute_name(name): value for name, value in route.match.items()}
    return [
        {"name": _header_name(name), "string_match": {"exact": value}}
        for name, value in sorted(wanted.items())
    ]


def _header_name(attribute: str) -> str:
    name = attribute.removeprefix("header.")
    return ":authority" if name == "host" else name


def _target(route: Route, names: list[str], is_sticky: bool, end: str = "") -> Document:
    clusters = [name + end for name in names]
    if not route.split:
        return {"cluster": clusters[0]}
    weights = [round(share.pct * _WEIGHT_PER_PCT) for share in route.split]
    shares = [
        {"name": name, "weight": weight}
        for name, weight in zip(clusters, weights, strict=True)
        if weight
    ]
    chooser = {"header_name": SPLIT_HEADER} if is_sticky else {}
    return {"weighted_clusters": {"clusters": shares, **chooser}}


def _grpc_retries(retry: Retry) -> Document:
    """Return gRPC's retry policy, if the service's rules allow one.

    We cannot know whether a gRPC call is idempotent, so a policy that retries only
    idempotent calls gets no retries. gRPC reports connection errors, resets and 503 all
    as UNAVAILABLE, so they share one retry condition.
    """
    is_wanted = not {"connect_error", "reset", "503", "5xx"}.isdisjoint(retry.on)
    if retry.idempotent_only or retry.attempts == 1 or not is_wanted:
        return {}
    retries = min(retry.attempts, _MAX_GRPC_ATTEMPTS) - 1
    return {"retry_policy": {"retry_on": "unavailable", "num_retries": retries}}


def _envoy_retries(
    policy: Policy, *, is_hashed: bool, has_opted_in: bool
) -> list[tuple[list[Document], Document]]:
    """Return (header conditions, retry settings) pairs. The first match applies."""
    retry = policy.retry
    attempts = retry.attempts
    errors = list(retry.on)
    methods = "|".join(IDEMPOTENT_METHODS)
    if has_opted_in and not retry_rules(policy):
        attempts = _HASHED_ATTEMPTS if is_hashed else _ATTEMPTS
        errors, methods = sorted(retried(None, "GET")), "|".join(SAFE_METHODS)
    if policy.timeout_ms and "timeout" in errors and "reset" not in errors:
        errors.append("reset")  # Envoy has no condition for timeouts alone.
    search = _wider_search(policy) if has_opted_in else {}
    full = _envoy_retry(attempts, errors, search)
    safe = _envoy_retry(attempts, [e for e in errors if e in NOT_BEGUN], search)
    for one in (full, safe) if policy.timeout_ms else ():
        # This timeout starts when the request has ended, and stops when the response
        # headers arrive.
        limit = {"per_try_timeout": duration(policy.timeout_ms)}
        one["retry_policy"] = one.get("retry_policy", {}) | limit
    if not retry.idempotent_only or full == safe:
        return [([], full)]
    match = {"name": ":method", "string_match": {"safe_regex": {"regex": methods}}}
    return [([match], full), ([], safe)]


def _wider_search(policy: Policy) -> Document:
    """Return the settings that let a retry reach the next zone, version or service."""
    priority = extension(
        "envoy.retry_priorities.previous_priorities",
        "retry.priority.previous_priorities.v3.PreviousPrioritiesConfig",
        # `update_frequency` is the number of attempts before Envoy moves to the next
        # priority. With a failover we use 2, so that the first retry still goes to the
        # service's own instances. Without a failover we use 1, because with 2, Envoy
        # would stay in the same priority even if an ejection has left that priority
        # empty.
        update_frequency=2 if policy.failover else 1,
    )
    return {"host_selection_retry_max_attempts": _MAX_DRAWS, "retry_priority": priority}


def _envoy_retry(attempts: int, errors: list[str], search: Document) -> Document:
    conditions = [_CONDITIONS[error] for error in errors if error in _CONDITIONS]
    statuses = [int(error) for error in errors if error.isdigit()]
    if statuses:
        conditions.append("retriable-status-codes")
    if attempts == 1 or not conditions:
        return {}
    retry = {
        "retry_on": ",".join(conditions),
        "num_retries": attempts - 1,
        "retriable_status_codes": statuses,
        "retry_host_predicate": [_ANOTHER_INSTANCE],
        "host_selection_retry_max_attempts": 3,
    }
    return {"retry_policy": retry | search}
