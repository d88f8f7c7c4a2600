"""Three replicas that have nothing but locks, and their clients, in virtual time."""

import asyncio
import json
import math
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from yarl import URL

from registry.client.asking.asker import Asker, now_s
from registry.client.asking.caller import CallerName
from registry.client.asking.transport import ReplicaResponse
from registry.client.locking.block import LockBlock
from registry.client.locking.locks import Locks
from registry.client.presence.keeper import Keeper
from registry.client.presence.registrations import Registrations

A, B, C = URLS = ("http://a", "http://b", "http://c")
TTL_S = 15.0
Answer = tuple[int, dict[str, Any]]


@dataclass
class Grant:
    owner: str
    fence: int
    ttl_s: float
    until_s: float
    is_broken: bool = False


class Site:
    """It is the transport of its clients. They all begin with the replica A."""

    def __init__(self) -> None:
        self.grants: dict[str, Grant] = {}
        self.asked: list[tuple[str, str]] = []
        self.index = 1
        self.is_listed = True
        # By URL, or by method: an answer, an exception, or the seconds of a delay.
        self.faults: dict[str, Answer | Exception | float] = {}
        # Added to the clients' clock, but not to that of their timers.
        self.suspended_s = 0.0
        self.watching = 0
        self._changed = asyncio.Event()
        self.asker = Asker(URLS, self, timeout_s=10.0, random=lambda: 0.0)
        self.locks = Locks(self.asker, lambda: now_s() + self.suspended_s)

    def lock(self, name="job", *, ttl_s=TTL_S, wait_s=None) -> LockBlock:
        return LockBlock(
            "lock(...)",
            lambda: self.locks,
            lambda locks, on_change: locks.contender(
                name, ttl_s=ttl_s, on_change=on_change
            ),
            wait_s=wait_s,
        )

    async def instance(self) -> Keeper:
        kept = Registrations(
            self.asker, CallerName("-"), timeout_s=10.0, locks=self.locks
        )
        me = await kept.prepare("db", host="10.0.0.1", port=1, drain_s=0, details={})
        await kept.begin(me)
        return me

    def fail_all(self, fault: Answer | Exception | float = math.inf) -> None:
        self.faults |= dict.fromkeys(URLS, fault)

    def give_away(self, name: str = "job") -> None:
        self.grants[name] = Grant("another", self._next(), TTL_S, math.inf)

    def break_lock(self, name: str = "job") -> None:
        self.grants[name].is_broken = True
        self._next()

    def free(self, name: str = "job") -> None:
        del self.grants[name]
        self._next()

    def count(self, method: str) -> int:
        return sum(one == method for one, _ in self.asked)

    async def exchange(self, url, method, path, body, *, within_s) -> ReplicaResponse:
        self.asked.append((method, path))
        async with asyncio.timeout(within_s):
            await asyncio.sleep(0.001)
            fault = self.faults.get(url) or self.faults.get(method) or 0.0
            if isinstance(fault, Exception):
                raise fault
            if isinstance(fault, tuple):
                status, document = fault
            elif math.isinf(fault):
                await asyncio.Future()
            else:
                status, document = await self._answer(method, URL(path), body)
                await asyncio.sleep(fault)
        return ReplicaResponse(url, status, json.dumps(document).encode(), self.index)

    async def close(self) -> None:
        pass

    async def _answer(self, method: str, url: URL, body: Any) -> Answer:
        if url.parts[1] == "cluster":
            return 200, {"index": self.index, "caught_up": True}
        if url.parts[1] != "locks":
            return 200, {"service_id": "db-1"}
        name, owner = url.parts[2], url.parts[-1]
        if method == "GET":
            await self._wait(url)
        grant = self.grants.get(name)
        if grant is not None and grant.until_s <= now_s():
            self.free(name)
            grant = None
        if method == "GET":
            return 200, _shown(grant)
        if method == "PUT" and not self.is_listed:
            return 409, {"code": "not_listed", "detail": "10.0.0.1:1 is draining"}
        if method == "PUT" and grant is None:
            grant = Grant(owner, self._next(), body["ttl_seconds"], 0.0)
            self.grants[name] = grant
        if grant is None or grant.owner != owner or grant.is_broken:
            if method == "PUT":
                return 409, {
                    "code": "lock_held",
                    "detail": f"{name} is held by another",
                }
            detail = f"the lock {name} was broken"
            return 404, {"code": "lock_not_held", "detail": detail}
        grant.until_s = now_s() + grant.ttl_s
        if method == "DELETE":
            self.free(name)
        return 200, _shown(grant)

    async def _wait(self, url: URL) -> None:
        if int(url.query.get("min_index", 0)) > self.index:
            await asyncio.Future()
        if int(url.query["index"]) >= self.index:
            self.watching += 1
            try:
                with suppress(TimeoutError):
                    async with asyncio.timeout(float(url.query["wait"][:-1])):
                        await self._changed.wait()
            finally:
                self.watching -= 1

    def _next(self) -> int:
        self.index += 1
        self._changed.set()
        self._changed = asyncio.Event()
        return self.index


def _shown(grant: Grant | None) -> dict[str, Any]:
    if grant is None:
        return {"state": "free"}
    state = "delayed" if grant.is_broken else "held"
    return {"state": state, "fence": grant.fence, "ttl_seconds": grant.ttl_s}


def later(seconds: float, act: Callable[..., object], *arguments: object) -> None:
    asyncio.get_running_loop().call_later(seconds, act, *arguments)


async def hold(block: LockBlock, seconds: float = 3600.0) -> int:
    """Work under a lock, and return its fence."""
    async with block as lock:
        await asyncio.sleep(seconds)
        return lock.fence
