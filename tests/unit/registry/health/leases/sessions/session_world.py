"""The leader's expiry of sessions over the real store, with a fake consensus."""

import asyncio
from contextlib import asynccontextmanager

import msgspec

from registry.health.leases.sessions.expiry import SessionExpiry
from registry.model import CheckFinding
from registry.state.catalog.commands import Expire, Expiry, ReportCheck
from registry.state.keys.commands import OpenSession, Operation, Transact, Verb
from registry.state.keys.records import Terms
from tests.unit.registry.health.leases import world as leases

SOON_S = 0.2


class World(leases.World):
    """Lease time stands still while ``runs`` is false."""

    def __init__(self):
        super().__init__()
        self.store = self.machine.keys.store
        self.looks = 0
        self.sessions = SessionExpiry(self.context, self.apply_times, self._now_s)

    def _now_s(self):
        self.looks += 1
        return self.lease_clock.sure(self.clock.now_s())

    @asynccontextmanager
    async def leading(self):
        tasks = [*map(asyncio.create_task, (self._observe(), self.sessions.run()))]
        await asyncio.sleep(0.01)
        try:
            yield
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)
        assert not self.observer.task_failures

    async def open(self, session_id="s", keys=(), **terms):
        await self.propose(
            OpenSession(session_id=session_id, terms=Terms(**terms), at_ms=0)
        )
        if keys:
            locks = [Operation(Verb.LOCK, key, session_id=session_id) for key in keys]
            await self.propose(Transact(operations=tuple(locks)))

    async def report(self, check_id, state):
        finding = CheckFinding(check_id, state)
        await self.propose(ReportCheck(service_id="id-80", finding=finding, at_ms=0))

    async def expire(self):
        lease = self.catalog.lease("id-80")
        item = Expiry("id-80", lease.registration.generation, lease.renewed_at, 300.0)
        await self.propose(Expire(items=(item,), at_ms=0))

    async def ends_after(self, seconds, among=None):
        among = self.store.sessions if among is None else among
        await asyncio.sleep(seconds - 0.01)
        assert "s" in among
        await asyncio.sleep(SOON_S)
        assert "s" not in among

    def delay_commits(self, seconds):
        propose = self.consensus.propose

        async def slowly(*arguments, **named):
            await asyncio.sleep(seconds)
            return await propose(*arguments, **named)

        self.consensus.propose = slowly

    def expiries(self):
        commands = map(msgspec.msgpack.decode, self.consensus.proposed)
        return [command for command in commands if command["type"] == "keys.expire"]
