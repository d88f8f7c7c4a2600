"""Several instances at one address, and instances on a machine."""

from contextlib import AbstractAsyncContextManager
from typing import Any

import pytest
from msgspec.structs import replace

from registry.discovery.machines.records import record_request
from registry.discovery.registration.registrar import RegistrationDefaults
from registry.model import REPORTED_KIND, CheckFinding, CheckState, NamedCheck
from registry.protocols import machine_of
from registry.state.catalog.rules import SchemaOf
from tests.integration.registry.protocols.eureka.reading.asking import read
from tests.integration.registry.protocols.eureka.reading.replicas import instances_of
from tests.integration.registry.protocols.eureka.writing.client import (
    APP,
    Eureka,
    eureka_api,
)
from tests.support.api.tokens import by, gate_of


def exclusive(**options: Any) -> AbstractAsyncContextManager[Eureka]:
    return eureka_api(settings=RegistrationDefaults(300.0, exclusive=True), **options)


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
    async with eureka_api(schema=SchemaOf.separate_instances - 1) as eureka:
        await three_at_one_route(eureka, "DOWN")

        assert await statuses(eureka) == {"c": "DOWN"}


async def test_an_override_is_for_one_instance_and_a_drain_for_the_address() -> None:
    async with eureka_api() as eureka:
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
        registrar = eureka.api.cases.registrar
        own, _ = await registrar.register(record, deadline_s=1e12)
        await eureka.register()
        assert await statuses(eureka) == {"shop-1": "UP"}

        failure = CheckFinding("disk", CheckState.FAILING)
        await registrar.report_check(own, failure, deadline_s=1e12)
        assert await statuses(eureka) == {"shop-1": "DOWN"}
        await registrar.set_maintenance(own, is_on=True, deadline_s=1e12)
        assert await statuses(eureka, "apps/delta") == {"shop-1": "OUT_OF_SERVICE"}
        await registrar.deregister(own, deadline_s=1e12)
        assert await statuses(eureka) == {"shop-1": "UP"}


@pytest.mark.parametrize(
    ("own", "ours"),
    [("UP", "healthy"), ("STARTING", "starting"), ("DOWN", "unhealthy")],
)
async def test_a_heartbeat_revives_a_replaced_instance_and_both_stay(
    own: str, ours: str
) -> None:
    async with exclusive() as eureka:
        await eureka.register(status=own, lastDirtyTimestamp=5)
        await eureka.register(app="CAFE", instanceId="cafe-1")
        assert await statuses(eureka) == {"cafe-1": "UP"}

        assert await eureka.put(f"?status={own}&lastDirtyTimestamp=5") == 200
        assert await statuses(eureka) == {"cafe-1": "UP", "shop-1": own}
        assert (eureka.status, eureka.was_ever_listed()) == (ours, own == "UP")
        await eureka.register(app="CAFE", instanceId="cafe-1")
        await eureka.register()
        assert await statuses(eureka) == {"cafe-1": "UP", "shop-1": "UP"}


@pytest.mark.parametrize("registers", [False, True])
async def test_an_override_outlasts_the_loss_of_the_address(registers: bool) -> None:
    async with exclusive() as eureka:
        await eureka.register(overriddenStatus="OUT_OF_SERVICE")
        await eureka.register(app="CAFE", instanceId="cafe-1")
        machine = eureka.api.cases.machine
        list(machine.restore(iter(list(machine.snapshot()))))

        if registers:
            await eureka.register()
        assert await eureka.put() == 200
        instance = await read(eureka.api, "instances/shop-1")
        assert instance["status"] == instance["overriddenStatus"] == "OUT_OF_SERVICE"
        assert not eureka.was_ever_listed()
        assert await eureka.delete("/status") == 200
        assert (await statuses(eureka))["shop-1"] == "UP"


async def test_a_cancel_ends_a_replaced_instance_with_its_override() -> None:
    async with exclusive() as eureka:
        await eureka.register(overriddenStatus="OUT_OF_SERVICE")
        await eureka.register(app="CAFE", instanceId="cafe-1")

        assert (await eureka.delete(), await eureka.put()) == (200, 404)
        await eureka.register()
        assert await statuses(eureka) == {"shop-1": "UP"}


async def test_only_a_token_for_its_service_revives_an_instance() -> None:
    async with exclusive(gate=gate_of("shop", "ops")) as eureka:
        await eureka.register(by("shop"))
        await eureka.register(by("ops"), instanceId="foreign", vipAddress="billing")
        await eureka.register(by("ops"), app="CAFE")

        foreign = await eureka.api.request("PUT", f"{APP}/foreign", headers=by("shop"))
        assert (foreign.status, await eureka.put("", by("shop"))) == (404, 200)
        assert eureka.catalog.names() == ("cafe", "shop")


@pytest.mark.parametrize("sharing", ["SHOP", "CAFE"])
async def test_an_instance_may_opt_out_of_exclusive_addresses(sharing: str) -> None:
    async with exclusive() as eureka:
        for app in ("SHOP", "CAFE"):
            metadata = {"registry.exclusive": "false"} if app == sharing else {}
            await eureka.register(app=app, metadata=metadata)

        assert eureka.catalog.names() == ("cafe", "shop")


async def test_a_replaced_instance_stays_ended_until_the_upgrade_is_finalized() -> None:
    async with exclusive(schema=SchemaOf.separate_instances - 1) as eureka:
        await eureka.register()
        answer = await eureka.post(app="CAFE", metadata={"registry.exclusive": "false"})

        assert "upgrade finalize" in answer.headers["X-Registry-Warning"]
        assert (await eureka.put(), eureka.catalog.names()) == (404, ("cafe",))


@pytest.mark.parametrize("machine", ["web-7", "10.0.0.7"])
async def test_a_maintenance_reaches_an_instance_by_name_or_ip(machine: str) -> None:
    async with eureka_api() as eureka:
        await eureka.register(hostName="web-7", ipAddr="10.0.0.7")
        await eureka.api.request("PUT", f"/machines/{machine}/maintenance")

        assert await statuses(eureka) == {"shop-1": "OUT_OF_SERVICE"}
        # The split at the finalize finds the same machine.
        stored = eureka.api.cases.machine.catalog.registration("shop~shop-1")
        assert machine_of(stored) == stored.machine
