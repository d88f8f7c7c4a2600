"""A client's own status, overrides, and metadata."""

import asyncio

import pytest

from registry.errors import NoLeader
from registry.model import CheckFinding, CheckState, Status
from registry.state.catalog.commands import Key, SetStatus
from registry.state.catalog.machine import Listener
from registry.state.catalog.outcomes import Code
from tests.integration.registry.protocols.eureka.writing.client import (
    INSTANCE,
    OUR_ID,
    PROBED,
    Eureka,
    eureka_api,
)
from tests.support.api.tokens import SHOP
from tests.support.until import until

OVERRIDE = "/status?value=OUT_OF_SERVICE"


async def probe(eureka: Eureka, status: Status) -> None:
    registration = eureka.instance.registration
    state = CheckState.PASSING if status is Status.HEALTHY else CheckState.FAILING
    probed = [check for check in registration.checks if not check.is_reported]
    applied = await eureka.api.cases.propose(
        SetStatus(
            service_id=OUR_ID,
            generation=registration.generation,
            status=status,
            cause="probed",
            at_ms=1,
            by_check=True,
            findings=tuple(CheckFinding(check.id, state) for check in probed),
        )
    )
    assert applied.outcome.code in (Code.OK, Code.UNCHANGED)


@pytest.mark.parametrize(
    ("word", "shown"),
    [
        ("STARTING", Status.STARTING),
        ("DOWN", Status.UNHEALTHY),
        ("OUT_OF_SERVICE", Status.UNHEALTHY),
        ("UNKNOWN", Status.UNHEALTHY),
    ],
)
async def test_only_up_is_listed_whatever_a_probe_finds(
    word: str, shown: Status
) -> None:
    async with eureka_api() as eureka:
        await eureka.register(None, status=word, **PROBED)
        await probe(eureka, Status.HEALTHY)

        assert (eureka.status, eureka.was_ever_listed()) == (shown, False)
        assert await eureka.put(f"?status={word}") == 200
        why = await eureka.api.get("/why?q=shop")
        assert f"its Eureka client says {word}".encode() in why.body


async def test_the_status_follows_each_registration() -> None:
    async with eureka_api() as eureka:
        seen = []
        for word in ("STARTING", "UP", "DOWN", "DOWN", "STARTING", "up"):
            await eureka.register(status=word)
            seen.append(eureka.status.value)

        assert seen == [
            "starting",
            "healthy",
            "unhealthy",
            "unhealthy",
            "starting",
            "healthy",
        ]
        assert eureka.instance.registration.checks == ()


async def test_registering_again_does_not_undo_a_failed_probe() -> None:
    async with eureka_api() as eureka:
        for found in (Status.HEALTHY, Status.UNHEALTHY):
            await eureka.register(None, **PROBED)
            await probe(eureka, found)
            await eureka.register(None, **PROBED)
            assert (eureka.status is Status.HEALTHY) == (found is Status.HEALTHY)


@pytest.mark.parametrize(
    ("method", "path"),
    [
        ("PUT", f"{INSTANCE}/status?value=UP"),
        ("DELETE", f"{INSTANCE}/status"),
        ("DELETE", f"{INSTANCE}/status?value=UP"),
        ("POST", f"/instances/{OUR_ID}/undrain"),
    ],
)
async def test_an_override_outlasts_registering_until_it_is_ended(
    method: str, path: str
) -> None:
    async with eureka_api() as eureka:
        await eureka.register()
        assert await eureka.put(OVERRIDE) == 200
        await eureka.register(overriddenStatus="DOWN")
        assert eureka.instance.cause.endswith("status override: OUT_OF_SERVICE")
        assert (eureka.status, await eureka.put()) == (Status.DRAINING, 200)

        assert (await eureka.api.request(method, path)).status == 200
        assert (eureka.status, await eureka.put()) == (Status.HEALTHY, 200)


async def test_value_up_lists_an_instance_that_waits_for_it() -> None:
    async with eureka_api() as eureka:
        await eureka.register(status="STARTING", lastDirtyTimestamp=1)
        assert await eureka.delete("/status?value=UP") == 200  # There is no override.
        assert not eureka.was_ever_listed()

        assert await eureka.put("/status?value=UP") == 200
        assert await eureka.put("?status=STARTING&lastDirtyTimestamp=1") == 200
        assert eureka.status is Status.HEALTHY


async def test_ending_an_override_with_a_value_sets_that_status() -> None:
    async with eureka_api() as eureka:
        await eureka.register(overriddenstatus="OUT_OF_SERVICE")

        assert await eureka.delete("/status?value=DOWN") == 200
        assert (eureka.status, eureka.original.status) == (Status.UNHEALTHY, "DOWN")
        assert not eureka.was_ever_listed()


async def test_an_override_moves_with_the_instance_to_another_vip() -> None:
    async with eureka_api() as eureka:
        await eureka.register()
        await eureka.put(OVERRIDE)
        await eureka.register(vipAddress="cart")

        assert eureka.status is Status.DRAINING
        assert not eureka.was_ever_listed("cart")


@pytest.mark.parametrize("field", ["status", "overriddenStatus"])
async def test_a_registration_that_broke_off_is_asked_for_again(field: str) -> None:
    async with eureka_api() as eureka:
        consensus = eureka.api.consensus
        fields = {field: "DOWN"}

        class LosesLeader(Listener):
            def restored(self) -> None:
                pass

            def changed(self, keys: list[Key]) -> None:
                consensus.refuses = NoLeader

        eureka.api.cases.machine.listen(LosesLeader())
        assert (await eureka.post(None, **fields)).status == 504
        consensus.refuses = None

        assert (eureka.was_ever_listed(), await eureka.put()) == (False, 404)


async def test_ending_an_override_leaves_an_operators_drain() -> None:
    async with eureka_api() as eureka:
        await eureka.register()
        await eureka.api.request("POST", f"/instances/{OUR_ID}/drain")
        answer = await eureka.api.request("PUT", f"{INSTANCE}/status?value=UP")

        assert eureka.status is Status.DRAINING
        assert "registry undrain" in answer.headers["X-Registry-Warning"]


async def test_wrong_values_and_unknown_instances_are_refused() -> None:
    async with eureka_api() as eureka:
        assert await eureka.put(OVERRIDE) == await eureka.delete("/status") == 404
        await eureka.register()
        assert await eureka.put("/status") == await eureka.put("/status?value=x") == 400
        assert await eureka.put(f"/metadata?a={'x' * 5_000}") == 200
        assert await eureka.put(f"/metadata?b={'x' * 5_000}") == 400
        for target in (b"/metadata?a=\xff", b"\xff", b"/status?value=\xff"):
            head = b"PUT %s HTTP/1.1\r\nHost: a\r\n" % (INSTANCE.encode() + target)
            assert (await eureka.api.send(head)).status in (400, 404)


async def test_instances_of_other_apis_are_overridden_and_cancelled() -> None:
    async with eureka_api() as eureka:
        await eureka.api.register(SHOP | {"name": "Shop"})
        other_app = await eureka.api.request("DELETE", "/eureka/apps/CAFE/shop-1")
        assert other_app.status == 404

        assert await eureka.put(OVERRIDE) == 200
        assert eureka.catalog.counts("Shop") == (1, 0)
        assert await eureka.put("/status?value=UP") == 200
        assert eureka.catalog.counts("Shop") == (1, 1)
        assert (await eureka.put(), await eureka.put("/metadata?a=b")) == (404, 400)
        assert await eureka.delete() == 200
        assert eureka.catalog.names() == ()


async def test_changes_of_metadata_at_the_same_time_are_all_kept() -> None:
    async with eureka_api() as eureka:
        await eureka.register(status="DOWN", metadata={"kept": "1", "weight": "2"})
        consensus, queries = eureka.api.consensus, ("a=1&a=2", "zone=b", "weight=7")
        all_proposed = len(consensus.proposed) + len(queries)
        consensus.hold()
        puts = asyncio.gather(*[eureka.put(f"/metadata?{q}") for q in queries])
        await until(lambda: len(consensus.proposed) == all_proposed)
        consensus.release()

        assert await puts == [200] * len(queries)
        after = eureka.instance.registration
        assert after.metadata == {"kept": "1", "a": "1", "zone": "b", "weight": "7"}
        assert (after.zone, after.weight, eureka.status) == ("b", 7, Status.UNHEALTHY)
