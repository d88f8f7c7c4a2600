"""The queue of keyed work behind background tasks."""

import asyncio
from collections.abc import AsyncIterator, Coroutine
from contextlib import asynccontextmanager
from typing import Any

import pytest

from registry.replication.work_queue import WorkQueue
from tests.support.simulation.virtual import virtually


class Handler:
    """Notes when each batch begins, and takes a second for it."""

    def __init__(self) -> None:
        self.begun: list[tuple[float, list[str]]] = []

    async def one(self, value: str) -> None:
        await self.many([value])

    async def many(self, values: list[str]) -> None:
        now_s = asyncio.get_running_loop().time()
        self.begun.append((round(now_s, 2), values))
        await asyncio.sleep(1.0)


@asynccontextmanager
async def _running(run: Coroutine[Any, Any, None]) -> AsyncIterator[None]:
    task = asyncio.create_task(run)
    try:
        yield
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)


@virtually
async def test_work_is_handled_in_order_and_with_the_newest_value_of_each_key() -> None:
    queue, handler = WorkQueue[int, str](), Handler()
    for key, value in ((1, "old"), (2, "b"), (1, "new")):
        queue.put(key, value)

    async with _running(queue.run(handler.one, in_flight=10)):
        await asyncio.sleep(0.1)
        queue.put(3, "c")
        await asyncio.sleep(0.1)

    assert handler.begun == [(0.0, ["new"]), (0.0, ["b"]), (0.1, ["c"])]


@virtually
async def test_only_so_many_are_in_flight() -> None:
    queue, handler = WorkQueue[int, str](), Handler()
    for key in range(5):
        queue.put(key, str(key))

    async with _running(queue.run(handler.one, in_flight=2)):
        await asyncio.sleep(5.0)

    assert [begun_s for begun_s, _ in handler.begun] == [0.0, 0.0, 1.0, 1.0, 2.0]


@virtually
async def test_a_batch_gathers_what_comes_shortly_after_the_first() -> None:
    queue, handler = WorkQueue[int, str](), Handler()
    run = queue.run_batches(handler.many, size=3, in_flight=10, gather_s=0.5)
    async with _running(run):
        for key in range(4):
            await asyncio.sleep(0.1)
            queue.put(key, str(key))
        await asyncio.sleep(1.0)

    assert handler.begun == [(0.6, ["0", "1", "2"]), (0.6, ["3"])]


@virtually
async def test_a_key_is_not_handled_twice_at_the_same_time() -> None:
    queue, handler = WorkQueue[int, str](), Handler()
    queue.put(1, "first")
    async with _running(queue.run(handler.one, in_flight=10)):
        await asyncio.sleep(0.1)
        queue.put(1, "second")
        assert handler.begun == [(0.0, ["first"])]
        await asyncio.sleep(2.0)
        assert 1 not in queue

    assert handler.begun == [(0.0, ["first"]), (1.0, ["second"])]


@virtually
async def test_discarded_work_is_not_handled_even_if_it_waited_for_room() -> None:
    queue, handler = WorkQueue[int, str](), Handler()
    for key in range(3):
        queue.put(key, str(key))
    async with _running(queue.run(handler.one, in_flight=1)):
        await asyncio.sleep(0.1)
        queue.discard(1)
        queue.discard(2)
        await asyncio.sleep(2.0)
        queue.put(3, "3")
        await asyncio.sleep(0.1)

    assert handler.begun == [(0.0, ["0"]), (2.1, ["3"])]


@virtually
async def test_work_beyond_the_capacity_drops_the_oldest() -> None:
    queue = WorkQueue[int, str](capacity=2)
    for key in range(4):
        queue.put(key, str(key))

    assert queue.take(1) == {2: "2"}
    assert queue.take() == {3: "3"}


@virtually
async def test_an_exception_ends_the_run_and_the_next_run_continues() -> None:
    queue, handler = WorkQueue[int, str](), Handler()

    async def fail(value: str) -> None:
        raise ValueError(value)

    queue.put(1, "first")
    with pytest.raises(ExceptionGroup):
        await queue.run(fail, in_flight=1)
    queue.put(1, "again")
    async with _running(queue.run(handler.one, in_flight=1)):
        await asyncio.sleep(0.1)

    assert [values for _, values in handler.begun] == [["again"]]
