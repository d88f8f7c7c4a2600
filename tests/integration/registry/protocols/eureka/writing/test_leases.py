"""Register, renew and cancel."""

import asyncio
from urllib.parse import quote

import pytest

from registry.errors import NoLeader, UpgradePending
from registry.model import COPY_MARK, Status, description_of
from registry.protocols.eureka.conventions import CAUSE_HEADER
from registry.protocols.eureka.writing.writer import LATE_WITHIN_S
from registry.state.catalog.commands import Register
from tests.integration.registry.protocols.eureka.reading.asking import read
from tests.integration.registry.protocols.eureka.writing.client import (
    APP,
    INSTANCE,
    OUR_ID,
    PROBED,
    Eureka,
    eureka_api,
)
from tests.support.api.eureka import instance_body
from tests.support.until import until


def as_command(eureka: Eureka, at_ms: int) -> Register:
    described = description_of(eureka.instance.registration)
    return Register(*described, service_id=OUR_ID, at_ms=at_ms, ttl_seconds=90.0)


async def test_each_spelling_of_the_paths_is_served() -> None:
    async with eureka_api() as eureka:
        send = eureka.api.request
        for base in ("/eureka", "/eureka/", "/eureka/v2", "/eureka/v2/"):
            for end in ("", "/"):
                app, body = f"{base}/apps/shop", instance_body()
                assert (await send("POST", app + end, body=body)).status == 204
                listed = await eureka.api.get("/services/shop")
                assert b"10.0.0.1" in listed.body
                for method, status in (("PUT", 200), ("DELETE", 200), ("DELETE", 404)):
                    assert (await send(method, f"{app}/shop-1{end}")).status == status
        unknown = await send("PUT", "/eureka/asg/a/status")
        assert (unknown.status, b"no such path" in unknown.body) == (404, True)


async def test_any_id_works_and_belongs_to_its_application() -> None:
    ids = ("h:shop:80", "${random.value}", "a/b c?", "grün", "status", "x" * 500)
    async with eureka_api() as eureka:
        for instance_id in ids:
            for app in ("SHOP", "CAFE"):
                await eureka.register(app=app, instanceId=instance_id)
            path = f"{APP}/{quote(instance_id, safe=':')}"
            for method in ("PUT", "DELETE"):
                assert (await eureka.api.request(method, path)).status == 200

        assert eureka.catalog.names() == ("cafe",)
        assert eureka.catalog.registrations == len(ids)


async def test_a_heartbeat_renews_through_the_log_without_a_barrier() -> None:
    async with eureka_api() as eureka:
        await eureka.register(lastDirtyTimestamp="1000")
        before = eureka.catalog.lease(OUR_ID)

        assert await eureka.put("?status=UP&lastDirtyTimestamp=1000") == 200
        after = eureka.catalog.lease(OUR_ID)
        assert before is not None
        assert after is not None
        assert after.renewed_at > before.renewed_at
        assert eureka.api.consensus.barriers == 0


async def test_an_unknown_instance_gets_404_without_a_body() -> None:
    async with eureka_api() as eureka:
        answer = await eureka.api.request("PUT", f"{APP}/gr%C3%BCn%0A")

        assert (answer.status, answer.body) == (404, b"")
        assert '"SHOP" has no instance "gr' in answer.headers[CAUSE_HEADER]


@pytest.mark.parametrize("fields", [{}, PROBED], ids=("plain", "probed"))
async def test_an_expired_instance_must_register_again(
    fields: dict[str, object],
) -> None:
    async with eureka_api() as eureka:
        await eureka.register(None, **fields)
        await eureka.expire()

        assert (await eureka.put(), await eureka.put("/metadata?a=b")) == (404, 404)
        await eureka.register(None, **fields)
        assert await eureka.put() == 200


@pytest.mark.parametrize("method", ["PUT", "DELETE"])
async def test_a_replica_that_is_behind_catches_up_before_a_404(
    method: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with eureka_api() as eureka:
        await eureka.register()
        missed = as_command(eureka, 1)
        await eureka.delete()

        async def catch_up(*, deadline_s: float) -> int:
            return (await eureka.api.cases.propose(missed)).index

        monkeypatch.setattr(eureka.api.consensus, "barrier", catch_up)
        assert (await eureka.api.request(method, INSTANCE)).status == 200


@pytest.mark.parametrize(("error", "status"), [(NoLeader, 504), (UpgradePending, 503)])
async def test_what_the_log_cannot_take_gets_5xx_with_the_cause(
    error: type[NoLeader], status: int
) -> None:
    async with eureka_api() as eureka:
        eureka.api.consensus.refuses = lambda: error("the cause")
        answer = await eureka.post()

        assert (answer.status, answer.body) == (status, b"the cause")
        assert (await eureka.put(), await eureka.delete()) == (status, status)


@pytest.mark.parametrize("has_expired", [False, True])
async def test_another_vip_moves_the_instance(has_expired: bool) -> None:
    async with eureka_api() as eureka:
        await eureka.register()
        if has_expired:
            await eureka.expire()
        await eureka.register(vipAddress="cart")

        assert eureka.catalog.names() == ("cart",)
        assert await eureka.put() == 200


async def test_a_late_request_does_not_undo_a_newer_one() -> None:
    async with eureka_api() as eureka:
        await eureka.register(lastDirtyTimestamp=2000)
        await eureka.register(lastDirtyTimestamp=1000, status="STARTING")

        assert eureka.status is Status.HEALTHY
        assert await eureka.put("?status=STARTING&lastDirtyTimestamp=1000") == 200


async def test_a_heartbeat_tells_of_a_change_that_was_missed() -> None:
    async with eureka_api() as eureka:
        await eureka.register(lastDirtyTimestamp=1000)

        assert await eureka.put("?lastDirtyTimestamp=2000") == 404
        assert await eureka.put("?lastDirtyTimestamp=1000&status=DOWN") == 404
        assert await eureka.put("?lastDirtyTimestamp=null") == 200


@pytest.mark.parametrize("is_replaced", [False, True])
async def test_a_heartbeat_tells_of_a_change_that_overtook_it(is_replaced):
    async with eureka_api() as eureka:
        await eureka.register(lastDirtyTimestamp=1000)
        api, consensus = eureka.api, eureka.api.consensus
        own = {"name": "shop", "host": "10.0.0.1", "port": 1, "service_id": OUR_ID}
        before = len(consensus.proposed)
        consensus.hold()
        change = asyncio.create_task(
            api.request("POST", "/register", body=own)
            if is_replaced
            else api.request("DELETE", f"/deregister/{OUR_ID}")
        )
        await until(lambda: len(consensus.proposed) == before + 1)
        beat = asyncio.create_task(eureka.put("?lastDirtyTimestamp=1000"))
        await until(lambda: len(consensus.proposed) == before + 2)
        consensus.release()

        assert ((await change).status // 100, await beat) == (2, 404)


async def test_a_clock_that_jumped_back_does_not_freeze_the_instance() -> None:
    async with eureka_api() as eureka:
        await eureka.register(lastDirtyTimestamp=9000)
        long_ago_ms = eureka.api.cases.clock.wall_ms() - int(LATE_WITHIN_S * 1000)
        await eureka.api.cases.propose(as_command(eureka, long_ago_ms))

        assert await eureka.put("?lastDirtyTimestamp=1000") == 404
        await eureka.register(lastDirtyTimestamp=1001, hostName="10.0.0.2")
        assert eureka.instance.registration.host == "10.0.0.2"
        assert await eureka.put("?lastDirtyTimestamp=1001") == 200


async def test_why_knows_of_a_refused_registration() -> None:
    async with eureka_api() as eureka:
        assert (await eureka.post(port="http")).status == 400

        (refusal,) = eureka.api.cases.refusals.latest("shop")
        assert refusal.detail.startswith("port must be an integer")


async def test_a_replica_that_is_cut_off_does_not_keep_a_client_waiting() -> None:
    async with eureka_api() as eureka:
        await eureka.register()
        consensus = eureka.api.consensus
        consensus.silent_leader(6.0)
        proposed = len(consensus.proposed), consensus.barriers

        assert await eureka.put("") == 504
        assert (await eureka.post()).status == 504
        assert (len(consensus.proposed), consensus.barriers) == proposed

        await consensus.elect()
        assert await eureka.put("") == 200


@pytest.mark.parametrize(
    ("duration", "interval", "ttl_s", "shown_s"),
    [
        (None, None, 90, 90),
        (0, 0, 90, 90),
        (15, 5, 15, 15),
        (3, 3, 6, 3),
        (10, 30, 60, 10),
        (None, 60, 120, 90),
        ("5", None, 10, 5),
        (45, None, 60, 45),
        (2**31 - 1, 2**31 - 1, 30 * 86_400, 2**31 - 1),
    ],
)
async def test_a_lease_lasts_at_least_two_renewal_intervals(
    duration: object, interval: object, ttl_s: int, shown_s: int
) -> None:
    async with eureka_api() as eureka:
        lease = {"durationInSecs": duration, "renewalIntervalInSecs": interval}
        await eureka.register(leaseInfo=lease)
        for write in ("", "/metadata?a=b"):
            assert await eureka.put(write) == 200
            shown = await read(eureka.api, "instances/shop-1")
            assert shown["leaseInfo"]["durationInSecs"] == shown_s
            assert eureka.instance.registration.ttl_seconds == ttl_s


@pytest.mark.parametrize("is_copy", [False, True])
@pytest.mark.parametrize(
    ("method", "path"),
    [("PUT", "/status?value=UP"), ("DELETE", "/status"), ("PUT", "/metadata")],
)
async def test_an_update_renews_the_lease_unless_it_is_an_imported_copy(
    method: str, path: str, is_copy: bool
) -> None:
    async with eureka_api() as eureka:
        await eureka.register(metadata={COPY_MARK: "source"} if is_copy else {})
        before = eureka.catalog.lease(OUR_ID)

        assert (await eureka.api.request(method, INSTANCE + path)).status == 200
        assert (eureka.catalog.lease(OUR_ID) == before) is is_copy
