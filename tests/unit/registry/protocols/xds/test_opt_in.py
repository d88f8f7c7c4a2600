"""Only the file of `registry envoy-config` gets the library's retries."""

import json

import pytest

from registry.protocols.xds.resources import (
    Client,
    ClientContext,
    Document,
    ResourceType,
)
from tests.support.pages import TOP
from tests.unit.registry.protocols.xds.bed import Bed, addresses_in, running_bed

# What 0.4.0 sent for each policy. Never record it again.
RELEASED = TOP / "tests/formats/xds_0_4.json"
OPTED_IN = ClientContext(has_opted_in=True)


async def get(bed: Bed, kind: ResourceType, name: str = "shop") -> Document:
    resource = await bed.cache.get(kind, name, Client.ENVOY, OPTED_IN)
    assert resource is not None
    return resource.document


@pytest.mark.parametrize("kind", [ResourceType.ROUTE, ResourceType.CLUSTER])
async def test_other_clients_get_the_released_resources(kind: ResourceType) -> None:
    async with running_bed() as bed:
        for sample in json.loads(RELEASED.read_text()):
            bed.set_policy("shop", **sample["policy"])
            assert await get(bed, kind) != sample["envoy"][kind.label]
            for client in Client:
                assert (
                    await bed.get(kind, "shop", client)
                    == sample[client.value][kind.label]
                )


@pytest.mark.parametrize(
    ("retry", "on", "retries", "free"),
    [
        ({}, "connect-failure,reset", 3, 1_000),
        ({"on": ["reset"]}, "reset", 1, 1_000),
        ({"on": ["5xx"]}, "5xx", 1, None),
        ({"attempts": 3}, "connect-failure,reset,retriable-status-codes", 2, None),
    ],
)
async def test_retries_are_free_only_if_no_answer_is_retried(
    retry: Document, on: str, retries: int, free: int | None
) -> None:
    async with running_bed() as bed:
        bed.set_policy("shop", retry=retry)
        (host,) = (await get(bed, ResourceType.ROUTE))["virtual_hosts"]
        limits = (await get(bed, ResourceType.CLUSTER))["circuit_breakers"]

    first = host["routes"][0]
    sent = first["route"]["retry_policy"]
    assert (sent["retry_on"], sent["num_retries"]) == (on, retries)
    assert ("PUT" in str(first["match"])) == bool(retry)
    assert limits["thresholds"][0]["retry_budget"].get("min_retry_concurrency") == free


async def test_reporting_envoy_ejects_later_than_the_breaker() -> None:
    async with running_bed() as bed:
        cluster = await get(bed, ResourceType.CLUSTER)
    assert cluster["outlier_detection"]["consecutive_5xx"] == 15


async def test_only_instance_of_a_share_has_a_backup() -> None:
    def release(pct: int, **more: object) -> None:
        shares = ({"version": "v1"}, 100 - pct), ({"version": "v2"}, pct), ({}, 0)
        split = [{"subset": subset, "pct": its} for subset, its in shares]
        bed.set_policy("shop", routes=[{"split": split}], **more)

    async def ports(share: int) -> list[int]:
        document = await get(bed, ResourceType.ENDPOINTS, f"shop/0.{share}")
        return [port for _, port in addresses_in(document)]

    async with running_bed() as bed:
        bed.add("shop", 1, version="v1")
        bed.add("shop", 2, version="v2")
        release(0)
        assert await ports(0) == [1]
        release(5, retry={"on": ["5xx"]})
        assert (await ports(0), await ports(1)) == ([1], [2, 1])
        release(5)
        assert (await ports(0), await ports(1)) == ([1, 2], [2, 1])
        outliers = (await get(bed, ResourceType.CLUSTER, "shop/0.0"))[
            "outlier_detection"
        ]
        assert outliers["enforcing_consecutive_local_origin_failure"] == 0
        assert outliers["enforcing_failure_percentage_local_origin"] == 0
        release(5, balancing={"policy": "consistent_hash"})
        assert await ports(0) == [1]
        release(5)
        bed.add("shop", 3, version="v1")
        assert await ports(0) == [1, 3]
