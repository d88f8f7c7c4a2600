"""`consul leave` and `consul force-leave`."""

import pytest

from registry.discovery.machines.left_machines import LeftMachines
from tests.integration.registry.protocols.consul.writing.machines import (
    A,
    B,
    Consul,
    consul_api,
    needs_addresses,
)
from tests.support.api.tokens import by, gate_of

MAINT, LEAVE = "agent/maintenance?enable=true", "agent/leave"
WARNING = "X-Registry-Warning"
PASSING = {"TTL": "10s", "Status": "passing"}
OWN = {"name": "pg", "host": A, "port": 5432, "service_id": "pg"}


async def records_after_duty(consul: Consul) -> int:
    await LeftMachines(consul.api.context).remove_vacant()
    return len(consul.catalog.machines.slots)


@pytest.mark.parametrize("path", [LEAVE, f"agent/force-leave/{A}?prune=1"])
async def test_a_new_machine_at_the_address_is_listed(path: str) -> None:
    async with consul_api() as consul:
        await consul.register(ID="old")
        await consul.ok("agent/check/register", {"Name": "disk", "TTL": "10s"})
        await consul.ok(MAINT)

        assert WARNING not in (await consul.ok(path)).headers
        await consul.register(ID="new")

        assert await consul.passing() == ["new"]


@pytest.mark.parametrize(
    ("path", "body"),
    [(MAINT, None), ("agent/check/register", {"Name": "disk", "TTL": "10s"})],
)
async def test_a_record_stays_until_its_last_instance_goes(
    path: str, body: object
) -> None:
    async with consul_api() as consul:
        await consul.api.request("POST", "/register", body=OWN)
        await consul.ok(path, body)
        history = consul.catalog.history.of("pg")

        for _ in range(2):
            await consul.ok(LEAVE)
        assert await records_after_duty(consul) == 1
        assert consul.catalog.history.of("pg") == history

        await consul.api.request("DELETE", "/deregister/pg")
        assert await records_after_duty(consul) == 0


@pytest.mark.parametrize(
    ("path", "body"),
    [(MAINT, None), ("agent/check/register", {"Name": "disk", "TTL": "10s"})],
)
async def test_a_later_write_undoes_the_leave(path: str, body: object) -> None:
    async with consul_api() as consul:
        await consul.api.request("POST", "/register", body=OWN)
        for each in ((path, body), (LEAVE, None), (path, body)):
            await consul.ok(*each)
        await consul.api.request("DELETE", "/deregister/pg")

        assert await records_after_duty(consul) == 1


async def test_a_service_that_may_still_run_ends_only_when_its_check_fails() -> None:
    async with consul_api() as consul:
        await consul.register(Check=PASSING)
        await consul.ok(MAINT)

        assert "stay registered" in (await consul.ok(LEAVE)).headers[WARNING]
        await consul.ok("agent/check/pass/service:web")

        assert await records_after_duty(consul) == 1
        assert consul.statuses() == {A: "draining"}
        assert consul.only().checks[0].remove_after_seconds == 60


@pytest.mark.parametrize("order", [1, -1])
async def test_an_operators_maintenance_stays(order: int) -> None:
    async with consul_api() as consul:
        for path in (f"/machines/{A}/maintenance", f"/v1/{MAINT}")[::order]:
            await consul.api.request("PUT", path)

        assert "a maintenance stays" in (await consul.ok(LEAVE)).headers[WARNING]
        await records_after_duty(consul)
        await consul.register()

        assert consul.statuses() == {A: "draining"}


@needs_addresses
@pytest.mark.parametrize("is_finalized", [True, False])
async def test_other_machines_stay_also_behind_one_proxy(*, is_finalized: bool) -> None:
    async with consul_api(is_finalized=is_finalized) as consul:
        await consul.register(ID="own")
        await consul.register(ID="behind", Address="10.0.0.8")
        await consul.register(B, ID="other")

        await consul.ok(LEAVE)

        assert sorted(consul.statuses()) == ["10.0.0.8", B]


async def test_nobody_forces_out_a_living_service_or_a_replica() -> None:
    async with consul_api() as consul:
        await consul.register(Check=PASSING)
        await consul.ok(f"agent/force-leave/{A}")
        assert await consul.passing() == ["web"]

        await consul.ok("agent/check/fail/service:web")
        await consul.ok(f"agent/force-leave/{A}")
        assert consul.instances() == ()
        assert (await consul.put("agent/force-leave/a")).status == 400


async def test_a_token_ends_only_its_services_and_its_maintenance() -> None:
    async with consul_api(gate=gate_of("shop", "guest", "ops")) as consul:
        await consul.register(headers=by("ops"))
        await consul.register(headers=by("shop"), Name="shop")
        for token in ("shop", "ops"):
            await consul.ok(MAINT, headers=by(token))

        assert (await consul.put(LEAVE, headers=by("guest"))).status == 403
        await consul.ok(LEAVE, headers=by("shop"))

        assert await records_after_duty(consul) == 1
        assert consul.catalog.names() == ("web",)
        assert consul.statuses() == {A: "draining"}
