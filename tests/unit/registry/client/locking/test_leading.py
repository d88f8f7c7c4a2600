"""The lead of a registration ends with it, and in the right order."""

import asyncio

import pytest

from registry.client import ClientClosed, LockHeld, LockLost, Refused
from registry.client.asking.asker import now_s
from registry.client.presence.switch import REGISTER_SETTING
from tests.support.simulation.virtual import virtually
from tests.unit.registry.client.locking.site import Site, hold, later


@pytest.mark.parametrize(
    ("stop_s", "order"),
    [
        (0.5, ["stopped", "locks", "deregister"]),
        (2, ["deregister", "stopped", "locks"]),
    ],
)
@virtually
async def test_leaving_waits_until_the_work_has_handed_over(stop_s, order) -> None:
    site = Site()
    me = await site.instance()

    async def lead() -> None:
        async with me.leading():
            try:
                await asyncio.Future()
            finally:
                await asyncio.sleep(stop_s)
                site.asked.append(("DELETE", "/stopped"))

    leader = asyncio.create_task(lead())
    await asyncio.sleep(1)
    await me.leave()

    ends = [path.split("/")[1] for method, path in site.asked if method == "DELETE"]
    assert ends == order
    with pytest.raises(LockLost, match="its registration has ended"):
        await leader


@virtually
async def test_candidate_ends_with_its_registration() -> None:
    site = Site()
    site.give_away("leader:db")
    me = await site.instance()
    candidate = asyncio.create_task(hold(me.leading()))
    await asyncio.sleep(1)
    await me.leave()

    assert now_s() < 1.1
    for waiting in (candidate, hold(me.leading())):
        with pytest.raises(ClientClosed, match="its registration has ended"):
            await waiting


@pytest.mark.parametrize(("unlisted_s", "lines"), [(2, 0), (100, 1)])
@virtually
async def test_candidate_that_stays_unlisted_says_so_once(
    unlisted_s, lines, caplog
) -> None:
    site = Site()
    site.is_listed = False
    later(unlisted_s, setattr, site, "is_listed", True)
    await hold((await site.instance()).leading(), 0)

    assert now_s() < unlisted_s + 1
    assert caplog.text.count("is draining") == lines


@virtually
async def test_candidate_that_stays_unlisted_stops_asking_while_another_leads() -> None:
    site = Site()
    site.is_listed = False
    site.give_away("leader:db")
    later(100, setattr, site, "is_listed", True)
    later(200, site.free, "leader:db")
    await hold((await site.instance()).leading(), 0)

    assert now_s() < 200.1
    assert site.count("PUT") == 2
    assert site.count("GET") < 20


@virtually
async def test_instance_never_leads_while_registration_is_off(monkeypatch) -> None:
    monkeypatch.setenv(REGISTER_SETTING, "false")
    site = Site()
    with pytest.raises(Refused, match=REGISTER_SETTING) as caught:
        await hold((await site.instance()).leading())

    assert not isinstance(caught.value, LockHeld)
    assert not site.asked
