"""The registrations that one client keeps alive."""

import asyncio
import random
import uuid
from collections.abc import Awaitable, Callable, Iterator

import msgspec

from registry.client.asking.asker import Asker
from registry.client.asking.caller import CallerName
from registry.client.errors import ClientClosed
from registry.client.locking.locks import Locks
from registry.client.options import number
from registry.client.presence.claim import Details, claim_of
from registry.client.presence.hosts import OwnHost
from registry.client.presence.keeper import Keeper
from registry.client.presence.switch import is_off, warn_of_off
from registry.support.names.addresses import is_wildcard

# The default TTL. It is short, so that a crashed service soon leaves the list.
# Heartbeats cost little.
TTL_S = 15.0
DRAIN_S = 1.0
SPREAD_S = 1.0


class Registrations:
    """Starts and ends registrations. It belongs to one event loop."""

    def __init__(
        self, asker: Asker, caller: CallerName, *, timeout_s: float, locks: Locks
    ) -> None:
        self._locks = locks
        self.caller = caller
        # The function that waits after an instance has deregistered, so that the
        # instance can still serve callers that have an old list. Its argument is
        # ``drain_s``. `registry run` replaces it with a function that may return
        # sooner.
        self.drain: Callable[[float], Awaitable[None]] = asyncio.sleep
        self._asker = asker
        self._timeout_s = timeout_s
        self._own_host = OwnHost(asker)
        self._kept: set[Keeper] = set()
        self._is_closed = False

    def __iter__(self) -> Iterator[Keeper]:
        return iter(self._kept)

    async def prepare(
        self,
        name: str,
        *,
        host: str | None,
        port: int,
        drain_s: float | None,
        details: Details,
    ) -> Keeper:
        """Create a Keeper for ``begin``, without sending anything.

        This is a coroutine because the Keeper belongs to the loop that creates it. If
        ``host`` is empty, or a wildcard such as 0.0.0.0, the instance gets this
        machine's own address. Raises InvalidRequest.
        """
        host = str(host or "")  # A program may pass None for a setting that is not set.
        host = "" if is_wildcard(host) else host
        drain_s = DRAIN_S if drain_s is None else number(drain_s, float, "drain_s")
        new_id = str(uuid.uuid4())
        claim = claim_of(name, host, port, details, new_id=new_id)
        if claim.ttl_seconds is None:
            claim = msgspec.structs.replace(claim, ttl_seconds=TTL_S)
        return Keeper(
            self._asker,
            claim,
            own_host=None if host else self._own_host,
            is_id_given=claim.service_id != new_id,
            drain_s=drain_s,
            drain=self.drain,
            locks=self._locks,
        )

    async def begin(self, keeper: Keeper, *, is_ending: bool = False) -> None:
        """Register an instance, and keep it registered. Raises Refused or ClientClosed.

        If ``is_ending`` is True, the process is about to exit, and nothing is
        registered.
        """
        # Add the registration to ``_kept`` before sending it to the registry, so that a
        # concurrent ``close`` of the client ends this registration, too.
        self._kept.add(keeper)
        try:
            if is_ending or self._is_closed:
                await keeper.leave()
            elif is_off():
                keeper.stay_off()
                warn_of_off(str(keeper.claim.name))
            else:
                await keeper.start(timeout_s=self._timeout_s)
                self.caller.registered(keeper.claim.name, is_kept=True)
                self._renew_others_at(keeper)
            if self._is_closed:
                raise ClientClosed("this client is closed")
        except Exception, asyncio.CancelledError:
            # Deregister, because a cancelled request to register may still take effect.
            await self.end(keeper)
            raise

    async def kept_elsewhere(self, name: str, index: int) -> None:
        """Record a registration that another process or loop keeps for this client.

        The client can then use the service's name as its caller name. Its reads also
        wait for the Raft index ``index``, so that they show the registration.
        """
        self.caller.registered(name, is_kept=True)
        self._asker.writes.wrote(index, before=self._asker.writes.min_index)

    def _renew_others_at(self, new: Keeper) -> None:
        """Send heartbeats for this client's other services at ``new``'s address.

        Registering ``new`` may have replaced their registrations. If so, the heartbeat
        reveals the loss, and the replaced service registers again.
        """
        for one in self._kept:
            is_there = (one.host, one.port) == (new.host, new.port)
            if is_there and one.claim.name != new.claim.name:
                one.wake()

    def crashed(self, cause: str) -> None:
        """Record a crash, for all registrations to report. Any thread may call this."""
        for keeper in self._kept.copy():
            keeper.crashed(cause)

    async def end(self, keeper: Keeper) -> None:
        """End a registration. It never raises."""
        await keeper.leave()
        self._kept.discard(keeper)

    async def end_all(self) -> None:
        """End all registrations concurrently, and refuse new ones."""
        self._is_closed = True
        await asyncio.gather(*map(self.end, tuple(self._kept)))
        self._own_host.close()

    def renew_all(self) -> None:
        """Make every registration send a heartbeat soon.

        Call this when the cluster has lost its data. The heartbeat then fails, and the
        instance registers again. The heartbeats are spread over a second, because all
        clients notice the loss at the same time.
        """
        loop = asyncio.get_running_loop()
        for keeper in self._kept:
            loop.call_later(random.random() * SPREAD_S, keeper.wake)
