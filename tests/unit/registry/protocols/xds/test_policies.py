"""A service's policy as the settings of clusters and routes."""

from dataclasses import replace

import pytest

from registry.config.settings import Config, LoadBalancingConfig
from registry.model import Check
from registry.protocols.xds.resources import (
    Client,
    ClientContext,
    Document,
    ResourceType,
)
from registry.selection.balancing import NAMES
from tests.unit.registry.protocols.xds.bed import Bed, running_bed


async def routes(bed: Bed, client: Client) -> list[Document]:
    (host,) = (await bed.get(ResourceType.ROUTE, "shop", client))["virtual_hosts"]
    return list(host["routes"])


@pytest.mark.parametrize("algorithm", NAMES)
async def test_each_algorithm_has_a_policy_that_the_client_knows(
    algorithm: str,
) -> None:
    expected = {
        "round_robin": ("ROUND_ROBIN", "ROUND_ROBIN"),
        "weighted": ("ROUND_ROBIN", "ROUND_ROBIN"),
        "p2c": ("LEAST_REQUEST", "ROUND_ROBIN"),
        "adaptive": ("LEAST_REQUEST", "ROUND_ROBIN"),
        "least_connections": ("LEAST_REQUEST", "ROUND_ROBIN"),
        "consistent_hash": ("MAGLEV", "RING_HASH"),
    }[algorithm]
    config = Config(load_balancing=LoadBalancingConfig(strategy=algorithm))
    async with running_bed(config) as bed:
        envoy, grpc = [await bed.get(ResourceType.CLUSTER, "shop", c) for c in Client]

        assert (envoy["lb_policy"], grpc["lb_policy"]) == expected
        assert ("LeastRequest" in str(grpc)) == (expected[0] == "LEAST_REQUEST")
        action = (await routes(bed, Client.GRPC))[0]["route"]
        assert ("hash_policy" in action) == (algorithm == "consistent_hash")


async def test_clients_get_no_limit_of_open_calls() -> None:
    async with running_bed() as bed:
        envoy, (grpc,) = [
            (await bed.get(ResourceType.CLUSTER, "shop", c))["circuit_breakers"][
                "thresholds"
            ]
            for c in Client
        ]

    assert grpc == {"max_requests": 2**31 - 1}
    assert [each["priority"] for each in envoy] == ["DEFAULT", "HIGH"]
    for each in envoy:
        for limit in ("max_connections", "max_pending_requests", "max_requests"):
            assert each[limit] == 2**31 - 1
        assert each["retry_budget"] == {"budget_percent": {"value": 20}}


async def test_breaker_settings_become_outlier_detection() -> None:
    async with running_bed() as bed:
        breaker = {"failure_rate_pct": 30, "open_ms": 1_500, "consecutive_errors": 0}
        bed.set_policy("shop", breaker=breaker)
        envoy, grpc = [
            (await bed.get(ResourceType.CLUSTER, "shop", c))["outlier_detection"]
            for c in Client
        ]

        assert envoy["base_ejection_time"] == grpc["interval"] == "1.500s"
        assert envoy["failure_percentage_threshold"] == 30
        assert grpc["failure_percentage_threshold"] == 29
        assert envoy["enforcing_consecutive_5xx"] == 0
        assert envoy["enforcing_consecutive_local_origin_failure"] == 100


@pytest.mark.parametrize(
    ("breaker", "by_default", "is_shown", "ejects"),
    [
        ({}, False, False, False),
        ({"mode": "enforce"}, False, True, True),
        ({"mode": "monitor"}, True, True, False),
        ({"mode": "disabled"}, True, False, False),
        ({"max_ejection_pct": 0}, True, True, False),
    ],
)
async def test_clients_eject_only_where_breakers_would(
    breaker: Document, *, by_default: bool, is_shown: bool, ejects: bool
) -> None:
    defaults = LoadBalancingConfig(enable_circuit_breaker=by_default)
    async with running_bed(Config(load_balancing=defaults)) as bed:
        bed.set_policy("shop", breaker=breaker)
        envoy, grpc = [await bed.get(ResourceType.CLUSTER, "shop", c) for c in Client]

        outliers = envoy.get("outlier_detection", {})
        assert bool(outliers) == is_shown
        assert any(v for k, v in outliers.items() if "enforcing" in k) == ejects
        assert ("outlier_detection" in grpc) == ejects


async def test_envoy_speaks_http2_only_if_all_instances_do() -> None:
    async with running_bed() as bed:
        bed.add("shop", 1, tags=("grpc",))
        bed.add("shop", 2, metadata={"protocol": "h2c"})
        assert "http2_protocol_options" in str(
            await bed.get(ResourceType.CLUSTER, "shop")
        )

        bed.add("shop", 3)
        assert "http2_protocol_options" not in str(
            await bed.get(ResourceType.CLUSTER, "shop")
        )


async def test_grpc_check_changes_only_clusters_of_an_envoy_that_asks() -> None:
    async with running_bed() as bed:
        bed.add("shop", 1, check=Check(kind="grpc"))
        bed.add("shop", 2)
        for caller in (
            ClientContext(),
            ClientContext(has_opted_in=True),
            ClientContext(has_opted_in=True, passes_http2=True),
        ):
            got = await bed.cache.get(
                ResourceType.CLUSTER, "shop", Client.ENVOY, caller
            )
            assert got
            assert ("http2" in str(got.document)) == caller.passes_http2
            assert ("idle_timeout" in str(got.document)) == caller.has_opted_in


async def test_routes_match_by_headers_and_splits_have_no_empty_share() -> None:
    async with running_bed() as bed:
        shares: list[Document] = [{"subset": {}, "pct": pct} for pct in (0, 0.5, 99.5)]
        bed.set_policy(
            "shop",
            routes=[
                {"match": {"user": "7"}, "subset": {}},
                {"match": {"header.X-Canary": "1"}, "split": shares},
            ],
        )
        canary, rest = await routes(bed, Client.GRPC)

        (header,) = canary["match"]["headers"]
        assert header == {"name": "x-canary", "string_match": {"exact": "1"}}
        assert canary["route"]["weighted_clusters"]["clusters"] == [
            {"name": "shop/1.1/*,*,*", "weight": 500},
            {"name": "shop/1.2/*,*,*", "weight": 99_500},
        ]
        assert (rest["match"]["headers"], rest["route"]) == ([], {"cluster": "shop"})


async def test_a_request_that_may_have_had_an_effect_is_not_retried() -> None:
    async with running_bed() as bed:
        idempotent, other = await routes(bed, Client.ENVOY)
        assert idempotent["match"]["headers"][0]["name"] == ":method"
        assert idempotent["route"]["retry_policy"]["retriable_status_codes"] == [503]
        assert other["route"]["retry_policy"]["retry_on"] == "connect-failure"
        assert "retry_policy" not in str(await routes(bed, Client.GRPC))

        bed.set_policy("shop", retry={"idempotent_only": False, "attempts": 3})
        for client in Client:
            (only,) = await routes(bed, client)
            assert only["route"]["retry_policy"]["num_retries"] == 2

        bed.set_policy("shop", retry={"idempotent_only": False, "attempts": 10})
        (only,) = await routes(bed, Client.GRPC)
        assert only["route"]["retry_policy"]["num_retries"] == 4

        # gRPC rejects 0 retries.
        bed.set_policy("shop", retry={"idempotent_only": False, "attempts": 1})
        for client in Client:
            assert "retry_policy" not in str(await routes(bed, client))


async def test_the_protocol_does_not_depend_on_which_instance_speaks() -> None:
    async with running_bed() as bed:
        bed.add("shop", 1, is_separate=True)
        bed.add("shop", 1, service_id="newer", tags=("grpc",), is_separate=True)

        assert "http2_protocol_options" not in str(
            await bed.get(ResourceType.CLUSTER, "shop")
        )


async def opted_in(bed: Bed, kind: ResourceType) -> Document:
    caller = ClientContext(has_opted_in=True)
    return (await bed.cache.get(kind, "shop", Client.ENVOY, caller)).document


async def test_adaptive_gives_way_while_a_release_divides_the_calls() -> None:
    async with running_bed() as bed:
        for pct, expected in ((10, "ROUND_ROBIN"), (100, "LEAST_REQUEST")):
            shares = {"v1": 100 - pct, "v2": pct, "": 0}
            split = [{"subset": {"version": v}, "pct": p} for v, p in shares.items()]
            bed.set_policy(
                "shop", balancing={"policy": "adaptive"}, routes=[{"split": split}]
            )
            cluster = await bed.get(ResourceType.CLUSTER, "shop/0.1")
            assert cluster["lb_policy"] == expected


@pytest.mark.parametrize(
    ("retry", "conditions"),
    [({"attempts": 1}, [None]), ({"on": ["timeout"]}, ["reset", None])],
)
async def test_only_envoy_gets_the_timeout_for_each_try(retry, conditions) -> None:
    async with running_bed() as bed:
        bed.set_policy("shop", timeout_ms=1_500, retry=retry)
        found = [r["route"]["retry_policy"] for r in await routes(bed, Client.ENVOY)]

        assert [one.get("retry_on") for one in found] == conditions
        assert {one["per_try_timeout"] for one in found} == {"1.500s"}
        assert (await routes(bed, Client.GRPC))[0]["route"] == {"cluster": "shop"}
        assert "min_retry" not in str(await opted_in(bed, ResourceType.CLUSTER))


async def test_default_retries_replace_envoys_own_only_if_explicit() -> None:
    async with running_bed() as bed:
        for explicit, retries in (([], 3), (["retry"], 1)):
            bed.set_policy("shop", retry={"attempts": 2}, explicit=explicit)
            (host,) = (await opted_in(bed, ResourceType.ROUTE))["virtual_hosts"]
            assert host["routes"][0]["route"]["retry_policy"]["num_retries"] == retries


async def test_an_envoy_that_reports_leaves_comparisons_to_the_breakers() -> None:
    async with running_bed() as bed:
        for compare, in_a_row, rate in ((True, 0, 100), (False, 100, 50)):
            bed.set_policy("shop", breaker={"compare": compare})
            found = (await opted_in(bed, ResourceType.CLUSTER))["outlier_detection"]
            assert found["enforcing_consecutive_5xx"] == in_a_row
            assert found["enforcing_consecutive_local_origin_failure"] == in_a_row
            assert found["failure_percentage_threshold"] == rate


@pytest.mark.parametrize(
    ("policy", "enforced"),
    [
        ({"failover": ["spare"]}, 0),
        ({"failover": ["spare"], "retry": {"attempts": 3, "on": ["reset"]}}, 0),
        ({"retry": {"on": ["reset"]}}, 0),
        ({"failover": ["spare"], "retry": {"on": ["reset"]}}, 100),
        ({"retry": {"attempts": 1, "on": ["reset"]}}, 100),
        ({"retry": {"on": ["reset", "503"]}}, 100),
    ],
)
async def test_envoy_ejects_dead_instances_only_without_retries(
    policy, enforced
) -> None:
    async with running_bed() as bed:
        bed.set_policy("shop", **policy)
        found = (await opted_in(bed, ResourceType.CLUSTER))["outlier_detection"]
        assert found["enforcing_consecutive_local_origin_failure"] == enforced
        gateway = ClientContext(has_opted_in=True, is_gateway=True)
        made = await bed.cache.get(ResourceType.CLUSTER, "shop", Client.ENVOY, gateway)
        assert "health_checks" in made.document or not enforced
        assert "health_checks" not in await opted_in(bed, ResourceType.CLUSTER)
        found = made.document["outlier_detection"]
        at_once = enforced if "consistent_hash" in str(policy) else 0
        assert found["enforcing_consecutive_local_origin_failure"] == at_once
        assert not enforced or not found["successful_active_health_check_uneject_host"]


async def test_hashed_websockets_have_twin_clusters_with_the_same_instances() -> None:
    async with running_bed() as bed:
        hashed = {"policy": "consistent_hash"}
        bed.set_policy("shop", balancing=hashed, failover=["spare"])
        bed.add("shop", 1)
        released = ClientContext(has_opted_in=True, is_gateway=True)
        caller = replace(released, wants_sticky_splits=True)

        def get(kind, name, by=caller):
            return bed.cache.get(kind, name, Client.ENVOY, by)

        (twin,) = (await get(ResourceType.ROUTE, "shop")).clusters
        assert not (await get(ResourceType.ROUTE, "shop", released)).clusters
        for name, enforced in (("shop", 100), (twin, 0)):
            cluster = (await get(ResourceType.CLUSTER, name)).document
            outliers = cluster["outlier_detection"]
            assert outliers["enforcing_consecutive_local_origin_failure"] == enforced
            assert cluster["eds_cluster_config"]["service_name"] == name
            assert cluster["health_checks"]
        own = (await get(ResourceType.ENDPOINTS, "shop")).document
        same = (await get(ResourceType.ENDPOINTS, twin)).document
        assert own["endpoints"]
        assert same == own | {"cluster_name": twin}


async def test_envoy_ejects_dead_instances_if_hashed_calls_must_leave_its_zone() -> (
    None
):
    async with running_bed() as bed:
        bed.set_policy("shop", balancing={"policy": "consistent_hash"})
        for port, zone, own, enforced in (
            (1, "a", "a", 0),
            (2, "b", "a", 100),
            (2, "b", "", 0),
        ):
            if own:
                bed.add("shop", port, zone=zone)
            caller = ClientContext(own, has_opted_in=True)
            made = await bed.cache.get(
                ResourceType.CLUSTER, "shop", Client.ENVOY, caller
            )
            found = made.document["outlier_detection"]
            assert found["enforcing_consecutive_local_origin_failure"] == enforced
