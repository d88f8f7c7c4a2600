"""The kernel's receive buffers grow only within their budget."""

import asyncio
import platform
import re
import sys
from contextlib import closing
from socket import SO_RCVBUF, SOL_SOCKET

from bench.launchers.ports import LOOPBACK
from registry.proxy.buffers import KERNEL_SPARE_BYTES, ReadBudget
from tests.integration.registry.proxy.bed import raw_instance

KERNEL = tuple(map(int, re.findall(r"\d+", platform.release())))
CAN_FREEZE = sys.platform == "linux" and KERNEL >= (5, 15)
SO_BUF_LOCK = 72
PIECE = bytes(2**20)


async def test_buffer_is_frozen_only_while_the_budget_is_spent():
    async def talk(reader, writer):
        while await reader.read(1):
            writer.write(PIECE)

    async def size_after(pieces):
        for _ in range(pieces):
            writer.write(b"x")
            await reader.readexactly(len(PIECE))
        return own.getsockopt(SOL_SOCKET, SO_RCVBUF)

    budget = ReadBudget()
    budget.kernel_spare_bytes = 0
    async with raw_instance(talk) as shop:
        reader, writer = await asyncio.open_connection(LOOPBACK, shop.port)
        with closing(writer):
            budget.limit(writer.transport)
            own = writer.get_extra_info("socket")
            first, last = await size_after(1), await size_after(10)
            if CAN_FREEZE:
                assert first == last
                assert own.getsockopt(SOL_SOCKET, SO_BUF_LOCK)
            budget.kernel_spare_bytes += 10 * KERNEL_SPARE_BYTES
            await size_after(1)
            assert not (CAN_FREEZE and own.getsockopt(SOL_SOCKET, SO_BUF_LOCK))
        await writer.wait_closed()
    assert budget.kernel_spare_bytes == 10 * KERNEL_SPARE_BYTES
