"""Services move here from Eureka."""

import json
from typing import Any

import pytest

from registry.client import Unavailable
from registry.model import COPY_MARK
from registry.sync.importing.exports import RENEW_EVERY_S
from tests.integration.registry.protocols.eureka.writing.client import Eureka
from tests.integration.registry.sync.importing.eureka_source import (
    netflix,
    send,
    since,
)
from tests.integration.registry.sync.importing.rig import (
    AFTER,
    BEFORE,
    listed,
    read,
    registrations,
    rig_of,
)
from tests.support.api.eureka import instance_body
from tests.support.api.harness import Harness
from tests.support.fakes.canned_server import canned_server

SHOP, ADDRESS = "/eureka/apps/SHOP", "10.0.0.1:8080"
ONE = f"{SHOP}/shop-1"
OTHER: dict[str, Any] = {"instanceId": "shop-2", "hostName": "10.0.0.2"}


async def shown(api: Harness) -> dict[str, Any]:
    instance: dict[str, Any] = (await read(api, ONE))["instance"]
    return instance


async def test_copy_mirrors_the_source() -> None:
    async with rig_of("eureka") as rig:
        lease = {"durationInSecs": 15, "renewalIntervalInSecs": 5}
        await Eureka(rig.there).register(
            metadata={"k": "v"}, leaseInfo=lease, vipAddress="shop"
        )
        await rig.start()

        original, copy = await shown(rig.there), await shown(rig.here)
        assert copy["metadata"].pop(COPY_MARK)
        for one in (original, copy):
            assert one.pop("leaseInfo").items() >= lease.items()
            del one["lastUpdatedTimestamp"]
        assert copy == original
        for method, path, body in (
            ("PUT", f"{ONE}/status?value=OUT_OF_SERVICE", None),
            ("PUT", f"{ONE}/status?value=DOWN", None),
            ("DELETE", f"{ONE}/status", None),
            ("PUT", f"{ONE}/metadata?k=w", None),
            ("POST", SHOP, instance_body(status="STARTING", metadata={"k": "x"})),
        ):
            await send(rig.there, method, path, body)
            await rig.look(1)
            original, copy = await shown(rig.there), await shown(rig.here)
            del copy["metadata"][COPY_MARK]
            for field in ("status", "overriddenStatus", "metadata"):
                assert copy[field] == original[field], path
        await send(rig.there, "DELETE", ONE)
        await rig.look()
        assert registrations(rig.here) == 0
        assert rig.reported() == [("shop-1", "copied"), ("shop-1", "left")]


async def test_heartbeat_here_ends_the_import_of_a_service() -> None:
    async with rig_of("eureka") as rig:
        await Eureka(rig.there).register(metadata={"k": "v"}, lastDirtyTimestamp=5)
        await Eureka(rig.there).register(**OTHER)
        await rig.start()
        await rig.look(3, after_s=31.0)  # Our own renewals are no move.
        assert rig.reported() == [("shop-1", "copied"), ("shop-2", "copied")]

        await send(rig.here, "PUT", f"{ONE}?status=UP&lastDirtyTimestamp=5")
        for instance_id in ("shop-1", "shop-2"):
            await send(rig.there, "DELETE", f"{SHOP}/{instance_id}")
        await rig.look()

        assert rig.reported() == [("shop-1", "moved"), ("shop-2", "left")]
        assert await listed(rig.here, "shop") == [ADDRESS]
        assert (await shown(rig.here))["metadata"] == {"k": "v"}


async def test_client_registers_again_if_its_copy_is_out_of_date() -> None:
    async with rig_of("eureka") as rig:
        await Eureka(rig.there).register(status="STARTING", lastDirtyTimestamp=5)
        await rig.start()

        answer = await rig.here.request("PUT", f"{ONE}?status=UP&lastDirtyTimestamp=6")
        assert answer.status == 404


@pytest.mark.parametrize("schema", [BEFORE, AFTER])
@pytest.mark.parametrize("looks_between", [0, 2])
@pytest.mark.parametrize("registers_first", [True, False])
@pytest.mark.parametrize("instance_id", ["shop-1", "new"])
async def test_service_moves_by_a_restart(
    *, instance_id: str, registers_first: bool, looks_between: int, schema: int
) -> None:
    async with rig_of("eureka", schema=schema) as rig:
        await Eureka(rig.there).register(lastDirtyTimestamp=5)
        await rig.start()
        stop = [
            Eureka(rig.there).register(status="DOWN", lastDirtyTimestamp=6),
            send(rig.there, "DELETE", ONE),
        ]
        start = [
            Eureka(rig.here).register(instanceId=instance_id, lastDirtyTimestamp=7)
        ]
        for step in start + stop if registers_first else stop + start:
            await step
            await rig.look(looks_between)
        await rig.look(3)

        assert await listed(rig.here, "shop") == [ADDRESS]
        assert registrations(rig.here) == 1
        assert COPY_MARK not in json.dumps(await read(rig.here, SHOP))


@pytest.mark.parametrize("is_restarted", [True, False])
async def test_override_ends_only_with_the_registration_there(
    *, is_restarted: bool
) -> None:
    async with rig_of("eureka") as rig:
        await Eureka(rig.there).register()
        await send(rig.there, "PUT", f"{ONE}/status?value=OUT_OF_SERVICE")
        await rig.start()
        if is_restarted:
            await send(rig.there, "DELETE", ONE)
            await Eureka(rig.here).register()
        else:
            await send(rig.here, "PUT", ONE)
        await rig.look(1, after_s=2.0 if is_restarted else 31.0)

        assert rig.events[-1].result == "moved"
        assert await listed(rig.here, "shop") == ([ADDRESS] if is_restarted else [])


async def test_second_run_spares_what_has_moved_meanwhile() -> None:
    async with rig_of("eureka") as rig:
        await Eureka(rig.there).register()
        await rig.start()
        await rig.start()
        await send(rig.there, "DELETE", ONE)
        await rig.look()
        await send(rig.here, "PUT", ONE)
        await rig.look(1, after_s=100.0)

        assert [one.result for one in rig.events] == ["copied", "known", "moved"]
        assert await listed(rig.here, "shop") == [ADDRESS]


async def test_restarted_source_ends_nothing() -> None:
    async with rig_of("eureka") as rig:
        with canned_server(netflix(since(1), OTHER | since(1))) as eureka:
            await rig.start(url=eureka.url)
            for answers in (netflix(), netflix(since(2))):
                eureka.answers.update(answers)
                await rig.look(3)

        assert len(await listed(rig.here, "shop")) == 2
        assert {request.split()[0] for request, _ in eureka.asked} == {"GET"}


async def test_copy_without_an_id_has_that_of_its_amazon_machine() -> None:
    center = {"name": "Amazon", "metadata": {"instance-id": "i-1"}}
    answers = netflix({"instanceId": None, "dataCenterInfo": center})
    async with rig_of("eureka") as rig:
        with canned_server(answers) as eureka:
            await rig.start(url=eureka.url)

        await send(rig.here, "PUT", f"{SHOP}/i-1")


async def test_dead_instances_that_eureka_lists_are_left_out() -> None:
    async with rig_of("eureka") as rig:
        preserved = OTHER | since(1, lastRenewalTimestamp=1)
        former = {"instanceId": "former"} | since(1, lastRenewalTimestamp=1)
        with canned_server(netflix(since(2), former, preserved)) as eureka:
            await rig.start(url=eureka.url)

        assert rig.reported() == [("shop-1", "copied")]


async def test_what_cannot_be_copied_is_reported_with_the_reason() -> None:
    async with rig_of("eureka") as rig:
        wrong = [OTHER | {"port": 70_000}, {"instanceId": "x", "hostName": None}]
        with canned_server(netflix({}, *wrong)) as eureka:
            await rig.start(url=eureka.url)
            await rig.look(after_s=60.0)

        assert rig.run.missing == 2
        (refused,) = [one for one in rig.events if one.result == "refused"]
        assert "port must be from" in refused.note
        (warning,) = rig.warnings
        assert "hostName" in warning
        assert await listed(rig.here, "shop") == [ADDRESS]


async def test_source_whose_name_leads_here_is_no_source() -> None:
    async with rig_of("eureka") as rig:
        await rig.start(is_both_ways=True)
        rig.there.consensus.refound(rig.here.consensus.view().cluster_id)

        with pytest.raises(Unavailable, match="leads to this registry"):
            await rig.look()


async def test_both_ways_keeps_ours_at_the_source_until_the_end() -> None:
    async with rig_of("eureka") as rig:
        await Eureka(rig.there).register(**OTHER)
        await Eureka(rig.here).register()
        both = [ADDRESS, "10.0.0.2:8080"]
        await rig.start(is_both_ways=True)
        await rig.look()
        for side in (rig.there, rig.here):
            assert (await listed(side, "shop"), registrations(side)) == (both, 2)

        await send(rig.there, "DELETE", f"{ONE}:registry")  # As by its restart.
        await rig.look(1, after_s=RENEW_EVERY_S)
        assert await listed(rig.there, "shop") == both
        await send(rig.here, "PUT", f"{ONE}/status?value=OUT_OF_SERVICE")
        await rig.look(1)
        assert await listed(rig.there, "shop") == both[1:]
        await rig.run.end()
        assert (await listed(rig.there, "shop"), registrations(rig.there)) == (
            both[1:],
            1,
        )


async def test_both_ways_exports_no_health_url_whose_secret_is_hidden() -> None:
    async with rig_of("eureka") as rig:
        await Eureka(rig.here).register(
            healthCheckUrl=f"http://{ADDRESS}/health?key=db",
            metadata={"registry.check": "true"},
        )
        await rig.start(is_both_ways=True)

        catalog = rig.there.cases.machine.catalog
        export = catalog.registration("shop~shop-1:registry")
        assert export is not None
        assert "key=" not in str(export)


async def test_both_ways_never_changes_what_it_did_not_create() -> None:
    async with rig_of("eureka") as rig:
        await Eureka(rig.there).register(
            instanceId="shop-1:registry", hostName="10.0.0.2"
        )
        await Eureka(rig.here).register()
        index = rig.there.cases.machine.catalog.index
        await rig.start(is_both_ways=True)
        assert rig.run.missing == 1
        await rig.run.end()

        assert rig.there.cases.machine.catalog.index == index
