"""A client finds its instance under the id that Eureka's servers would give it."""

from typing import Any

import pytest

from registry.state.catalog.rules import SchemaOf
from tests.integration.registry.protocols.eureka.reading.asking import read
from tests.integration.registry.protocols.eureka.writing.client import (
    APP,
    Eureka,
    eureka_api,
)
from tests.integration.registry.protocols.eureka.writing.fields import (
    AMAZON,
    IDS,
    NO_ID,
)
from tests.support.api.consul import finalize

IN_METADATA: dict[str, Any] = {"metadata": {"instanceId": "1"}}


async def heartbeats(eureka: Eureka, *ids: str) -> list[int]:
    return [(await eureka.api.request("PUT", f"{APP}/{one}")).status for one in ids]


@pytest.mark.slow
@pytest.mark.parametrize(("sent", "its_id"), [*IDS, (IN_METADATA, "web")])
async def test_each_path_takes_the_id(sent: dict[str, Any], its_id: str) -> None:
    async with eureka_api() as eureka:
        await eureka.register(**NO_ID | sent)

        for method, more in (
            ("PUT", "/metadata?a=b"),
            ("PUT", "/status?value=DOWN"),
            ("DELETE", "/status"),
            ("PUT", ""),
            ("GET", ""),
            ("DELETE", ""),
        ):
            answer = await eureka.api.request(method, f"{APP}/{its_id}{more}")
            assert answer.status == 200, (method, more)
        assert eureka.catalog.registrations == 0


async def test_instances_on_one_host_stay_apart_by_their_metadata() -> None:
    async with eureka_api() as eureka:
        for port in (1, 2):
            await eureka.register(**NO_ID, port=port, metadata={"instanceId": port})

        assert await heartbeats(eureka, "web:1", "web:2", "web") == [200, 200, 404]


async def test_host_name_finds_no_other_application_or_named_instance() -> None:
    async with eureka_api() as eureka:
        await eureka.register(app="CAFE", **NO_ID, **IN_METADATA)
        await eureka.register(instanceId="web:1", hostName="web", **IN_METADATA)

        assert await heartbeats(eureka, "web") == [404]


async def test_the_id_changes_after_the_finalize_and_keeps_its_override() -> None:
    async with eureka_api(schema=SchemaOf.separate_instances - 1) as eureka:
        await eureka.register(**NO_ID, **IN_METADATA)
        await eureka.api.request("PUT", f"{APP}/web/status?value=OUT_OF_SERVICE")
        for its_id in ("web", "web:1"):
            await eureka.register(**NO_ID, **IN_METADATA)

            shown = await read(eureka.api, "instances/web")
            assert (shown["instanceId"], shown["status"]) == (its_id, "OUT_OF_SERVICE")
            assert eureka.catalog.registrations == 1
            assert await heartbeats(eureka, "web", "web:1") == [200, 200]
            finalize(eureka.api)


async def test_the_host_name_means_the_newest_run_at_one_port() -> None:
    async with eureka_api() as eureka:
        for run in (1, 2):
            await eureka.register(**NO_ID, metadata={"instanceId": run})

        assert (await eureka.api.request("DELETE", f"{APP}/web")).status == 200
        assert await heartbeats(eureka, "web:1", "web:2") == [200, 404]


async def test_a_neighbour_with_the_host_name_as_its_id_stays() -> None:
    async with eureka_api() as eureka:
        for port, its_id in enumerate(("web", "web-2"), 1):
            await eureka.register(**NO_ID, port=port, metadata={"instanceId": its_id})

        assert eureka.catalog.registrations == 2


async def test_callers_always_get_an_id_of_an_amazon_machine() -> None:
    async with eureka_api() as eureka:
        await eureka.register(dataCenterInfo=AMAZON)

        shown = await read(eureka.api, "instances/shop-1")
        assert shown["dataCenterInfo"]["metadata"] == {"instance-id": "shop-1"}
