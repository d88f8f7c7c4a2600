"""A process that takes turns at the resource: ``worker KIND NAME RESOURCE OWN_PORT``.

It finds the registry by its environment. The workers of the asyncio client never look
at their lock, so only the library can stop them.
"""

import asyncio
import logging
import os
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager, suppress

from registry.client import AsyncRegistry, Lock, LockLost, Registry
from tests.programs.locks.work import DONE, STEP_S, Work

LOCK, SERVICE = "ledger", "primary"
TTL_S = 2.0
# The exit code of `registry lock` after a loss.
LOST = 76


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


def _blocking(work: Work) -> None:
    with Registry() as registry:
        while not work.is_done:
            try:
                with registry.lock(LOCK, ttl_s=TTL_S) as lock:
                    work.fence = lock.fence
                    while work.step() and not lock.lost.wait(STEP_S):
                        pass
                    work.end()
            except LockLost:
                work.say("lost")
            time.sleep(STEP_S)


def _command(work: Work) -> None:
    lock = (sys.executable, "-m", "registry", "lock", LOCK, "--ttl", str(TTL_S))
    job = (sys.executable, "-m", Work.__module__, work.name, str(work.port))
    while (code := subprocess.call([*lock, "--", *job])) != DONE:
        assert code in (0, LOST), code


KINDS: dict[str, Callable[[Work, int], None]] = {
    "lock": lambda work, _: asyncio.run(_lock(work)),
    "leading": lambda work, port: asyncio.run(_lead(work, port)),
    "blocking": lambda work, _: _blocking(work),
    "command": lambda work, _: _command(work),
    # It ignores its loss, which the judge must find.
    "careless": lambda work, _: asyncio.run(_lock(work, asyncio.CancelledError)),
}


def _exit_with_parent() -> None:
    os.read(0, 1)
    os.killpg(os.getpid(), signal.SIGKILL)


if __name__ == "__main__":
    kind, name, resource_port, own_port = sys.argv[1:]
    logging.basicConfig(format="%(asctime)s %(message)s")
    threading.Thread(target=_exit_with_parent, daemon=True).start()
    KINDS[kind](Work(name, int(resource_port)), int(own_port))
