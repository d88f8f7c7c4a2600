"""Several instances at one address, and instances on a machine."""

from typing import Any

import pytest
from msgspec.structs import replace

from registry.catalog.commands import SEPARATE_INSTANCES
from registry.model import REPORTED_KIND, CheckState, Finding, NamedCheck
from registry.services.machines import record_request
from tests.integration.eureka.reading.replicas import instances_of
from tests.integration.eureka.reading.test_answers import read
from tests.integration.eureka.writing.client import APP, Eureka, eureka_api


def agree(eureka: Eureka, schema: int = SEPARATE_INSTANCES) -> None:
    eureka.api.consensus.write_schema(schema)
    eureka.api.cases.machine.agreed(schema)


async def statuses(eureka: Eureka, path: str = "apps") -> dict[str, str]:
    found = instances_of(await read(eureka.api, path))
    return {each["instanceId"]: each["status"] for each in found}


async def our_list(eureka: Eureka) -> Any:
    return (await eureka.api.get("/services/shop")).json["instances"]


async def three_at_one_route(eureka: Eureka, newest: str) -> None:
    for own, status in (("a", "UP"), ("b", "UP"), ("c", newest)):
        await eureka.register(instanceId=own, status=status, vipAddress="shop")


@pytest.mark.parametrize("newest", ["STARTING", "DOWN"])
async def test_two_of_three_instances_at_one_route_are_up(newest: str) -> None:
    wanted = {"a": "UP", "b": "UP", "c": newest}
    async with eureka_api() as eureka:
        agree(eureka)
        await statuses(eureka)
        await three_at_one_route(eureka, newest)

        for path in ("apps", "apps/delta", "vips/shop"):
            assert await statuses(eureka, path) == wanted
            hashcode = (await read(eureka.api, path))["apps__hashcode"]
            assert hashcode == f"{newest}_1_UP_2_"
        assert len((await read(eureka.api, "apps/SHOP"))["instance"]) == len(wanted)
        for own, status in wanted.items():
            assert (await read(eureka.api, f"apps/SHOP/{own}"))["status"] == status
        assert [each["host"] for each in await our_list(eureka)] == ["10.0.0.1"]


async def test_the_newest_speaks_for_all_until_the_upgrade_is_finalized() -> None:
    async with eureka_api() as eureka:
        agree(eureka, SEPARATE_INSTANCES - 1)
        await three_at_one_route(eureka, "DOWN")

        assert await statuses(eureka) == {"c": "DOWN"}


async def test_an_override_is_for_one_instance_and_a_drain_for_the_address() -> None:
    async with eureka_api() as eureka:
        agree(eureka)
        await three_at_one_route(eureka, "UP")
        await eureka.api.request("PUT", f"{APP}/c/status?value=DOWN")
        await eureka.api.request("DELETE", f"{APP}/a")

        assert await statuses(eureka) == {"b": "UP", "c": "DOWN"}
        assert len(await our_list(eureka)) == 1
        await eureka.api.request("POST", "/instances/shop~b/drain")
        assert await statuses(eureka) == dict.fromkeys("bc", "OUT_OF_SERVICE")


async def test_an_instance_follows_its_machine_which_is_not_listed() -> None:
    check = NamedCheck(kind=REPORTED_KIND, id="disk", initial_state=CheckState.PASSING)
    record = replace(record_request("db-1", ["*"], ["10.0.0.1"]), checks=(check,))
    async with eureka_api() as eureka:
        agree(eureka)
        registrar = eureka.api.cases.registrar
        own, _ = await registrar.register(record, deadline_s=1e12)
        await eureka.register()
        assert await statuses(eureka) == {"shop-1": "UP"}

        failure = Finding("disk", CheckState.FAILING)
        await registrar.report_check(own, failure, deadline_s=1e12)
        assert await statuses(eureka) == {"shop-1": "DOWN"}
        await registrar.set_maintenance(own, is_on=True, deadline_s=1e12)
        assert await statuses(eureka, "apps/delta") == {"shop-1": "OUT_OF_SERVICE"}
        await registrar.deregister(own, deadline_s=1e12)
        assert await statuses(eureka) == {"shop-1": "UP"}
