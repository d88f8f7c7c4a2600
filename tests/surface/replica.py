"""The replica that the names are read from, and the services that it shows."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from bench.launchers.cluster import process_cluster
from bench.launchers.http import ask
from bench.launchers.ports import LOOPBACK, reserved_port, until_exit
from tests.support.api import key_tokens

KEY = "config"
# Between them, the instances have every optional field, and lack it, too. No instance
# is probed, and no lease ends during a test.
BARE = {"service_id": "bare", "name": "shop", "host": "127.0.0.2", "port": 80}
FULL = {
    "service_id": "full",
    "name": "shop",
    "host": "::1",
    "port": 8080,
    "metadata": {"word": "green", "whole": 7, "part": 0.25, "flag": True},
    "tags": ["blue"],
    "zone": "eu-1a",
    "weight": 3,
    "version": "blue-2",
}
OWN_INSTANCES = (
    BARE,
    FULL,
    {**BARE, "service_id": "drained", "host": "127.0.0.3"},
    {**BARE, "service_id": "cut-off", "host": "127.0.0.4"},
    {**BARE, "service_id": "cart-1", "name": "cart", "tags": ["grpc"]},
)
CONSUL_SERVICE = {
    "ID": "pay-1",
    "Name": "pay",
    "Address": "127.0.0.5",
    "Port": 8080,
    "Tags": ["blue"],
    "Meta": {"word": "green"},
    "TaggedAddresses": {"lan": {"Address": "127.0.0.5", "Port": 8080}},
    "Weights": {"Passing": 3, "Warning": 2},
    "EnableTagOverride": True,
    "Check": {"TTL": "1h", "Status": "passing", "Notes": "by hand"},
}
EUREKA_INSTANCE = {
    "instanceId": "stock-1",
    "app": "STOCK",
    "hostName": "127.0.0.6",
    "ipAddr": "127.0.0.6",
    "status": "UP",
    "port": {"$": 8080, "@enabled": "true"},
    "securePort": {"$": 8443, "@enabled": "false"},
    "vipAddress": "stock",
    "secureVipAddress": "stock",
    "appGroupName": "STORE",
    "asgName": "stock-v1",
    "homePageUrl": "http://127.0.0.6:8080/",
    "statusPageUrl": "http://127.0.0.6:8080/info",
    "healthCheckUrl": "http://127.0.0.6:8080/health",
    "secureHealthCheckUrl": "https://127.0.0.6:8443/health",
    "dataCenterInfo": {"name": "Amazon", "metadata": {"instance-id": "i-1"}},
    "leaseInfo": {"renewalIntervalInSecs": 30, "durationInSecs": 3600},
    "metadata": {"word": "green"},
}
# With the default policy of `pay`, these bring out each part of xDS's resources.
POLICIES = {
    "shop": {
        "balancing": {"policy": "p2c", "slow_start_ms": 1000},
        "breaker": {"mode": "enforce"},
        "retry": {"on": ["connect_error", "503"]},
        "routes": [
            {"match": {"header.x-tier": "gold"}, "subset": {"tags": ["blue"]}},
            {"split": [{"pct": 100, "subset": {"version": "blue-2"}}]},
        ],
    },
    "cart": {
        "balancing": {"policy": "consistent_hash", "zone": "ignore"},
        "retry": {"idempotent_only": False},
    },
    "stock": {"balancing": {"policy": "round_robin", "slow_start_ms": 1000}},
}


@dataclass(frozen=True, slots=True)
class Replica:
    """Where a replica serves its protocols."""

    url: str
    dns_port: int
    xds_port: int
    # Another cluster of one, with the tokens of `key_tokens.py`. It has a key.
    guarded_url: str


@contextmanager
def running_replica(folder: Path) -> Iterator[Replica]:
    """Run a cluster of one that serves all protocols and ships its log to a file."""
    dns_port, xds_port = until_exit.take_with_udp(), reserved_port()
    settings = {
        "SERVICE_REGISTRY_DNS_BIND": f"{LOOPBACK}:{dns_port}",
        "SERVICE_REGISTRY_XDS_BIND": f"{LOOPBACK}:{xds_port}",
        "HANA_ODATA_URL": (folder / "shipped.jsonl").as_uri(),
    }
    with (
        process_cluster(folder, size=1, settings=lambda _: settings) as one,
        _guarded_replica(folder / "guarded") as guarded_url,
    ):
        yield Replica(one.urls[0], dns_port, xds_port, guarded_url)


@contextmanager
def _guarded_replica(folder: Path) -> Iterator[str]:
    folder.mkdir()
    tokens = folder / "tokens.toml"
    tokens.write_text(key_tokens.FILE)
    settings = {"SERVICE_REGISTRY_TOKENS_FILE": str(tokens)}
    with process_cluster(
        folder, size=1, settings=lambda _: settings, start=False
    ) as one:
        (replica,) = one
        replica.headers = key_tokens.OPS
        one.start()
        url = replica.url
        reply = ask(url, f"/v1/kv/{KEY}", method="PUT", headers=key_tokens.OPS)
        assert reply.body == b"true", reply.body
        yield url


@contextmanager
def sample_services(url: str) -> Iterator[None]:
    """Register services by each API. Remove them at the end: tests share a replica."""
    try:
        for instance in OWN_INSTANCES:
            write(url, "POST /register", {**instance, "ttl_seconds": 3600})
        write(url, "POST /instances/drained/drain", {"reason": "disk", "seconds": 3600})
        write(url, "POST /breakers/shop/cut-off/force-open", {"reason": "prices"})
        write(url, "PUT /v1/agent/service/register", CONSUL_SERVICE)
        write(url, "POST /eureka/apps/STOCK", {"instance": EUREKA_INSTANCE})
        for service, policy in POLICIES.items():
            write(url, f"PUT /services/{service}/policy", policy)
        yield
    finally:
        for service in POLICIES:
            ask(url, f"/services/{service}/policy", method="DELETE")
        for instance in OWN_INSTANCES:
            ask(url, f"/deregister/{instance['service_id']}", method="DELETE")
        ask(url, "/v1/agent/service/deregister/pay-1", method="PUT")
        ask(url, "/eureka/apps/STOCK/stock-1", method="DELETE")


def write(url: str, line: str, body: object = None) -> None:
    """Send a request, such as ``POST /register``, that must succeed."""
    method, path = line.split()
    reply = ask(url, path, method=method, body=body)
    assert reply.status < 300, f"{line}: {reply.status} {reply.body!r}"
