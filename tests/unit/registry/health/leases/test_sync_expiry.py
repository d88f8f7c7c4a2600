"""The leader ends the copies that a token has lost, and frees a barred name."""

import asyncio
from types import SimpleNamespace

import pytest

from registry.discovery.copies.coordinator import BARRED_S, SyncWriter
from registry.errors import SyncNameTaken
from registry.model import Copy
from registry.state.catalog.commands import Register, SyncReport
from registry.state.catalog.rules import SchemaOf
from tests.support.simulation.virtual import virtually
from tests.unit.registry.health.leases.world import HOST, World

REPORT = SyncReport(kind="files", holder="vm/1", ttl_seconds=20.0)
CAUGHT_UP = SimpleNamespace(reach=lambda *_, deadline_s: asyncio.sleep(0))


def writer(world, client, *services):
    return SyncWriter(
        world.context,
        CAUGHT_UP,
        "vms",
        client=client,
        covers=services.__contains__,
        permissions=services,
        deadline_s=world.clock.now_s() + 5.0,
    )


@virtually
async def test_reports_renew_only_the_copies_within_their_tokens_rights():
    world = World()
    async with world.leading():
        term = await writer(world, "sync", "shop", "cafe").report(REPORT)
        for name in ("shop", "cafe"):
            command = Register(
                name, HOST, 80, service_id=name, at_ms=0, ttl_seconds=0.0,
                copy=Copy("vms", "file", "1", ""), fence=(term, 1),
            )  # fmt: skip
            await world.propose(command)

        seen = []
        for _ in range(4):
            await asyncio.sleep(6.0)
            await writer(world, "sync", "cafe").report(REPORT)
            seen.append(len(world.catalog.syncs.copies_of("vms")))

    assert (seen, world.catalog.syncs.copies_of("vms")) == ([2, 2, 2, 1], {"cafe"})


@virtually
async def test_a_token_gets_a_name_again_five_minutes_after_a_forced_removal():
    world = World()
    async with world.leading():
        await writer(world, "narrow", "shop").report(REPORT)
        await writer(world, "ops", "*").remove(is_admin=True, force=True)

        await asyncio.sleep(BARRED_S - 1)
        with pytest.raises(SyncNameTaken):
            await writer(world, "narrow", "shop").report(REPORT)
        await asyncio.sleep(3.0)

        assert await writer(world, "narrow", "shop").report(REPORT)


@virtually
async def test_a_links_copies_end_by_their_age_however_often_it_restarts():
    world = World()

    async def report(**fields):
        link = SyncWriter(
            world.context, CAUGHT_UP, "@west", client="", covers=lambda _: True,
            permissions=(), deadline_s=world.clock.now_s() + 5.0,
        )  # fmt: skip
        return await link.report(
            SyncReport(kind="datacenter", ttl_seconds=60.0, **fields)
        )

    async with world.leading():
        term = await report(holder="first")
        command = Register(
            "shop@west", HOST, 80, service_id="a@west", at_ms=0, ttl_seconds=0.0,
            copy=Copy("@west", "a", "1", ""), fence=(term, 1), is_separate=True,
            schema=SchemaOf.links,
        )  # fmt: skip
        await world.propose(command)

        seen = []
        for number in range(5):
            await asyncio.sleep(18.0)
            seen.append(len(world.catalog.syncs.copies_of("@west")))
            assert await report(holder=f"next {number}", source_error="it is away")
        await asyncio.sleep(18.0)

    assert seen == [1, 1, 1, 0, 0]
    assert world.catalog.syncs.records["@west"].term  # It is stale, and not expired.
