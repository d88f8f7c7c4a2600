"""Waiters get their lock soon and cheaply, or learn why not."""

import asyncio
import math

import pytest

from registry.client import ClientClosed, InvalidRequest, LockHeld, Refused, Unavailable
from registry.client.asking.asker import now_s
from registry.client.locking.requests import MAX_WATCHES
from tests.support.simulation.virtual import virtually
from tests.unit.registry.client.locking.site import Site, hold, later


@pytest.mark.parametrize("wait_s", [0, 7, "7"])
@virtually
async def test_wait_ends_with_the_holder_in_its_error(wait_s) -> None:
    site = Site()
    site.give_away()
    with pytest.raises(LockHeld, match="job is held by another"):
        await hold(site.lock(ttl_s="15", wait_s=wait_s))

    assert now_s() == pytest.approx(float(wait_s), abs=0.1)
    assert site.count("DELETE") == 0


@pytest.mark.parametrize(("wait_s", "within_s"), [(0, 10.6), (30, 33.6)])
@virtually
async def test_wait_ends_while_no_replica_answers(wait_s, within_s) -> None:
    site = Site()
    site.fail_all()
    with pytest.raises(Unavailable):
        await hold(site.lock(wait_s=wait_s))

    assert wait_s <= now_s() < within_s


@virtually
async def test_waiter_outlasts_an_outage_and_logs_it_once(caplog) -> None:
    site = Site()
    site.fail_all(ConnectionRefusedError())
    later(100, site.faults.clear)
    await hold(site.lock(), 0)

    assert now_s() < 102
    assert caplog.text.count("Still waiting for the lock job") == 1


@virtually
async def test_waiters_of_one_client_share_one_read_and_take_turns() -> None:
    site = Site()
    site.give_away()
    waiters = asyncio.gather(*(hold(site.lock(), 1) for _ in range(100)))
    await asyncio.sleep(1)
    assert site.watching == 1
    site.free()

    fences = await waiters
    assert fences == sorted(set(fences))
    assert now_s() < 1 + 100 * 1.05
    assert site.count("PUT") == 100 * 2


@virtually
async def test_waiters_in_an_outage_ask_little_and_leave_the_budget_alone() -> None:
    site = Site()
    site.fail_all(ConnectionRefusedError())
    for _ in range(100):
        later(0, asyncio.ensure_future, hold(site.lock()))
    await asyncio.sleep(20)
    site.asked.clear()
    await asyncio.sleep(20)
    assert len(site.asked) < 20 * 7

    site.faults.clear()
    site.faults[site.asker.replicas.choose(now_s())[0]] = ConnectionRefusedError()
    await site.asker.renew("/heartbeat/db-1", None, timeout_s=1.1)


@virtually
async def test_waiters_beyond_the_bound_of_reads_still_get_their_locks() -> None:
    site, names = Site(), [f"job{n}" for n in range(MAX_WATCHES + 5)]
    for name in names:
        site.give_away(name)
        later(2, site.free, name)
    waiters = asyncio.gather(*(hold(site.lock(name), 0) for name in names))
    await asyncio.sleep(1)

    assert site.watching == MAX_WATCHES
    await waiters


@pytest.mark.parametrize(
    "answer",
    [(200, {"state": "free"}), (503, {"code": "too_many_watchers"})],
    ids=["stale", "full"],
)
@virtually
async def test_useless_reads_neither_flood_nor_stop_a_waiter(answer) -> None:
    site = Site()
    site.give_away()
    site.faults["GET"] = answer
    later(60, site.free)
    await hold(site.lock(), 0)

    assert now_s() < 60 + 12
    assert len(site.asked) < 60 * 5


@virtually
async def test_waiter_forgets_the_index_of_a_former_cluster() -> None:
    site = Site()
    site.asker.writes.wrote(5_000, before=0)
    site.give_away()
    later(8, site.free)
    await hold(site.lock(), 0)

    assert now_s() < 8.1


@virtually
async def test_grant_that_comes_too_late_is_not_used() -> None:
    site = Site()
    site.faults["PUT"] = 1.5
    with pytest.raises(Unavailable, match="too long for a lock with a TTL of 2 s"):
        await hold(site.lock(ttl_s=2, wait_s=0))

    assert not site.grants


@virtually
async def test_cancelled_request_leaves_no_lock_behind() -> None:
    site = Site()
    site.faults["PUT"] = 2.0
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(1):
            await hold(site.lock())

    assert (site.count("PUT"), site.grants) == (1, {})


@virtually
async def test_close_ends_waiters_and_admits_no_more() -> None:
    site = Site()
    site.give_away()
    waiter = asyncio.create_task(hold(site.lock()))
    await asyncio.sleep(1)
    await site.locks.close()

    for waiting in (waiter, hold(site.lock("other"))):
        with pytest.raises(ClientClosed, match="the client was closed"):
            await waiting
    assert now_s() < 1.1


@pytest.mark.parametrize(
    ("status", "code"), [(404, "not_found"), (503, "upgrade_pending")]
)
@virtually
async def test_registry_without_locks_refuses_at_once(status, code) -> None:
    site = Site()
    site.fail_all((status, {"code": code, "detail": "see the upgrade"}))
    with pytest.raises(Refused, match="upgrade") as caught:
        await hold(site.lock())

    assert (caught.value.code, len(site.asked)) == (code, 1)


@pytest.mark.parametrize(
    ("field", "value"),
    [
        *(("name", name) for name in ("", "..", None, "a\n", "leader:db")),
        *(("ttl_s", ttl_s) for ttl_s in ("long", -1, math.nan, math.inf)),
        *(("wait_s", wait_s) for wait_s in ("", -1, math.nan)),
    ],
)
@virtually
async def test_wrong_argument_is_named(field, value) -> None:
    site = Site()
    with pytest.raises(InvalidRequest) as caught:
        await hold(site.lock(**{field: value}))

    assert (caught.value.field, site.asked) == (field, [])
