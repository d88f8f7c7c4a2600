"""Threads that wait for work on another thread's event loop."""

import asyncio
import gc
import itertools
import sys
import threading

import pytest

from registry.client import ClientClosed
from registry.client.loop_thread import wait_for


@pytest.mark.slow
def test_work_for_an_ending_loop_raises_instead_of_hanging() -> None:
    loop, work = asyncio.new_event_loop(), asyncio.sleep(0)
    raised: list[BaseException] = []

    def ask() -> None:
        try:
            wait_for(loop, work)
        except BaseException as error:
            raised.append(error)

    asking = threading.Thread(target=ask, daemon=True)
    asking.start()
    asking.join(0.1)
    loop.close()
    asking.join(10.0)
    work.close()

    assert [type(error) for error in raised] == [ClientClosed]


def test_work_for_a_closed_loop_raises_client_closed() -> None:
    loop = asyncio.new_event_loop()
    loop.close()

    with pytest.raises(ClientClosed):
        wait_for(loop, asyncio.sleep(0))


def interrupted_at(step, loop):
    """Wait for work, with a ctrl-C where Python handles signals; True if it came."""
    steps, began = itertools.count(), threading.Event()

    def interrupt(_frame, event, _):
        if event in ("call", "c_return") and next(steps) == step:
            raise KeyboardInterrupt

    async def work():
        began.set()
        await asyncio.sleep(0.002)

    coroutine = work()
    gc.disable()  # Python ignores an interrupt in a finalizer.
    try:
        sys.setprofile(interrupt)
        wait_for(loop, coroutine)
        sys.setprofile(None)
    except KeyboardInterrupt:
        return True
    finally:
        sys.setprofile(None)
        gc.enable()
        has_run = threading.Event()
        loop.call_soon_threadsafe(loop.call_later, 0.005, has_run.set)
        assert has_run.wait(10.0), f"the loop hangs after an interrupt at step {step}"
        if not began.is_set():
            coroutine.close()
    return False


def test_ctrl_c_at_any_moment_stays_an_interrupt_and_leaves_the_loop_running() -> None:
    loop = asyncio.new_event_loop()
    thread = threading.Thread(target=loop.run_forever, daemon=True)
    thread.start()
    wait_for(loop, asyncio.sleep(0))  # The first call also sets up the process.

    steps = next(n for n in itertools.count() if not interrupted_at(n, loop))

    loop.call_soon_threadsafe(loop.stop)
    thread.join(10.0)
    loop.close()
    assert steps > 10
