"""A process that takes turns at the resource: ``worker KIND NAME RESOURCE OWN_PORT``.

It finds the registry by its environment. The workers of the asyncio client never look
at their lock, so only the library can stop them.
"""

import asyncio
import logging
import os
import socket
import sys
import threading
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager, suppress

from registry.client import AsyncRegistry, Lock, LockLost

LOCK, SERVICE = "ledger", "primary"
TTL_S = 2.0
STEP_S = 0.02


class Work:
    """The connection to the resource. It blocks, so no write outlives its turn."""

    def __init__(self, name: str, port: int) -> None:
        self.fence = 0
        self.is_done = False
        self._name = name
        self._socket = socket.create_connection(("127.0.0.1", port))
        self._answers = self._socket.makefile()

    def step(self) -> bool:
        """Read and write once. Return True if the turn goes on."""
        has_more = self.say("read") == "more"
        self.say("write")
        return has_more

    def end(self) -> None:
        self.is_done = self.say("end") == "exit"

    def say(self, verb: str) -> str:
        self._socket.sendall(f"{verb} {self._name} {self.fence}\n".encode())
        return self._answers.readline().strip()


async def _take_turns(
    work: Work,
    hold: Callable[[], AbstractAsyncContextManager[Lock]],
    *ignored: type[BaseException],
) -> None:
    while not work.is_done:
        try:
            async with hold() as lock:
                work.fence = lock.fence
                try:
                    while work.step():
                        with suppress(*ignored):
                            await asyncio.sleep(STEP_S)
                finally:
                    work.end()
        except LockLost as error:
            work.say("lost")
            logging.warning("fence %d: %s", work.fence, error)
        await asyncio.sleep(STEP_S)


async def _lock(work: Work, *ignored: type[BaseException]) -> None:
    async with AsyncRegistry() as registry:
        await _take_turns(work, lambda: registry.lock(LOCK, ttl_s=TTL_S), *ignored)


async def _lead(work: Work, port: int) -> None:
    # Some leases end before the lock, and some after it.
    ttl_s = TTL_S * (1 + port % 2)
    async with (
        AsyncRegistry() as registry,
        registry.registered(
            SERVICE, host="127.0.0.1", port=port, ttl_s=ttl_s, drain_s=0
        ) as me,
    ):
        await _take_turns(work, lambda: me.leading(ttl_s=TTL_S))


KINDS: dict[str, Callable[[Work, int], None]] = {
    "lock": lambda work, _: asyncio.run(_lock(work)),
    "leading": lambda work, port: asyncio.run(_lead(work, port)),
    # It ignores its loss, which the judge must find.
    "careless": lambda work, _: asyncio.run(_lock(work, asyncio.CancelledError)),
}


def _exit_with_parent() -> None:
    os.read(0, 1)
    os._exit(1)


if __name__ == "__main__":
    kind, name, resource_port, own_port = sys.argv[1:]
    logging.basicConfig(format="%(asctime)s %(message)s")
    threading.Thread(target=_exit_with_parent, daemon=True).start()
    KINDS[kind](Work(name, int(resource_port)), int(own_port))
