"""Threads that wait for work on an event loop that ends."""

import asyncio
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
