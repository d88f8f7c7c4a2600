"""A holder keeps its lock through troubles, or learns of the loss first (K3)."""

import asyncio
import math
import threading
from contextlib import suppress

import pytest

from registry.client import Lock, LockLost
from registry.client.asking.asker import now_s
from registry.client.locking.requests import MAX_WATCHES
from tests.support.simulation.virtual import virtually
from tests.unit.registry.client.locking.site import TTL_S, A, B, Site, hold, later

BUSY = (429, {"code": "too_many_requests", "detail": "slow down"})
FAULTS = {
    "silent": math.inf,
    "refusing": ConnectionRefusedError(),
    "busy": BUSY,
    "no leader": (503, {"code": "no_leader", "detail": "there is no leader"}),
    "forbidden": (403, {"code": "not_permitted", "detail": "no such right"}),
}
each_fault = pytest.mark.parametrize("fault", FAULTS.values(), ids=list(FAULTS))


@virtually
async def test_lock_is_renewed_every_quarter_and_released_at_the_end() -> None:
    site = Site()
    await hold(site.lock(), 4 * TTL_S + 1)

    assert (site.count("POST"), site.grants) == (16, {})
    await asyncio.sleep(0.01)
    assert asyncio.all_tasks() == {asyncio.current_task()}


@each_fault
@pytest.mark.parametrize("ttl_s", [2.0, TTL_S])
@virtually
async def test_cut_off_holder_gets_its_error_before_the_lock_ends(fault, ttl_s) -> None:
    site = Site()
    later(20, site.fail_all, fault)
    with pytest.raises(LockLost, match="job is lost: it was not renewed in time: "):
        await hold(site.lock(ttl_s=ttl_s))

    assert 20 < now_s() < site.grants["job"].until_s


@virtually
async def test_time_counts_from_the_sending_of_a_renewal() -> None:
    site = Site()
    site.faults["POST"] = 2.5
    async with site.lock() as lock:
        for _ in range(300):
            await asyncio.sleep(0.1)
            margin_s = site.grants["job"].until_s - now_s() - lock.valid_for_s
            assert margin_s >= TTL_S / 3


@each_fault
@virtually
async def test_holder_survives_two_bad_replicas(fault) -> None:
    site = Site()
    later(1, site.faults.update, {A: fault, B: fault})
    await hold(site.lock(ttl_s=2), 20)

    assert not site.grants


@pytest.mark.slow
@pytest.mark.parametrize("fault", [math.inf, BUSY], ids=["silent", "busy"])
@virtually
async def test_many_holders_survive_an_election(fault) -> None:
    site = Site()
    later(3.7, site.fail_all, fault)
    later(8, site.faults.clear)
    later(8.001, site.faults.update, {A: math.inf})
    holders = asyncio.gather(*(hold(site.lock(f"job{n}"), 12) for n in range(70)))
    await asyncio.sleep(1)
    assert site.watching == MAX_WATCHES

    await holders
    assert not site.grants


@virtually
async def test_broken_lock_ends_the_block_at_once() -> None:
    site = Site()
    later(1, site.break_lock)
    with pytest.raises(LockLost, match=r"^the lock job is lost: it was broken$"):
        await hold(site.lock())

    assert now_s() < 1.1
    assert asyncio.current_task().cancelling() == 0


@virtually
async def test_holder_learns_of_a_suspend_though_its_timers_stood_still() -> None:
    site = Site()
    later(1, setattr, site, "suspended_s", TTL_S)
    with pytest.raises(LockLost, match="paused"):
        await hold(site.lock())

    assert now_s() < 1.3
    assert site.count("POST") == 0


@pytest.mark.parametrize("awaits", [True, False])
@virtually
async def test_blocked_loop_ends_with_an_error(awaits) -> None:
    site, loop = Site(), asyncio.get_running_loop()

    async def work() -> None:
        async with site.lock():
            loop.now_s += TTL_S
            if awaits:
                answer = loop.create_future()
                loop.call_soon(answer.set_result, None)
                await answer
                pytest.fail("the work went on")

    with pytest.raises(LockLost):
        await work()
    await asyncio.sleep(TTL_S)  # No cancellation is left over.


@virtually
async def test_cancellation_at_the_moment_of_a_loss_stays_one() -> None:
    site = Site()
    holder = asyncio.create_task(hold(site.lock()))
    await asyncio.sleep(1)
    holder.cancel()
    await site.locks.close()

    await asyncio.wait([holder])
    assert holder.cancelled()
    assert not site.grants


@virtually
async def test_outer_time_out_at_the_moment_of_a_loss_stays_one() -> None:
    site = Site()

    async def work() -> None:
        async with asyncio.timeout(5), site.lock():
            asyncio.get_running_loop().now_s += TTL_S
            await asyncio.Future()

    with pytest.raises(TimeoutError):
        await work()


@pytest.mark.parametrize("error", [TimeoutError, KeyError])
@virtually
async def test_own_error_of_a_block_is_not_hidden_by_a_loss(error) -> None:
    site = Site()
    later(1, site.break_lock)

    async def work() -> None:
        async with site.lock():
            with suppress(asyncio.CancelledError):
                await asyncio.Future()
            raise error

    with pytest.raises(error):
        await work()
    assert asyncio.current_task().cancelling() == 0


@pytest.mark.parametrize("goes_on", [True, False])
@virtually
async def test_block_that_swallows_the_cancellation_ends_in_time(goes_on) -> None:
    site = Site()
    later(1, site.fail_all)

    async def work() -> None:
        async with site.lock():
            with suppress(asyncio.CancelledError):
                await asyncio.Future()
            await asyncio.sleep(3600 if goes_on else 0)

    with pytest.raises(LockLost):
        await work()
    assert now_s() < site.grants["job"].until_s
    assert asyncio.current_task().cancelling() == 0


@pytest.mark.parametrize("lost", [["outer"], ["inner"], ["inner", "outer"]])
@virtually
async def test_nested_locks_name_the_outermost_loss(lost) -> None:
    site = Site()
    for name in lost:
        later(1, site.break_lock, name)
    with pytest.raises(LockLost, match=lost[-1]):
        async with site.lock("outer"):
            await hold(site.lock("inner"))

    assert sorted(site.grants) == lost
    assert asyncio.current_task().cancelling() == 0


@pytest.mark.parametrize("method", ["POST", "GET"])
@virtually
async def test_defect_stops_the_work_and_is_logged(method, caplog) -> None:
    site = Site()
    site.faults[method] = ZeroDivisionError()
    with pytest.raises(LockLost, match="ZeroDivisionError"):
        await hold(site.lock())

    assert "Traceback" in caplog.text
    assert not site.grants


@virtually
async def test_lock_is_lost_if_on_change_raises(caplog) -> None:
    site = Site()
    contender = site.locks.contender("job", ttl_s=TTL_S, on_change=lambda _: 1 / 0)
    lock = await contender.acquire()
    await asyncio.sleep(TTL_S / 3)

    assert lock.lost.is_set()
    assert "ZeroDivisionError" in caplog.text
    await contender.release()
    assert not site.grants


@virtually
async def test_release_goes_on_after_a_cancellation_and_an_outage() -> None:
    site = Site()
    later(0.5, site.fail_all)
    later(6, site.faults.clear)
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(2):
            await hold(site.lock(), 1)

    await asyncio.sleep(6)
    assert not site.grants


@pytest.mark.parametrize("is_denied", [False, True])
@virtually
async def test_release_outlasts_a_long_outage_but_no_refusal(is_denied) -> None:
    site = Site()
    denial = (403, {"code": "not_permitted"})
    later(1, site.fail_all, denial if is_denied else ConnectionError())
    with pytest.raises(LockLost):
        await hold(site.lock())
    await asyncio.sleep(5 * TTL_S)

    site.grants["job"].until_s = now_s() + TTL_S
    site.faults.clear()
    await asyncio.sleep(1.5)

    assert bool(site.grants) == is_denied
    assert asyncio.all_tasks() == {asyncio.current_task()}


@virtually
async def test_close_releases_only_after_the_work_has_stopped() -> None:
    site, held = Site(), []

    async def work() -> None:
        async with site.lock():
            try:
                await asyncio.Future()
            finally:
                await asyncio.sleep(1)
                held.extend(site.grants)

    holder = asyncio.create_task(work())
    await asyncio.sleep(1)
    await site.locks.close()

    assert (held, site.grants) == (["job"], {})
    with pytest.raises(LockLost, match="the client was closed"):
        await holder


@virtually
async def test_close_leaves_the_lock_of_running_work_to_its_ttl() -> None:
    site = Site()
    contender = site.locks.contender("job", ttl_s=TTL_S, on_change=lambda _: None)
    lock = await contender.acquire()
    await site.locks.close()

    assert lock.lost.is_set()
    assert "job" in site.grants


@virtually
async def test_lost_serves_as_the_stop_event_of_other_code() -> None:
    site = Site()

    async def work() -> None:
        async with site.lock() as lock:
            stop = lock.lost or threading.Event()
            assert stop is lock.lost
            assert isinstance(stop, threading.Event)
            assert not stop.wait(0)
            stop.set()
            stop.clear()
            assert stop.wait()
            assert "job" in site.grants
            await asyncio.Future()

    with pytest.raises(LockLost, match="the program has set its event"):
        await work()
    assert site.grants == {}


@virtually
async def test_nothing_outlives_close_in_an_outage(caplog) -> None:
    site = Site()
    later(0.5, site.fail_all)
    await hold(site.lock(), 1)
    await site.locks.close()
    await asyncio.sleep(0.01)

    assert asyncio.all_tasks() == {asyncio.current_task()}
    assert "it ends by its TTL" in caplog.text


def test_event_of_a_loss_needs_no_other_thread() -> None:
    times = [0.0]
    lock = Lock("job", 1, ttl_s=TTL_S, sent_s=0.0, clock=lambda: times[-1])
    assert (lock.lost.wait(0.001), lock.lost.is_set()) == (False, False)

    times.append(TTL_S * 2 / 3)
    assert (lock.lost.wait(), lock.lost.is_set(), bool(lock.lost)) == (True,) * 3
    lock.renewed(times[-1])
    assert not lock.is_held


@virtually
async def test_block_that_is_misused_says_so(caplog) -> None:
    site = Site()
    with pytest.raises(TypeError, match="needs `async with`"), site.lock():
        pytest.fail("the work ran without the lock")
    await hold(block := site.lock(), 0)
    with pytest.raises(TypeError, match="again for each block"):
        await hold(block)
    assert not caplog.text

    site.lock()
    assert "lock(...) has not been entered" in caplog.text
