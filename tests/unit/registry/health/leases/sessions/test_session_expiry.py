"""The leader ends sessions and lock-delays: never early, and soon after their time."""

import asyncio

import pytest

from registry.errors import NoLeader
from registry.health.leases.sessions.expiry import ENOUGH_KEYS, MAX_ITEMS
from registry.model import REPORTED_KIND, CheckState, NamedCheck
from registry.state.keys.commands import DestroySession, RenewSession
from registry.state.keys.records import Tie
from tests.support.registrations import register_command
from tests.support.simulation.virtual import virtually
from tests.unit.registry.health.leases import world as leases
from tests.unit.registry.health.leases.sessions.session_world import SOON_S, World

CHECKS = tuple(
    NamedCheck(REPORTED_KIND, id=check_id, initial_state=CheckState.PASSING)
    for check_id in ("mine", "other")
)


@virtually
async def test_a_session_ends_its_time_after_the_last_renewal():
    world = World()
    async with world.leading():
        await world.open(lasts_s=4.0)
        for _ in range(3):
            await asyncio.sleep(3.9)
            await world.propose(RenewSession(session_id="s"))
        await world.ends_after(4.0)

    assert len(world.expiries()) == 1


@virtually
async def test_a_renewal_that_overtakes_the_end_saves_the_session():
    world = World()
    async with world.leading():
        await world.open(lasts_s=2.0)
        await asyncio.sleep(1.9)
        world.delay_commits(0.5)
        await world.propose(RenewSession(session_id="s"))
        await world.ends_after(2.5)

    assert len(world.expiries()) == 2


@virtually
async def test_time_in_which_no_renewal_could_be_taken_does_not_count():
    world = World()
    async with world.leading():
        await world.open(lasts_s=2.0)
        world.runs = False
        await asyncio.sleep(30)
        world.runs = True
        await world.ends_after(2.0)


@virtually
async def test_the_lock_delay_begins_at_the_end_of_the_session():
    world = World()
    async with world.leading():
        await world.open(keys=["lock"], lock_delay_s=3.0)
        await asyncio.sleep(5)
        await world.propose(DestroySession(session_id="s"))
        await world.ends_after(3.0, world.store.delays)


@virtually
async def test_a_new_leader_ends_what_began_or_failed_before_its_term():
    world = World()
    async with world.leading():
        await world.register()
        await world.open(lasts_s=4.0)
        await world.open("tied", ties=(Tie("id-80"),))
        await world.open("ended", keys=["lock"], lock_delay_s=2.0)
        await asyncio.sleep(1)
    await world.deregister(80)
    await world.propose(DestroySession(session_id="ended"))

    async with world.leading():
        await world.ends_after(2.95)

    assert world.store.sessions == world.store.delays == {}


@virtually
async def test_an_end_that_was_refused_is_proposed_again():
    world = World()
    async with world.leading():
        await world.open(lasts_s=1.0)
        world.consensus.refuses = NoLeader
        await asyncio.sleep(3)
        assert 2 <= len(world.expiries()) <= 10
        world.consensus.refuses = None
        await asyncio.sleep(2 * SOON_S)

    assert not world.store.sessions


@pytest.mark.parametrize("company", ["alone", "behind a newer one", "separate"])
@pytest.mark.parametrize(
    ("event", "left"),
    [
        (lambda world: world.report("mine", CheckState.WARNING), {"whole", "check"}),
        (lambda world: world.report("other", CheckState.FAILING), {"check"}),
        (lambda world: world.report("mine", CheckState.FAILING), set()),
        (lambda world: world.deregister(80), set()),
        (lambda world: world.expire(), set()),
        (lambda world: world.register(), {"whole"}),
    ],
    ids=["warning", "other fails", "fails", "leaves", "expires", "loses its checks"],
)
@virtually
async def test_a_session_ends_with_its_check_or_registration(event, left, company):
    world = World()
    async with world.leading():
        await world.register(checks=CHECKS, is_separate=company == "separate")
        if company != "alone":
            await world.propose(register_command("newer", *leases.KEY_80))
        await world.open("whole", ties=(Tie("id-80"),))
        await world.open("check", ties=(Tie("id-80", "mine"),))
        await asyncio.sleep(1)
        assert len(world.store.sessions) == 2

        await event(world)
        await asyncio.sleep(SOON_S)

    assert set(world.store.sessions) == left


@virtually
async def test_a_tie_follows_its_registration_to_another_address():
    world = World()
    async with world.leading():
        await world.register()
        await world.open(ties=(Tie("id-80"),))
        await asyncio.sleep(1)
        await world.propose(register_command("id-80", "web", leases.HOST, 81))
        await asyncio.sleep(1)
        assert "s" in world.store.sessions

        await world.deregister(80)
        await asyncio.sleep(SOON_S)

    assert not world.store.sessions


@virtually
async def test_many_sessions_end_at_once_in_commands_of_bounded_work():
    world = World()
    async with world.leading():
        for number in range(5):
            keys = [f"{number}/{key}" for key in range(ENOUGH_KEYS // 2)]
            await world.open(f"large{number}", keys, lasts_s=2.0)
        for number in range(2 * MAX_ITEMS + 1):
            await world.open(f"small{number}", lasts_s=2.0)
        await asyncio.sleep(2 + SOON_S)

    assert not world.store.sessions
    for command in world.expiries():
        assert len(command["silent"]) <= MAX_ITEMS
        assert sum(item[0].startswith("large") for item in command["silent"]) <= 2


@virtually
async def test_a_steady_stream_of_ends_does_not_hide_a_failed_check():
    world = World()
    async with world.leading():
        await world.register()
        await world.open(ties=(Tie("id-80"),))
        for number in range(100):
            await world.open(f"stream{number}", lasts_s=1 + number / 20)
        world.delay_commits(0.1)
        await asyncio.sleep(2)

        await world.deregister(80)
        await asyncio.sleep(0.5)

        assert "s" not in world.store.sessions
        assert "stream99" in world.store.sessions


@virtually
async def test_the_duty_sleeps_while_no_session_can_end_by_time():
    world = World()
    async with world.leading():
        await world.open(lasts_s=1.0)
        await world.open("for ever")
        await asyncio.sleep(2)
        looks = world.looks

        await world.register()
        await asyncio.sleep(60)

        assert world.looks == looks
        assert list(world.store.sessions) == ["for ever"]
