"""The table of all benchmarks. Each is a scenario: a module in this folder.

A module has ``WORKLOAD`` and ``run(stage) -> Outcome``. It is imported when it runs, so
a scenario that is not asked for needs none of its libraries. To add one, write the
module, a row here, and its name in docs/internals/benchmarking.md.
"""

from typing import NamedTuple


class Scenario(NamedTuple):
    """Where a scenario is, and which options of the command line it can use."""

    module: str
    # Whether it can measure a running cluster (`--url`) without harm to it.
    takes_url: bool = False
    # The peers of `bench/peers/table.py` that it measures, or `last`.
    peers: tuple[str, ...] = ()
    # Whether it also measures other versions, and other servers with our API.
    takes_any_peer: bool = False
    # Whether a missed limit fails the run. Such limits count calls, not speed.
    is_strict: bool = False


def _comparison(module: str, *peers: str) -> Scenario:
    return Scenario(module, takes_url=True, peers=peers, takes_any_peer=True)


# By name, in the order in which they run.
SCENARIOS = {
    "discovery": _comparison(
        "discovery", "raw", "idle", "nginx", "etcd", "seed", "consul"
    ),
    "traceparent": Scenario("traceparent", takes_url=True, peers=("raw",)),
    "many": Scenario("many_services", takes_url=True),
    "changing": Scenario("changing", takes_url=True),
    "consistent": _comparison("consistent", "etcd", "etcd fast", "consul"),
    "latency": Scenario("latency", takes_url=True),
    "heartbeats": _comparison("heartbeats", "idle", "seed"),
    "registrations": _comparison(
        "registrations", "idle", "etcd", "etcd fast", "consul", "seed"
    ),
    "proofs": Scenario("proofs", peers=("last",)),
    "platform": Scenario("platform_day", takes_url=True, peers=("last",)),
    "platform-consul": Scenario("platform_consul", peers=("consul",)),
    "capacity": Scenario("capacity", takes_url=True),
    "read-replicas": Scenario("read_replicas"),
    "sizing": Scenario("sizing"),
    "flood": Scenario("flood", takes_url=True),
    "crowd": Scenario("crowd", peers=("consul",)),
    "failover": Scenario("failover", peers=("etcd",)),
    "slow-disks": Scenario("slow_disks", peers=("consul",)),
    "recovery": Scenario("recovery"),
    "growth": Scenario("growth"),
    "memory": Scenario("memory", takes_any_peer=True),
    "picking": Scenario("picking", takes_url=True),
    "reports": Scenario("reports"),
    "busy-callers": Scenario("busy_callers", peers=("last",)),
    "access-logs": Scenario("access_logs"),
    "routing": Scenario("routing"),
    "proxy": Scenario("proxy", peers=("nginx",)),
    "footprint": Scenario("footprint"),
    "sick-instance": Scenario("sick_instance", peers=("nginx",), is_strict=True),
    "watch": Scenario("watch"),
    "dns": Scenario("dns", peers=("coredns",)),
    "eureka": Scenario("eureka"),
    "sync-kubernetes": Scenario("sync_kubernetes"),
    "link": Scenario("link"),
    "protocols": Scenario("protocols"),
    "cluster-tokens": Scenario("cluster_tokens"),
    "beside-consul": Scenario("beside_consul", peers=("consul",)),
    "keys": Scenario("keys", peers=("consul",)),
    "locks": Scenario("locks", peers=("consul", "etcd")),
    "large-values": Scenario("large_values"),
    "beside-eureka": Scenario("beside_eureka", peers=("eureka",)),
    "beside-etcd": Scenario("beside_etcd", peers=("etcd",)),
    "commit": Scenario("commit"),
    "batched": Scenario("batched"),
    "restart": Scenario("restart"),
    "stall": Scenario("stall"),
    "callbacks": Scenario("callbacks"),
    "http": Scenario("http", peers=("idle",)),
    "checks": Scenario("checks"),
    "check-http": Scenario("health.http", peers=("consul",)),
    "check-https": Scenario("health.https"),
    "check-loop": Scenario("health.loop"),
    "check-rate": Scenario("health.rate"),
    "check-scale": Scenario("health.scale", peers=("last",)),
    "check-latency": Scenario("health.latency"),
    "lost-zone": Scenario("lost_zone"),
    "leases": Scenario("leases"),
    "picks": Scenario("picks"),
}
# Second names, which `--all` does not run again.
ALIASES = {"overshoot": "leases", "tokens": "protocols"}
# What runs when nothing is named: about five minutes in all.
USUAL = ("discovery", "traceparent", "latency", "heartbeats", "registrations")
