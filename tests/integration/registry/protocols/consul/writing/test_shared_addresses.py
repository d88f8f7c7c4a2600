"""Several registrations at one address, before and after the finalize."""

import pytest

from registry.discovery.registration.registrar import RegistrationDefaults
from tests.integration.registry.protocols.consul.writing.machines import (
    TTL,
    A,
    B,
    consul_api,
    needs_addresses,
)
from tests.support.api.consul import finalize
from tests.support.api.tokens import by, gate_of

EXCLUSIVE = RegistrationDefaults(300.0, exclusive=True)
UP = {**TTL, "Status": "passing"}


@pytest.mark.parametrize("is_finalized", [True, False])
async def test_each_role_at_one_port_has_its_own_check(is_finalized: bool) -> None:
    async with consul_api(is_finalized=is_finalized) as consul:
        for role in ("master", "replica"):
            await consul.register(Name="pg", ID=f"pg-{role}", Tags=[role], Check=TTL)
        await consul.passing("pg", "&tag=master")  # This query now follows changes.
        await consul.ok("agent/check/pass/service:pg-master")

        found = await consul.passing("pg", "&tag=master")
        tags = (await consul.get("catalog/services"))["pg"]
        critical = await consul.get("health/state/critical")

        assert found == (["pg-master"] if is_finalized else [])
        assert tags == (["master", "replica"] if is_finalized else ["replica"])
        assert [check["CheckID"] for check in critical] == ["service:pg-replica"]


async def test_all_targets_without_address_or_port_are_kept() -> None:
    async with consul_api() as consul:
        for number in range(100):
            meta = {"n": str(number)}
            await consul.register(Name="t", ID=f"t{number}", Port=0, Meta=meta)
        await consul.ok("agent/service/deregister/t7")

        listed = await consul.get("catalog/service/t")
        wanted = {f"t{n}": {"n": str(n)} for n in range(100) if n != 7}
        assert {s["ServiceID"]: s["ServiceMeta"] for s in listed} == wanted
        assert (await consul.get("agent/services")).keys() == wanted.keys()
        node = await consul.get(f"catalog/node/{A}")
        assert node["Services"].keys() == wanted.keys()


@needs_addresses
async def test_a_node_shows_two_services_with_one_id() -> None:
    async with consul_api() as consul:
        await consul.register(ID="x", Name="web", Address="10.0.0.1")
        await consul.register(B, ID="x", Name="db", Address="10.0.0.1", Port=1)

        services = (await consul.get("catalog/node/10.0.0.1"))["Services"]
        assert [s["Service"] for s in services.values()] == ["web", "db"]


@pytest.mark.parametrize("is_finalized", [True, False])
async def test_a_repeated_entry_writes_nothing(is_finalized: bool) -> None:
    service = {"Service": "web", "Meta": {"registry-exclusive": "false"}}
    check = {"Name": "up", "ServiceID": "web", "Status": "passing"}
    entry = {"Node": "N", "Address": "::0:1:2", "Service": service, "Check": check}
    async with consul_api(is_finalized=is_finalized) as consul:
        for _ in range(2):
            await consul.ok("catalog/register", entry)
            index = consul.catalog.index
            await consul.ok("catalog/register", entry)
            assert consul.catalog.index == index
            finalize(consul.api)


async def test_a_changed_registration_of_our_own_api_stays_shared() -> None:
    async with consul_api() as consul:
        await consul.api.cases.register(service_id="w")
        (read,) = await consul.get("health/service/web")
        service = read["Service"] | {"Tags": ["new"]}
        await consul.ok("catalog/register", read["Node"] | {"Service": service})
        await consul.ok("agent/check/register", {"Name": "c", "ServiceID": "w", **UP})

        assert (consul.only().tags, consul.only().is_separate) == (("new",), False)


async def test_each_probe_keeps_its_result_when_another_is_added() -> None:
    probe = {"TCP": "10.0.0.1:80", "Interval": "10s"}
    async with consul_api() as consul:
        await consul.register(Address="10.0.0.1", Check=probe | {"Status": "passing"})
        new = {"Name": "new", "ServiceID": "web", **probe}
        await consul.ok("agent/check/register", new)

        checks = await consul.get("health/checks/web")
        found = {check["CheckID"]: check["Status"] for check in checks}
        assert found == {"service:web": "passing", "new": "critical"}


@pytest.mark.parametrize("check_id", ["service:web", "alive"])
async def test_a_report_revives_a_replaced_registration(check_id: str) -> None:
    async with consul_api(settings=EXCLUSIVE, gate=gate_of("ops", "shop")) as consul:
        ops = by("ops")
        await consul.register(headers=ops, Check={**TTL, "CheckID": check_id})
        await consul.register(headers=ops, Name="metrics", Check=UP)
        path = f"agent/check/pass/{check_id}"
        assert (await consul.put(path, headers=by("shop"))).status == 404
        assert consul.catalog.names() == ("metrics",)

        await consul.ok(path, headers=ops)
        await consul.register(headers=ops, Name="metrics", Check=UP)

        assert consul.statuses() == consul.statuses("metrics") == {A: "healthy"}


async def test_a_report_revives_nothing_before_the_finalize() -> None:
    async with consul_api(settings=EXCLUSIVE, is_finalized=False) as consul:
        await consul.register(Check=TTL)
        await consul.register(Name="metrics")

        assert (await consul.put("agent/check/pass/service:web")).status == 404


async def test_a_replaced_registration_can_be_ended_or_renamed() -> None:
    async with consul_api(settings=EXCLUSIVE) as consul:
        await consul.register(Check=TTL)
        await consul.register(Name="metrics", Check=TTL)
        await consul.ok("agent/service/deregister/web")
        assert (await consul.put("agent/check/pass/service:web")).status == 404

        await consul.register(Name="third")
        await consul.register(Name="renamed", ID="metrics", Port=81)
        assert consul.catalog.names() == ("renamed", "third")


async def test_a_service_opts_out_of_exclusive_addresses_by_meta() -> None:
    async with consul_api(settings=EXCLUSIVE) as consul:
        await consul.register(Name="first")
        await consul.register(Meta={"registry-exclusive": "false"})
        assert consul.catalog.names() == ("first", "web")

        await consul.register(Name="last")
        assert consul.catalog.names() == ("last", "web")
