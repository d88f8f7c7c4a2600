"""What `registry doctor` says about the services of a replica."""

import asyncio

from registry.commands.asking.all_replicas import ClusterState, Replica
from registry.commands.asking.lists import Lists
from registry.commands.diagnose.doctor import services
from registry.commands.diagnose.doctor.services import OLD_LISTS, Services, services_of
from registry.http.access import token_file
from registry.http.access.gate import Gate
from registry.http.access.grants import Permission
from tests.support.api.harness import Harness, running
from tests.support.fakes.cluster_documents import status


async def seen(harness: Harness, **changes: object) -> Services:
    state = ClusterState((Replica("a", harness.url, status("a", **changes)),))
    lists = Lists("json", permitted=False)
    return await asyncio.to_thread(services_of, state, [harness.url], lists)


async def unwell(harness: Harness, service_id: str) -> None:
    report = {"status": "unhealthy"}
    answer = await harness.request("POST", f"/heartbeat/{service_id}", body=report)
    assert answer.status == 200


async def test_nothing_is_said_while_each_service_has_a_healthy_instance() -> None:
    async with running() as harness:
        empty = await seen(harness)
        await harness.add("shop", port=80, service_id="shop")
        await harness.add("shop", port=81, service_id="shop-2")
        await unwell(harness, "shop-2")
        well = await seen(harness)

    assert (empty.count, empty.notes) == (0, ())
    assert (well.count, well.none_healthy, well.notes) == (1, (), ())


async def test_services_without_healthy_instances_are_described_by_urgency() -> None:
    async with running() as harness:
        await harness.add("billing", port=80, service_id="billing")
        await harness.add("shop", port=81, service_id="shop")
        await harness.add("shop", port=82, service_id="shop-2")
        await harness.add("web", port=83, service_id="web")
        await harness.request(
            "POST", "/instances/billing/drain", body={"reason": "new disk"}
        )
        await unwell(harness, "shop")
        await unwell(harness, "shop-2")
        found = await seen(harness)

    (note,) = found.notes
    assert found.none_healthy == ("billing", "shop")
    assert note.text == "2 of 3 services have no healthy instance"
    assert note.advice.startswith("`registry why shop`")
    shop, billing = note.services
    assert shop.startswith("shop: 10.0.0.1:8")
    assert ", the last of 2, is unhealthy since 20" in shop
    assert shop.endswith("reported unhealthy by heartbeat")
    assert billing.startswith("billing: 10.0.0.1:80 is draining since 20")
    assert billing.endswith("new disk")


async def test_of_very_many_services_only_some_are_named() -> None:
    total = services.MAX_EXAMINED + 10
    async with running() as harness:
        for n in range(total):
            await harness.add(f"s{n:02}", port=n + 1, service_id=f"s{n:02}")
        await harness.request("POST", "/hosts/10.0.0.1/drain")
        found = await seen(harness)

    (note,) = found.notes
    assert note.text == f"{total} of {total} services have no healthy instance"
    assert len(note.services) == services.MAX_DESCRIBED + 1
    left_out = total - services.MAX_DESCRIBED - services.MAX_NAMED
    assert note.services[-1].startswith("also s")
    assert note.services[-1].endswith(f" and {left_out} more")


async def test_service_whose_breakers_cut_off_all_instances_is_named() -> None:
    async with running() as harness:
        await harness.add("shop", port=80, service_id="shop")
        await harness.add("web", port=81, service_id="web")
        await harness.add("web", port=82, service_id="web-2")
        await unwell(harness, "web-2")
        for name, service_id in (("shop", "shop"), ("web", "web-2")):
            path = f"/breakers/{name}/{service_id}/force-open"
            forced = await harness.request("POST", path, body={"reason": "wrong"})
            assert forced.status == 200
        found = await seen(harness)

    (note,) = found.notes
    assert note.text == "breakers cut off all healthy instances of shop"


async def test_what_could_not_be_seen_is_unknown() -> None:
    own = token_file.mint()
    entry = token_file.entry("shop", {Permission.DISCOVER: ["shop"]}, admin=False)
    async with running(gate=Gate(token_file.read(entry % own[1]))) as harness:
        refused = await seen(harness)
    async with running() as harness:
        old = await seen(harness, degraded=("leader_silent",))

    for found in (refused, old):
        (note,) = found.notes
        assert note.code == "services_unknown"
        assert found.fields()["count"] is None
        assert found.fields()["none_healthy"] is None
    assert old.notes[0].text.endswith(OLD_LISTS)
