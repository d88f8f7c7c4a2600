"""Builds Envoy's bootstrap file from its settings.

A gateway passes each call through two listeners in the same process:

    public listener: host and path -> internal listener: the service's own routes

Two listeners are needed because Envoy cannot nest route configurations. The public
listener's routes come from this file, so the file alone decides what is exposed. The
internal listener's routes come from the replicas, so they alone decide how a service is
called. Envoy's token needs permissions only for the exposed services.
"""

import ipaddress
from importlib.resources import files

from registry.commands.connect.envoy.call_log import HOST, call_log, refusal_log
from registry.commands.connect.envoy.settings import (
    EnvoySettings,
    GatewayRoute,
    KeyPair,
)
from registry.config.settings import Address
from registry.protocols.xds.clusters import ADS, UNLIMITED, http_options
from registry.protocols.xds.log_config import (
    INNER_LENGTH_HEADER,
    KEY_HEADER,
    LENGTH_HEADER,
    SPLIT_HEADER,
    access_log,
    router_logs,
)
from registry.protocols.xds.resources import (
    ALL_ROUTES,
    EJECTION_LAYER,
    OPT_IN_KEY,
    PASSES_HTTP2_KEY,
    SERVICES_KEY,
    STABLE_NAMES_KEY,
    STICKY_SPLITS_KEY,
    Document,
    extension,
    typed,
)
from registry.protocols.xds.tls import CA_SECRET, TLS

# This name of an Envoy cluster cannot clash with a service's name, which never has a
# slash.
_REPLICAS = "registry/replicas"
_SECRET = "certificate"
# The path of the system's CA bundle in Envoy's container image.
_SYSTEM_CA = {"filename": "/etc/ssl/certs/ca-certificates.crt"}
_MAX_CONNECTIONS = 50_000
# Lift RE2's size limit: one regular expression lists the addresses of all https
# instances of a service, and can be long.
_RUNTIME = {"re2.max_program_size.error_level": UNLIMITED}
# The source of a runtime layer (a set of Envoy's runtime settings) that Envoy fetches
# from the replicas. Envoy waits for this layer when it starts, but replicas of version
# 0.5.0 never send it. So keep the wait short.
_LEASE = {"name": EJECTION_LAYER, "rtds_config": ADS | {"initial_fetch_timeout": "1s"}}
RUNTIME_LAYERS = [
    {"name": "registry", "static_layer": _RUNTIME},
    {"name": EJECTION_LAYER, "rtds_layer": _LEASE},
]
_AT_HEAP_FRACTIONS = {
    "shrink_heap": 0.9,
    "disable_http_keepalive": 0.9,
    "stop_accepting_requests": 0.95,
}
_BUFFER = {"per_connection_buffer_limit_bytes": 32_768}
_WINDOWS = {
    "initial_stream_window_size": 65_536,
    "initial_connection_window_size": 1_048_576,
}
# Based on Envoy's guide "Configuring Envoy as an edge proxy". Uploads have no total
# time limit.
_EDGE: Document = {
    # This option also makes Envoy remove the x-envoy-* headers, with which a client
    # could set retries and timeouts.
    "use_remote_address": True,
    "normalize_path": True,
    "merge_slashes": True,
    "path_with_escaped_slashes_action": "REJECT_REQUEST",
    "common_http_protocol_options": {"headers_with_underscores_action": "DROP_HEADER"},
    "http2_protocol_options": {"max_concurrent_streams": 100, **_WINDOWS},
    "request_headers_timeout": "10s",
    "stream_idle_timeout": "300s",
}
# Web frameworks trust these headers, so the gateway removes them from outside requests.
_FORGEABLE = [
    "forwarded",
    *(f"x-forwarded-{name}" for name in ("host", "port", "prefix", "scheme", "ssl")),
    "x-original-url",
    "x-real-ip",
    "x-rewrite-url",
]
_CLIENT_ADDRESS = {"x-forwarded-for": "%DOWNSTREAM_REMOTE_ADDRESS_WITHOUT_PORT%"}
# Headers for the routing keys that gateway.lua has extracted. Envoy leaves out a header
# whose value is empty.
_KEYS = {
    KEY_HEADER: "%DYNAMIC_METADATA(gateway:key)%",
    SPLIT_HEADER: "%DYNAMIC_METADATA(gateway:split)%",
}
_NEW_COOKIE = {"key": "set-cookie", "value": "%DYNAMIC_METADATA(gateway:cookie)%"}
# Matches every Upgrade value except "websocket" (RE2 has no negation). Envoy is told to
# ignore these upgrades. Otherwise it would respond with 403 to Java's clients, which
# offer an upgrade to h2c or TLS.
_NOT_WEBSOCKET = "(?i).{0,8}|.{10,}|" + "|".join(
    f".{{{place}}}[^{letter}].*" for place, letter in enumerate("websocket")
)
# Header matchers that select the calls that use HTTP/1.1 between the public listener
# and an internal listener.
#
# We prefer HTTP/1.1 for this hop. We set PASSES_HTTP2_KEY, so a call that makes the hop
# by HTTP/2 may also be forwarded to its instance by HTTP/2. Two kinds of calls still
# have to use HTTP/2, and do not match:
#
# - gRPC calls, which need HTTP/2 all the way to the instance.
# - Calls with non-ASCII URLs, which Envoy accepts only over HTTP/2.
_BY_HTTP1 = [
    {
        "name": "content-type",
        "string_match": {"safe_regex": {"regex": "application/grpc([+;].*)?"}},
        "invert_match": True,
        "treat_missing_header_as_empty": True,
    },
    {"name": ":path", "string_match": {"safe_regex": {"regex": "[ -~]*"}}},
]
# Each service has two internal Envoy clusters, one for HTTP/1.1 and one for HTTP/2. The
# dict key is the suffix of the Envoy cluster's name. The value is the route match that
# selects the calls for that Envoy cluster.
_KINDS: dict[str, Document] = {"": {"headers": _BY_HTTP1}, "/http2": {}}
_TRAILERS = {"enable_trailers": True}
# Reject paths with "..;", as Java's servers read /api/..;/admin as /admin.
_REFUSE_DOTS = {
    "match": {"safe_regex": {"regex": r"(?i).*/(\.|%2e){2}(;|%3b).*"}},
    "direct_response": {"status": 400},
}
# Until a replica has sent routes, respond with 503: Envoy's default 404 would look like
# a response of the service.
_NO_ROUTES = {"filter": {"response_flag_filter": {"flags": ["NR"]}}, "status_code": 503}


def bootstrap(settings: EnvoySettings) -> Document:
    """Return the whole file."""
    services = sorted({route.service for route in settings.routes})
    internal = [_internal_listener(service, settings) for service in services]
    hops = [_internal_cluster(service, kind) for service in services for kind in _KINDS]
    instance_ca = _trusting(settings.instance_ca_pem)
    document: Document = {
        "node": {
            "id": settings.caller,
            "cluster": settings.caller,
            "metadata": {
                STABLE_NAMES_KEY: True,
                OPT_IN_KEY: True,
                PASSES_HTTP2_KEY: True,
                SERVICES_KEY: services,
                STICKY_SPLITS_KEY: any(route.key for route in settings.routes),
            },
            "locality": {"zone": settings.zone},
        },
        "dynamic_resources": {
            "ads_config": {
                "api_type": "DELTA_GRPC",
                "set_node_on_first_message_only": True,
                "grpc_services": [_grpc_service(settings)],
            },
            "cds_config": ADS,
        },
        "static_resources": {
            "listeners": [_public_listener(settings), *internal],
            "clusters": [_replicas(settings), *hops],
            "secrets": [{"name": CA_SECRET, "validation_context": instance_ca}],
        },
        "overload_manager": _overload_manager(settings),
        "layered_runtime": {"layers": RUNTIME_LAYERS},
    }
    if internal:
        document["bootstrap_extensions"] = [
            extension("internal", "bootstrap.internal_listener.v3.InternalListener")
        ]
    if settings.admin_port:
        document["admin"] = _socket(Address("127.0.0.1", settings.admin_port))
    return document


def secrets(certificate: KeyPair) -> Document:
    """Return the content of the file for --sds-file, which names the certificate.

    Envoy reloads a changed certificate only if it gets that certificate through such a
    file. SDS is Envoy's Secret Discovery Service.
    """
    pair = _files(certificate)
    return {"resources": [typed(f"{TLS}.Secret", name=_SECRET, tls_certificate=pair)]}


def _overload_manager(settings: EnvoySettings) -> Document:
    connections = extension(
        "envoy.resource_monitors.global_downstream_max_connections",
        "resource_monitors.downstream_connections.v3.DownstreamConnectionsConfig",
        max_active_downstream_connections=_MAX_CONNECTIONS,
    )
    heap = extension(
        "envoy.resource_monitors.fixed_heap",
        "resource_monitors.fixed_heap.v3.FixedHeapConfig",
        max_heap_size_bytes=settings.max_memory_mb * 1024**2,
    )
    actions = [
        {
            "name": f"envoy.overload_actions.{action}",
            "triggers": [{"name": heap["name"], "threshold": {"value": fraction}}],
        }
        for action, fraction in _AT_HEAP_FRACTIONS.items()
        # Protect against a full heap only if Envoy is a gateway (it has --route).
        # Without routes, Envoy is a sidecar and loads the whole catalog. The catalog
        # alone could fill its heap, and trigger these actions.
        if settings.routes
    ]
    return {"resource_monitors": [connections, heap], "actions": actions}


def _public_listener(settings: EnvoySettings) -> Document:
    chain = _edge(settings) if settings.routes else _calling(ALL_ROUTES, settings)
    if settings.certificate:
        tls: Document = {"alpn_protocols": ["h2", "http/1.1"]}
        if settings.sds_file:
            source = {"path_config_source": {"path": settings.sds_file}}
            secret = {"name": _SECRET, "sds_config": source}
            tls["tls_certificate_sds_secret_configs"] = [secret]
        else:
            tls["tls_certificates"] = [_files(settings.certificate)]
        chain["transport_socket_connect_timeout"] = "10s"
        chain["transport_socket"] = extension(
            "tls", f"{TLS}.DownstreamTlsContext", common_tls_context=tls
        )
    listener = {"name": "public", **_socket(settings.listen), "filter_chains": [chain]}
    return listener | _BUFFER if settings.routes else listener


def _edge(settings: EnvoySettings) -> Document:
    """Return the filter chain that chooses a service."""
    by_host: dict[str, list[Document]] = {}
    for route in sorted(settings.routes, key=lambda route: -len(route.path)):
        by_host.setdefault(route.host, [_REFUSE_DOTS]).extend(_edge_routes(route))
    routes = {
        "ignore_port_in_host_matching": True,
        "request_headers_to_remove": [
            *_FORGEABLE,
            SPLIT_HEADER,
            *settings.removed_headers,
        ],
        "request_headers_to_add": _overwriting(_CLIENT_ADDRESS),
        # Apply each route's header changes after the general changes above. Otherwise
        # Envoy would remove a header that a route has added.
        "most_specific_header_mutations_wins": True,
        "virtual_hosts": [
            {"name": host, "domains": [host], "routes": its}
            for host, its in by_host.items()
        ],
    }
    filters = []
    if any(route.key or route.path != route.new_path for route in settings.routes):
        code = {"inline_string": (files(__package__) / "gateway.lua").read_text()}
        filters = [
            extension("lua", "filters.http.lua.v3.Lua", default_source_code=code)
        ]
    first_host = settings.routes[0].host.replace("*", "localhost")
    return _http(
        "edge",
        {},
        *filters,
        _length_mover(is_edge=True),
        default_host="localhost" if "*" in by_host else first_host,
        route_config=routes,
        xff_num_trusted_hops=settings.trusted_proxies,
        **_EDGE,
        **({"access_log": refusal_log(settings)} if settings.access_log else {}),
    )


def _edge_routes(route: GatewayRoute) -> list[Document]:
    name = _internal_name(route.service)
    matches = [({"prefix": f"{route.path}/"}, f"{route.new_path}/")]
    if route.path:
        matches.append(({"path": route.path}, route.new_path or "/"))
    return [
        {
            "match": match | calls,
            "route": {"cluster": name + kind, "timeout": "0s", "prefix_rewrite": to},
        }
        | _header_changes(route)
        for match, to in matches
        for kind, calls in _KINDS.items()
    ]


def _header_changes(route: GatewayRoute) -> Document:
    headers = dict(_KEYS) if route.key else {}
    if route.path != route.new_path and route.path.endswith(route.new_path):
        headers["x-forwarded-prefix"] = route.path.removesuffix(route.new_path)
    return {
        "metadata": {"filter_metadata": {"lua": route._asdict()}},
        "request_headers_to_add": _overwriting(headers),
        "response_headers_to_add": [{"header": _NEW_COOKIE}] if route.key else [],
    }


def _overwriting(headers: dict[str, str]) -> list[Document]:
    action = {"append_action": "OVERWRITE_IF_EXISTS_OR_ADD"}
    return [{"header": {"key": k, "value": v}, **action} for k, v in headers.items()]


def _length_mover(*, is_edge: bool) -> Document:
    """Return a filter that renames Content-Length inside the gateway.

    A call may have both trailers and a Content-Length, which HTTP/2 allows. But the hop
    from the public listener to the internal listener may use HTTP/1.1, which allows
    trailers only without Content-Length. So this filter renames the header before that
    hop, and restores it afterwards.
    """
    hide = [
        {"remove": INNER_LENGTH_HEADER},
        *_renaming(LENGTH_HEADER, INNER_LENGTH_HEADER, "REQ" if is_edge else "RESP"),
    ]
    show = _renaming(INNER_LENGTH_HEADER, LENGTH_HEADER, "RESP" if is_edge else "REQ")
    return extension(
        "length",
        "filters.http.header_mutation.v3.HeaderMutation",
        mutations={
            "request_mutations": hide if is_edge else show,
            "response_mutations": show if is_edge else hide,
        },
    )


def _renaming(old: str, new: str, source: str) -> list[Document]:
    (header,) = _overwriting({new: f"%{source}({old})%"})
    return [{"append": header}, {"remove": old}]


def _calling(routes: str, settings: EnvoySettings, *filters: Document) -> Document:
    """Return the filter chain that sends calls on to the instances.

    The chain gets its routes from the registry, and reports each call to the registry.
    """
    registry = _grpc_service(settings)
    service = HOST if routes == ALL_ROUTES else routes
    return _http(
        "services",
        router_logs(registry),
        *filters,
        access_log=[*access_log(registry), *call_log(settings, service)],
        rds={"route_config_name": routes, "config_source": ADS},
        http2_protocol_options={"max_concurrent_streams": UNLIMITED},
        stream_idle_timeout="0s",
        local_reply_config={"mappers": [_NO_ROUTES]},
    )


def _http(
    name: str,
    router: Document,
    *filters: Document,
    default_host: str = "",
    **fields: object,
) -> Document:
    router = router | {"suppress_envoy_headers": True}
    manager = extension(
        "http",
        "filters.network.http_connection_manager.v3.HttpConnectionManager",
        stat_prefix=name,
        upgrade_configs=[{"upgrade_type": "websocket"}],
        http_protocol_options={
            "ignore_http_11_upgrade": [{"safe_regex": {"regex": _NOT_WEBSOCKET}}],
            # nginx, and the health checks of HAProxy, use HTTP/1.0 by default.
            # HAProxy's checks also send no Host header.
            "accept_http_10": True,
            "default_host_for_http_10": default_host,
            "allow_custom_methods": True,
        },
        server_header_transformation="PASS_THROUGH",
        http_filters=[
            *filters,
            extension("router", "filters.http.router.v3.Router", **router),
        ],
        **fields,
    )
    return {"filters": [manager]}


def _internal_name(service: str) -> str:
    return f"registry/to/{service}"


def _internal_listener(service: str, settings: EnvoySettings) -> Document:
    chain = _calling(service, settings, _length_mover(is_edge=False))
    manager = chain["filters"][0]["typed_config"]
    manager["http2_protocol_options"] = _WINDOWS
    manager["http_protocol_options"] |= _TRAILERS
    name = _internal_name(service)
    return {"name": name, "internal_listener": {}, "filter_chains": [chain]}


def _internal_cluster(service: str, kind: str) -> Document:
    name = _internal_name(service)
    listener = {"address": {"envoy_internal_address": {"server_listener_name": name}}}
    limits = ("max_connections", "max_pending_requests", "max_requests")
    # Envoy closes a connection after 250 cancelled calls. Allow only one call at a time
    # on each connection, so that closing the connection interrupts no other call.
    http2 = {"http2_protocol_options": {"max_concurrent_streams": 1, **_WINDOWS}}
    options = http_options(
        common_http_protocol_options={
            "max_requests_per_connection": 200,
            # Close idle connections soon. They use memory, so if Envoy is short of
            # memory, keeping them open would prolong the shortage.
            "idle_timeout": "5s",
        },
        explicit_http_config=http2 if kind else {"http_protocol_options": _TRAILERS},
    )
    breakers = {"circuit_breakers": {"thresholds": [dict.fromkeys(limits, UNLIMITED)]}}
    return _cluster(name + kind, [listener]) | _BUFFER | breakers | options


def _replicas(settings: EnvoySettings) -> Document:
    # HTTP/2 pings detect a replica whose machine has disappeared.
    pings = {"connection_keepalive": {"interval": "10s", "timeout": "5s"}}
    cluster = _cluster(_REPLICAS, list(map(_socket, settings.replicas.addresses))) | {
        "type": "STRICT_DNS",
        "dns_lookup_family": "V4_PREFERRED",
        "connect_timeout": "1s",
        **http_options(
            explicit_http_config={"http2_protocol_options": pings},
            # Send only one gRPC stream over each connection. If a replica refuses the
            # stream, Envoy then closes the connection, so it does not stay open and
            # count as one of that replica's connections.
            common_http_protocol_options={"max_requests_per_connection": 1},
        ),
    }
    if names := settings.replicas.tls_names:
        tls: Document = {
            "alpn_protocols": ["h2"],
            "validation_context": {
                **_trusting(settings.ca_pem),
                "match_typed_subject_alt_names": list(map(_san_matcher, names)),
            },
        }
        if settings.client_certificate:
            tls["tls_certificates"] = [_files(settings.client_certificate)]
        context = {"auto_host_sni": True, "common_tls_context": tls}
        cluster["transport_socket"] = extension(
            "tls", f"{TLS}.UpstreamTlsContext", **context
        )
    return cluster


def _trusting(ca_pem: str) -> Document:
    return {"trusted_ca": {"inline_string": ca_pem} if ca_pem else _SYSTEM_CA}


def _san_matcher(host: str) -> Document:
    try:
        kind, name = "IP_ADDRESS", str(ipaddress.ip_address(host))
    except ValueError:
        kind, name = "DNS", host.removesuffix(".")
    return {"san_type": kind, "matcher": {"exact": name}}


def _grpc_service(settings: EnvoySettings) -> Document:
    # Set the :authority header. It defaults to the Envoy cluster's name, which has a
    # slash and is therefore not a valid authority.
    target = {"cluster_name": _REPLICAS, "authority": "service-registry"}
    token = [{"key": "authorization", "value": settings.authorization}]
    metadata = token if settings.authorization else []
    return {"envoy_grpc": target, "initial_metadata": metadata}


def _cluster(name: str, endpoints: list[Document]) -> Document:
    group = {"lb_endpoints": [{"endpoint": each} for each in endpoints]}
    assignment = {"cluster_name": name, "endpoints": [group]}
    return {"name": name, "load_assignment": assignment}


def _socket(address: Address) -> Document:
    where = {"address": address.host, "port_value": address.port}
    if address.host == "::":
        where["ipv4_compat"] = True
    return {"address": {"socket_address": where}}


def _files(pair: KeyPair) -> Document:
    return {
        "certificate_chain": {"filename": pair.cert_file},
        "private_key": {"filename": pair.key_file},
    }
