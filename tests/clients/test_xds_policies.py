"""A policy has its effect in Envoy and in gRPC programs, and none of them rejects it.

The tests share the replicas and the callers. Each has instances of its own.
"""

from collections.abc import Iterator, Mapping

import grpc
import orjson
import pytest
from grpc_health.v1 import health_pb2, health_pb2_grpc

from tests.clients.xds_callers import (
    FAILED,
    OWN_ZONE,
    Caller,
    Envoy,
)
from tests.clients.xds_site import CALLS, XdsSite
from tests.support.pages import block_with
from tests.support.processes.http import TIMEOUT_S

pytestmark = [pytest.mark.clients, pytest.mark.xdist_group("xds_policies")]

# These tell a share of 80 % from one of 50 %. A sample that misses is taken again.
SAMPLE, TOLERANCE = 100, 0.1
CLUSTERS = "/config_dump?resource=dynamic_active_clusters"
NO_BREAKER = {"breaker": {"mode": "disabled"}}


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


@pytest.mark.parametrize("algorithm", ["least_connections", "p2c"])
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


def test_routes_match_and_split_without_a_failed_call(site: XdsSite) -> None:
    begin(site, {}, version="v1")
    site.add("canary", version="v2")
    site.expect("one", "canary")
    v1, v2 = {"subset": {"version": "v1"}}, {"subset": {"version": "v2"}}
    routes = [
        {"match": {"header.x-canary": "1"}, **v2},
        {"split": [v1 | {"pct": 80}, v2 | {"pct": 20}]},
    ]
    site.for_both("PUT", "/services/{}/policy", {"routes": routes})
    expect_share(site, "one", 0.8)
    site.expect("canary", headers={"x-canary": "1"})

    # This both ends clusters and adds new ones.
    routes = [{"split": [v1 | {"pct": 20}, v2 | {"pct": 80}]}]
    site.for_both("PUT", "/services/{}/policy", {"routes": routes})
    expect_share(site, "one", 0.2)


def test_calls_fail_over_to_another_service_and_come_back(site: XdsSite) -> None:
    begin(site, {})
    site.add("standby", "-dr")
    for service in ("web", "shop"):
        site.ask("PUT", f"/services/{service}/policy", {"failover": [f"{service}-dr"]})
    site.remove("one")
    site.expect("standby")
    site.add("two")
    site.expect("two")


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
    policy = orjson.loads(block_with("json", "failover", "docs/routing.md"))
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
