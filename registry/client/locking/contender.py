"""Waits for one grant of a lock, keeps it alive, and releases it.

    PUT --409--> wait until the lock is free --> PUT --200--> renew ... --> DELETE

Each contender has an id of its own. So a request that was delayed on its way cannot
release a later grant.
"""

import asyncio
import logging
import math
import os
import random
import socket
import uuid
from collections.abc import Callable
from contextlib import suppress
from urllib.parse import quote

import msgspec

from registry.client.asking.asker import TRY_S, Asker, decoded
from registry.client.errors import (
    LockHeld,
    Refused,
    RegistryError,
    Unavailable,
)
from registry.client.locking.lock import RENEW_SHARE, Lock, steady_s

TTL_S = 15.0
# One replica gets this share of the TTL to answer, so a holder can try three of them.
TRY_SHARE, MIN_TRY_S = 1 / 8, 0.25
# The longest wait of one blocking read.
WATCH_S = 10.0
# The pause after a failure, and while the instance of a candidate is not listed.
PAUSE_S = 0.5
# How often a holder reads its clock. The timers of a loop stand still in a suspend.
LOOK_S = 0.25
# Time limit for the release. Without it, the lock ends with its TTL.
RELEASE_S = 3.0

_log = logging.getLogger("registry.client")


class _Shown(msgspec.Struct):
    """The fields of a lock's document that are needed here."""

    state: str
    fence: int = 0
    ttl_seconds: float = 0.0


class Contender:
    """Call ``acquire`` once, and then ``release``, also if the former has failed."""

    def __init__(
        self,
        asker: Asker,
        name: str,
        *,
        ttl_s: float = TTL_S,
        holder: str = "",
        service_id: str = "",
        on_change: Callable[[Lock], None] = lambda _lock: None,
    ) -> None:
        """``on_change`` is called on the loop after each renewal, and at a loss."""
        self._asker = asker
        self._name = name
        self._lock_path = f"/locks/{quote(name, safe=':')}"
        self._own_path = f"{self._lock_path}/{uuid.uuid4()}"
        self._terms: dict[str, object] = {"ttl_seconds": ttl_s}
        if service_id:
            self._terms["service_id"] = service_id
        if holder or not service_id:
            self._terms["holder"] = (
                holder or f"{socket.gethostname()}, pid {os.getpid()}"
            )
        self._try_s = min(TRY_S, max(MIN_TRY_S, ttl_s * TRY_SHARE))
        self._on_change = on_change
        self._lock: Lock | None = None
        # True once a request for the lock may have succeeded.
        self._may_hold = False
        self._doubt = asyncio.Event()
        self._tasks: list[asyncio.Task[None]] = []

    async def acquire(self, wait_s: float | None = None) -> Lock:
        """Wait for the lock; None: for ever, also through outages of the registry.

        After ``wait_s`` it raises LockHeld or Unavailable. Raises Refused at once.
        """
        until_s = math.inf if wait_s is None else steady_s() + wait_s
        is_logged = False
        while self._lock is None:
            try:
                self._lock = await self._take()
            except RegistryError as error:
                left_s = until_s - steady_s()
                if left_s <= 0 or not error.retry_safe:
                    raise
                is_taken = isinstance(error, LockHeld) and error.code != "not_listed"
                if not isinstance(error, LockHeld) and not is_logged:
                    _log.warning("The lock %s: %s; still waiting", self._name, error)
                is_logged = not isinstance(error, LockHeld)
                with suppress(TimeoutError):
                    async with asyncio.timeout(None if wait_s is None else left_s):
                        await (self._until_free() if is_taken else _pause())
        self._tasks = [
            asyncio.create_task(work(self._lock), name=f"lock {self._name}")
            for work in (self._renew, self._watch, self._guard)
        ]
        return self._lock

    def lose(self, why: str) -> None:
        """Tell the holder to stop. The lock passes on at ``release``, or by its TTL."""
        if self._lock is not None and self._tasks:
            self._lock.lose(why)
            for task in self._tasks:
                task.cancel()
            self._tasks = []
            self._on_change(self._lock)

    async def release(self) -> None:
        """Let the lock pass on. The work must have stopped. It never raises."""
        self._on_change = lambda _lock: None
        self.lose("it was released")
        if self._may_hold:
            self._may_hold = False
            try:
                await self._asker.write(
                    "DELETE", self._own_path, timeout_s=RELEASE_S, try_s=self._try_s
                )
            except RegistryError as error:
                if self._lock is not None and getattr(error, "status", 0) != 404:
                    _log.warning("The lock %s ends with its TTL: %s", self._name, error)

    async def _take(self) -> Lock | None:
        """Return None if the answer came too late to rely on."""
        sent_s, may_hold, self._may_hold = steady_s(), self._may_hold, True
        try:
            answer = await self._asker.write("PUT", self._own_path, self._terms)
        except Refused:
            self._may_hold = may_hold
            raise
        shown = decoded(answer, _Shown)
        lock = Lock(self._name, shown.fence, ttl_s=shown.ttl_seconds, sent_s=sent_s)
        return lock if lock.age_s < lock.ttl_s * RENEW_SHARE else None

    async def _until_free(self) -> None:
        try:
            await self._until(lambda shown: shown.state == "free")
        except RegistryError:
            await _pause()

    async def _until(self, is_wanted: Callable[[_Shown], bool]) -> None:
        """Follow the lock with blocking reads. Raises RegistryError."""
        index = 0
        while True:
            path = f"{self._lock_path}?index={index}&wait={WATCH_S:g}s"
            answer = await self._asker.read(path, waits_s=WATCH_S if index else 0.0)
            if is_wanted(decoded(answer, _Shown)):
                return
            index = answer.index

    # -- the tasks of a holder

    async def _renew(self, lock: Lock) -> None:
        while True:
            with suppress(TimeoutError):
                async with asyncio.timeout(lock.ttl_s * RENEW_SHARE - lock.age_s):
                    await self._doubt.wait()
            self._doubt.clear()
            sent_s = steady_s()
            try:
                answer = await self._asker.write(
                    "POST",
                    self._own_path,
                    timeout_s=lock.valid_for_s,
                    try_s=self._try_s,
                )
                if decoded(answer, _Shown).fence != lock.fence:
                    return self.lose("it has ended, and was granted again")
            except RegistryError as error:
                if isinstance(error, Refused) and error.code == "lock_not_held":
                    return self.lose(error.detail)
                if isinstance(error, Unavailable):
                    await asyncio.sleep(MIN_TRY_S * random.random())
                else:
                    _log.warning("The lock %s is not renewed: %s", self._name, error)
                    await _pause()
            else:
                lock.renewed(sent_s)
                self._on_change(lock)

    async def _watch(self, lock: Lock) -> None:
        """Learn at once of a break or a drain. Only a renewal's answer is believed."""
        while True:
            with suppress(RegistryError):
                await self._until(lambda s: (s.state, s.fence) != ("held", lock.fence))
                self._doubt.set()
            await _pause()

    async def _guard(self, lock: Lock) -> None:
        while left_s := lock.valid_for_s:
            await asyncio.sleep(min(left_s, LOOK_S))
        self.lose("")


async def _pause() -> None:
    await asyncio.sleep(PAUSE_S * (0.5 + random.random()))
