"""Envoy and nginx with fixed lists of instances. The Host header names the service."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import NamedTuple

import orjson

from bench.launchers.ports import LOOPBACK
from bench.peers.nginx import serving
from bench.peers.peer import Server, Setting
from bench.peers.processes import ports
from bench.peers.proxies import running_envoy

TRY_MS = 300
FILTERS = "type.googleapis.com/envoy.extensions.filters"
MANAGER = f"{FILTERS}.network.http_connection_manager.v3.HttpConnectionManager"
ENVOY_RETRIES = {
    "retry_on": "5xx,retriable-status-codes",
    "retriable_status_codes": [429],
    "num_retries": 1,
    "per_try_timeout": f"{TRY_MS / 1_000}s",
    "host_selection_retry_max_attempts": 5,
    "retry_host_predicate": [
        {
            "name": "previous_hosts",
            "typed_config": {
                "@type": "type.googleapis.com/envoy.extensions.retry.host"
                ".previous_hosts.v3.PreviousHostsPredicate"
            },
        }
    ],
}
NGINX_RETRIES = f"""
    proxy_read_timeout {TRY_MS}ms;
    proxy_next_upstream error timeout http_500 http_429;
    proxy_next_upstream_tries 2;"""


class Upstream(NamedTuple):
    """One service."""

    name: str
    ports: Sequence[int]
    # Whether a try ends after ``TRY_MS``, and a failed one is repeated elsewhere.
    has_retries: bool


@contextmanager
def envoy(setting: Setting, upstreams: Sequence[Upstream]) -> Iterator[Server]:
    """Run Envoy with least request, and the default outlier detection."""
    router = {"@type": f"{FILTERS}.http.router.v3.Router"}
    manager = {
        "@type": MANAGER,
        "stat_prefix": "calls",
        "route_config": {"virtual_hosts": [_virtual_host(one) for one in upstreams]},
        "http_filters": [{"name": "router", "typed_config": router}],
    }
    chain = {"filters": [{"name": "http", "typed_config": manager}]}
    with ports(2) as (port, admin):
        resources = {
            "listeners": [_address(port) | {"filter_chains": [chain]}],
            "clusters": [_cluster(one) for one in upstreams],
        }
        bootstrap = {"admin": _address(admin), "static_resources": resources}
        with running_envoy(setting, orjson.dumps(bootstrap), admin) as pid:
            yield Server(f"http://{LOOPBACK}:{port}", (pid,))


def _address(port: int) -> dict[str, object]:
    return {"address": {"socket_address": {"address": LOOPBACK, "port_value": port}}}


def _virtual_host(upstream: Upstream) -> dict[str, object]:
    route = {"match": {"prefix": "/"}, "route": {"cluster": upstream.name}}
    host = {"name": upstream.name, "domains": [upstream.name], "routes": [route]}
    return host | ({"retry_policy": ENVOY_RETRIES} if upstream.has_retries else {})


def _cluster(upstream: Upstream) -> dict[str, object]:
    endpoints = [{"endpoint": _address(port)} for port in upstream.ports]
    return {
        "name": upstream.name,
        "lb_policy": "LEAST_REQUEST",
        # Like our breakers. The default of 10 % is less than one instance of five.
        "outlier_detection": {"max_ejection_percent": 50},
        "load_assignment": {
            "cluster_name": upstream.name,
            "endpoints": [{"lb_endpoints": endpoints}],
        },
    }


@contextmanager
def nginx(setting: Setting, upstreams: Sequence[Upstream]) -> Iterator[Server]:
    """Run nginx with `least_conn`."""
    groups = []
    locations = ["location = /ready { return 200; }", "rewrite ^/$ /$host;"]
    for name, instances, has_retries in upstreams:
        servers = " ".join(f"server {LOOPBACK}:{port};" for port in instances)
        groups.append(f"upstream {name} {{ least_conn; {servers} keepalive 64; }}")
        locations.append(f"""location = /{name} {{
            proxy_pass http://{name};
            proxy_http_version 1.1;
            proxy_set_header Connection "";
            {NGINX_RETRIES if has_retries else ""}
        }}""")
    folder, content = setting.own_folder("nginx"), "\n".join(locations)
    with serving(setting, folder, "/ready", content, "\n".join(groups)) as server:
        yield server
