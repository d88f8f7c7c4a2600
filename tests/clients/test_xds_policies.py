"""A policy has its effect in Envoy and in gRPC programs, and none of them rejects it.

The tests share the replicas and the callers. Each has instances of its own.
"""

import socket
import threading
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager

import grpc
import orjson
import pytest
from grpc_health.v1 import health_pb2, health_pb2_grpc

from bench.launchers.http import TIMEOUT_S
from bench.launchers.ports import LOOPBACK
from registry.protocols.xds.subsets import by_position
from tests.clients.xds_callers import (
    FAILED,
    OWN_ZONE,
    Caller,
    Envoy,
)
from tests.clients.xds_site import CALLS, XdsSite
from tests.support.examples import examples
from tests.support.pages import block_with
from tests.support.processes.stranger import many_descriptors

pytestmark = [pytest.mark.clients, pytest.mark.gate]

# These tell a share of 80 % from one of 50 %. A sample that misses is taken again.
SAMPLE, TOLERANCE = 100, 0.1
CLUSTERS = "/config_dump?resource=dynamic_active_clusters"
NO_BREAKER = {"breaker": {"mode": "disabled"}}
V1, V2 = {"subset": {"version": "v1"}}, {"subset": {"version": "v2"}}
# Envoy's own limits are 1,024.
OPEN_CALLS = 1_100


@pytest.fixture(scope="module")
def shared(tmp_path_factory: pytest.TempPathFactory) -> Iterator[XdsSite]:
    with XdsSite(tmp_path_factory.mktemp("xds")) as site:
        site.start()
        site.start_callers()
        yield site


@pytest.fixture
def site(shared: XdsSite) -> Iterator[XdsSite]:
    yield shared
    shared.remove_all()
    shared.expect_no_rejection()


def begin(site: XdsSite, policy: Mapping[str, object], **fields: object) -> None:
    """Set the policy, and wait until the callers have it and the instance `one`."""
    site.add("former", **fields)
    site.for_both("PUT", "/services/{}/policy", policy)
    site.add("one", **fields)
    site.remove("former")
    site.expect("one")


def expect_share(site: XdsSite, name: str, share: float) -> None:
    def has_share(caller: Caller) -> bool:
        calls = caller.calls(SAMPLE)
        assert FAILED not in calls, (caller.name, caller.last_failure)
        return abs(calls[name] / SAMPLE - share) < TOLERANCE

    site.until(has_share, f"give {name} its share", site.callers)


def test_calls_follow_the_weights(site: XdsSite) -> None:
    begin(site, {"balancing": {"policy": "weighted"}})
    site.add("heavy", weight=4)
    site.add("spare", weight=0)
    site.expect("one", "heavy")
    expect_share(site, "heavy", 0.8)

    site.remove("one", "heavy")
    site.expect("spare")


def test_round_robin_ignores_the_weights(site: XdsSite) -> None:
    begin(site, {"balancing": {"policy": "round_robin"}})
    site.add("heavy", weight=4)
    even = {"one": CALLS, "heavy": CALLS}
    site.until(lambda each: each.calls(2 * CALLS) == even, "alternate", site.callers)


@pytest.mark.parametrize("algorithm", ["least_connections", "p2c", "adaptive"])
def test_balancing_by_load_uses_all_instances(site: XdsSite, algorithm: str) -> None:
    begin(site, {"balancing": {"policy": algorithm}})
    site.add("two")
    site.expect("one", "two")
    for envoy in site.envoys:
        assert "LEAST_REQUEST" in envoy.admin(CLUSTERS)


def test_a_key_stays_with_its_instance(site: XdsSite) -> None:
    begin(site, {"balancing": {"policy": "consistent_hash"}})
    site.add("two", weight=2, zone="eu-2")

    def keeps_keys(caller: Caller) -> bool:
        by_key = [caller.calls(4, {"x-registry-key": f"user-{n}"}) for n in range(16)]
        return {tuple(calls) for calls in by_key} == {("one",), ("two",)}

    site.until(keeps_keys, "keep each key with one instance", site.callers)


def test_the_own_zone_comes_first(site: XdsSite) -> None:
    begin(site, {}, zone=OWN_ZONE)
    far = site.add("far", zone="eu-2", weight=7)
    shown = f"web::127.0.0.1:{far.ports['web']}::"
    lines = {f"{shown}zone::eu-2", f"{shown}weight::7", f"{shown}priority::1"}
    site.until(
        lambda envoy: lines <= set(envoy.admin("/clusters").splitlines()),
        "show the other zone",
        site.envoys,
    )
    site.expect("one")

    site.for_both("POST", "/instances/{}-one/drain", {})
    site.expect("far")
    site.for_both("PUT", "/services/{}/policy", {"balancing": {"zone": "require"}})
    site.expect(FAILED)
    site.for_both("POST", "/instances/{}-one/undrain", {})
    site.expect("one")
    site.for_both("PUT", "/services/{}/policy", {"balancing": {"zone": "ignore"}})
    site.expect("one", "far")


def test_a_weak_zone_keeps_a_part_of_its_calls(site: XdsSite) -> None:
    begin(site, {"balancing": {"spill_factor": 1.6}}, zone=OWN_ZONE)
    site.add("far", zone="eu-2", weight=7)
    site.add("ill", zone=OWN_ZONE).is_healthy = False
    site.expect("one", "far")
    expect_share(site, "one", 0.8)


@contextmanager
def no_failed_call(callers: Sequence[Caller]) -> Iterator[None]:
    """Call without a pause: a wrong order of changes hurts only for milliseconds."""
    done = threading.Event()

    def keep_calling(caller: Caller) -> None:
        while not done.is_set():
            assert caller.call({}) != FAILED, (caller.name, caller.last_failure)

    with ThreadPoolExecutor(len(callers)) as pool:
        results = pool.map(keep_calling, callers)
        try:
            yield
        finally:
            done.set()
        list(results)


def expect_subsets(site: XdsSite, envoys: Sequence[Envoy], *names: str) -> None:
    def has_them(envoy: Envoy) -> bool:
        found = {line.partition("::")[0] for line in envoy.admin("/clusters").split()}
        subsets = [by_position(name) for name in found if name.startswith("web/")]
        return sorted(subsets) == sorted(names)

    site.until(has_them, f"have just the subsets {names}", envoys)


def test_routes_match_and_split_without_a_failed_call(site: XdsSite) -> None:
    begin(site, {}, version="v1")
    site.add("canary", version="v2")
    site.expect("one", "canary")
    # Over REST only time gives the order, which a busy machine can spoil.
    streaming = [envoy for envoy in site.envoys if envoy.name != "rest"]

    def change(routes: Sequence[object], *subsets: str) -> None:
        with no_failed_call([*streaming, *site.programs]):
            site.for_both("PUT", "/services/{}/policy", {"routes": routes})
            expect_subsets(site, streaming, *subsets)

    split = {"split": [V1 | {"pct": 80}, V2 | {"pct": 20}]}
    by_header = {"match": {"header.x-canary": "1"}, **V2}
    change([by_header, split], "web/0", "web/1.0", "web/1.1")
    expect_share(site, "one", 0.8)
    site.expect("canary", headers={"x-canary": "1"})
    for envoy in site.envoys:
        assert envoy.count("^cluster.web/0.upstream_rq_200$") >= CALLS

    # This both ends clusters and adds new ones.
    change([{"split": [V1 | {"pct": 20}, V2 | {"pct": 80}]}], "web/0.0", "web/0.1")
    expect_share(site, "one", 0.2)

    for _ in range(examples(8)):
        change([V2], "web/0")
        # This canary has no instance yet, and takes the position of the first subset.
        change([by_header | {"subset": {"version": "v3"}}, V2], "web/0", "web/1")
        change([])
        change([split], "web/0.0", "web/0.1")


@pytest.mark.parametrize("transport", ["ads", "delta"])
def test_envoy_catches_up_with_changes_while_it_was_away(
    site: XdsSite, transport: str
) -> None:
    path = "/services/web/policy"
    site.add("one", version="v1")
    site.ask("PUT", path, {"routes": [V1]})
    with site.distant_envoy(transport) as (envoy, link):
        site.until(lambda each: each.call({}) == "one", "start", [envoy])
        expect_subsets(site, [envoy], "web/0")
        with no_failed_call([envoy]):
            # One cluster changes but keeps its endpoints, one ends, and one is new.
            with link.interrupted():
                routes = [{"split": [V1 | {"pct": 100}]}]
                site.ask("PUT", path, {"routes": routes} | NO_BREAKER)
            expect_subsets(site, [envoy], "web/0.0")
            site.until(lambda each: not each.count("warming_clusters"), "warm", [envoy])
            assert not envoy.count("init_fetch_timeout")


def test_envoy_does_not_limit_the_open_calls(site: XdsSite) -> None:
    envoy = site.envoys[-1]
    address = (LOOPBACK, int(envoy.url.rpartition(":")[2]))
    with many_descriptors(4 * OPEN_CALLS), ExitStack() as stack:
        server = stack.enter_context(socket.create_server((LOOPBACK, 0)))
        server.settimeout(TIMEOUT_S)
        where = {"host": LOOPBACK, "port": server.getsockname()[1], "ttl_seconds": 0}
        site.ask("POST", "/register", {"name": "slow", "service_id": "slow"} | where)
        stack.callback(site.ask, "DELETE", "/deregister/slow")
        site.until(
            lambda each: (
                "slow:*" in each.admin("/config_dump")
                and "slow::127" in each.admin("/clusters")
            ),
            "know the service",
            [envoy],
        )
        for _ in range(OPEN_CALLS):
            call = stack.enter_context(socket.create_connection(address, TIMEOUT_S))
            call.sendall(b"POST / HTTP/1.1\r\nHost: slow\r\n\r\n")
            arrived = stack.enter_context(server.accept()[0])
            arrived.settimeout(TIMEOUT_S)
            assert arrived.recv(4) == b"POST"


def test_calls_fail_over_to_another_service_and_come_back(site: XdsSite) -> None:
    begin(site, {})
    site.add("standby", "-dr")
    for service in ("web", "shop"):
        site.ask("PUT", f"/services/{service}/policy", {"failover": [f"{service}-dr"]})
    site.remove("one")
    site.expect("standby")
    site.add("two")
    site.expect("two")


def test_a_failover_service_keeps_its_split(site: XdsSite) -> None:
    begin(site, {})
    split = {"split": [V1 | {"pct": 80}, V2 | {"pct": 20}]}
    site.for_both("PUT", "/services/{}-b/policy", {"routes": [split]})
    for version in ("v1", "v2", "v3"):
        site.add(version, "-b", version=version)
    for service in ("web", "shop"):
        site.ask("PUT", f"/services/{service}/policy", {"failover": [f"{service}-b"]})
    site.remove("one")
    site.expect("v1", "v2")
    expect_share(site, "v1", 0.8)


def test_callers_eject_an_instance_that_fails_its_calls(site: XdsSite) -> None:
    window = {"type": "time", "size": 1000, "buckets": 1}
    breaker = {"window": window, "min_calls": 3, "open_ms": 120_000}
    begin(site, {"breaker": breaker, "retry": {"attempts": 1}})
    broken = site.add("broken")
    site.expect("one", "broken")
    broken.status = 500
    site.expect("one")

    assert site.listed() == {"one", "broken"}
    ejected = f"{broken.ports['web']}::health_flags::/failed_outlier_check"
    for envoy in site.envoys:
        assert ejected in envoy.admin("/clusters")


def test_a_retry_hides_a_failing_instance(site: XdsSite) -> None:
    begin(site, NO_BREAKER | {"retry": {"attempts": 1}})
    broken = site.add("broken")
    site.expect("one", "broken")
    broken.status = 503
    site.expect("one", FAILED)

    retry = {"attempts": 2, "on": ["503"], "idempotent_only": False}
    site.for_both("PUT", "/services/{}/policy", NO_BREAKER | {"retry": retry})
    site.expect("one")


def test_a_retry_stays_with_the_old_version(site: XdsSite) -> None:
    retry = {"attempts": 3, "on": ["503"], "idempotent_only": False}
    split = {"split": [V1 | {"pct": 100}, V2 | {"pct": 0}, {"subset": {}, "pct": 0}]}
    begin(site, NO_BREAKER | {"retry": retry, "routes": [split]}, version="v1")
    site.add("canary", version="v2")
    old = site.add("old", version="v1")
    site.remove("one")
    site.expect("old")
    old.status = 503
    for caller in site.callers:
        assert caller.calls(3) == {FAILED: 3}, caller.name


def test_envoy_passes_grpc_calls_to_instances_with_that_tag(site: XdsSite) -> None:
    def passes_a_call(envoy: Envoy) -> bool:
        options = [("grpc.default_authority", "shop"), ("grpc.enable_http_proxy", 0)]
        target = envoy.url.replace("http://", "ipv4:")
        with grpc.insecure_channel(target, options) as channel:
            check = health_pb2_grpc.HealthStub(channel).Check
            call = check.future(health_pb2.HealthCheckRequest(), timeout=TIMEOUT_S)
            return call.code() is grpc.StatusCode.OK

    site.add("one", tags=["grpc"])
    site.until(passes_a_call, "pass a gRPC call on", site.envoys)


def test_the_whole_policy_of_the_docs_is_accepted(site: XdsSite) -> None:
    policy = orjson.loads(block_with("json", "failover", "docs/guides/routing.md"))
    begin(site, policy, version="v1")


@pytest.mark.parametrize(
    "policy",
    [
        {
            "balancing": {"policy": "p2c", "slow_start_ms": 1, "panic_pct": 100},
            "breaker": {
                "failure_rate_pct": 1,
                "max_ejection_pct": 100,
                "jitter_pct": 0,
            },
            "retry": {"attempts": 10, "budget_pct": 0, "idempotent_only": False},
            "timeout_ms": 3_600_000,
        },
        {
            "balancing": {"policy": "consistent_hash", "spill_factor": 1},
            "breaker": {"mode": "monitor", "consecutive_errors": 0, "min_healthy": 0},
            "routes": [{"split": [{"subset": {}, "pct": 100}]}],
        },
    ],
    ids=["eager", "lenient"],
)
def test_extreme_settings_are_accepted(
    site: XdsSite, policy: Mapping[str, object]
) -> None:
    begin(site, policy, weight=65_535)
