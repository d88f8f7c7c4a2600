"""The drill's clients, which write, read, watch and hold leases at a steady rate.

There is one client of each kind for every address of the cluster, and at least three of
each kind. So a replica that hangs stops only some of the clients, and if all writes
pause, the whole cluster has paused.
"""

import asyncio
import math
import random
import secrets
import time
from collections import deque
from collections.abc import Awaitable, Callable, Coroutine, Iterator
from contextlib import suppress
from functools import partial
from zlib import crc32

from msgspec import Struct

from registry.errors import UnknownServiceId
from registry.loadtest.connection import Connection, Failed, Target
from registry.loadtest.drill.faults import Faults
from registry.loadtest.drill.judge import Leases, Writes
from registry.loadtest.instances import HOSTS, deregister, registration, remove_all
from registry.state.catalog.causes.cause_kinds import CauseKind, kind_of
from registry.wire.cluster import Cluster
from registry.wire.explanations import History

WRITES_PER_S, LOOKUPS_PER_S, READS_PER_S, LOOKS_PER_S = 20, 20, 10, 10
# The writers keep KEPT registrations at a time, each with a lease of KEPT_TTL_S. These
# registrations get no heartbeats.
KEPT, KEPT_TTL_S = 100, 120.0
# The drill holds LEASES leases. Each has its own heartbeat interval, from 0.8 s to 8 s,
# so that even a slightly early expiry is noticed.
LEASES, LEASE_TTL_S, LONGEST_PAUSE_S = 10, 10.0, 8.0
# The timeout of a lookup at one address. The lookup then tries the next address, as a
# client library does.
LOOKUP_TIMEOUT_S = 2.0
# At this interval, a client goes back to its original address, in case that replica has
# recovered.
RETURN_S = 2.0
RETRY_S = 0.2
# HTTP statuses that no fault of a replica can explain. They end the drill.
_FATAL = (403, 429, 507)
# The error text with which a replica says that a registration is unknown. The status
# 404 alone would not prove that, because a Kubernetes ingress with no replica behind it
# may also respond with 404. So the text includes the registry's own error code.
_UNKNOWN_ID = f"404 {UnknownServiceId.code}"


class _Listed(Struct):
    class Instance(Struct):
        service_id: str

    instances: list[Instance]


class Clients:
    """Runs the clients, and passes what they see to the checkers and to ``faults``.

    The checkers are ``writes`` and ``leases``.
    """

    def __init__(self, target: Target, prefix: str, first: Cluster) -> None:
        self._target = target
        self._lanes = range(max(3, len(target.urls)))
        self._began_s = time.monotonic()
        run = f"{prefix}drill-{secrets.token_hex(4)}"
        self.written, self._leased = f"{run}-writes", f"{run}-leases"
        ids = [f"{self._leased}-{number}" for number in range(LEASES)]
        self.writes, self.leases = Writes(KEPT_TTL_S), Leases(ids, LEASE_TTL_S)
        self.faults = Faults(first)
        self.refusal = ""
        self._written_s = 0.0
        self._has_written = asyncio.Event()
        self._is_stopping = False
        # For each watcher: the Raft index that it has reached, and the writes that it
        # has not seen yet, as (index, time of the acknowledgement).
        self._watched = [0 for _ in self._lanes]
        self._unseen = [deque[tuple[int, float]](maxlen=KEPT) for _ in self._lanes]
        self._workers: list[asyncio.Task[None]] = []
        self._watchers: list[asyncio.Task[None]] = []

    def now_s(self) -> float:
        """Return the time since the start."""
        return time.monotonic() - self._began_s

    @property
    def are_current(self) -> bool:
        """True if writes succeed, and no watcher lags."""
        oldest = [unseen[0][1] for unseen in self._unseen if unseen]
        is_writing = self.writes.acknowledged > 0
        return is_writing and self.now_s() - min([self._written_s, *oldest]) < RETURN_S

    def start(self) -> None:
        """Start all clients."""
        self._workers = [*map(asyncio.create_task, self._work())]
        self._watchers = [asyncio.create_task(self._watch(n)) for n in self._lanes]

    async def stop(self) -> None:
        """Stop all clients.

        Requests in flight finish first, so that their writes are checked and cleaned
        up.
        """
        now_s, self._is_stopping = self.now_s(), True
        self.faults.felt("write_pause_seconds", now_s - self._written_s, now_s)
        for unseen in filter(None, self._unseen):
            self.faults.felt("watcher_delay_seconds", now_s - unseen[0][1], now_s)
        self._has_written.set()
        await asyncio.gather(*self._workers)
        for task in self._watchers:
            task.cancel()
        await asyncio.wait(self._watchers)

    async def check(self) -> bool:
        """Read the writes and leases a last time. False if no replica answered."""
        has_read = False
        for number in self._lanes:
            with suppress(Failed):
                await self._read(connection := Connection(self._target, number))
                await self._read_expiries(connection, "?consistent=true")
                has_read = True
            connection.close()
        return has_read

    async def remove(self) -> bool:
        """Remove all of the drill's instances. Return False if some may be left."""
        ids: list[str] = []

        async def find(connection: Connection, service: str) -> None:
            ids.extend(await _listed(connection, service))

        target = self._target
        unread = await remove_all(target, (self.written, self._leased), find)
        return not await remove_all(target, ids, deregister) and not unread

    def _work(self) -> Iterator[Coroutine[None, None, None]]:
        lanes = len(self._lanes)
        for act, per_s in (
            (self._write, WRITES_PER_S),
            (self._read_after_write, READS_PER_S),
            (self._look_up, LOOKUPS_PER_S),
            (self._look_at_cluster, LOOKS_PER_S),
            (self._read_expiries, lanes),
        ):
            for lane in self._lanes:
                yield self._repeat(act, lane, lanes / per_s, first_s=lane / per_s)
        for number in range(LEASES):
            pause_s = LONGEST_PAUSE_S * (number + 1) / LEASES
            yield self._repeat(partial(self._renew, number), number, pause_s)

    async def _repeat(
        self,
        act: Callable[[Connection], Awaitable[object]],
        lane: int,
        pause_s: float,
        first_s: float = 0.0,
    ) -> None:
        connection, due_s, returned_s = Connection(self._target, lane), first_s, 0.0
        while not self._is_stopping:
            if (now_s := self.now_s()) < due_s:
                await asyncio.sleep(min(RETRY_S, due_s - now_s))
                continue
            if now_s > returned_s + RETURN_S:
                connection.close(lane)
                returned_s = now_s
            try:
                await act(connection)
                due_s += pause_s * math.ceil((self.now_s() - due_s) / pause_s)
            except Failed as error:
                due_s = returned_s = self.now_s() + min(pause_s, RETRY_S)
                if error.status in _FATAL:
                    self.refusal = str(error)
        connection.close()

    async def _write(self, connection: Connection) -> None:
        writes, sent_s = self.writes, self.now_s()
        if len(writes.present) >= KEPT:
            await deregister(connection, f"{self.written}-{(n := writes.removing())}")
            writes.removed(n)
        else:
            n = writes.registering()
            index = await _register(connection, self.written, n, KEPT_TTL_S)
            writes.registered(n, sent_s)
            for unseen, watched in zip(self._unseen, self._watched, strict=True):
                if watched < index and len(unseen) < KEPT:
                    unseen.append((index, self.now_s()))
        now_s = self.now_s()
        self.faults.felt("write_pause_seconds", now_s - self._written_s, now_s)
        self._written_s = now_s
        self._has_written.set()

    async def _read_after_write(self, connection: Connection) -> None:
        """Read right after a write, because a stale read is most likely then."""
        # The writers take turns at a fixed rhythm, each at its own replica. So wait for
        # a random time first. Otherwise this reader would always follow the same
        # writer, and test the writes of just one replica.
        await asyncio.sleep(random.uniform(0, len(self._lanes) / WRITES_PER_S))
        if not self._is_stopping:
            self._has_written.clear()
            await self._has_written.wait()
        await self._read(connection)

    async def _read(self, connection: Connection) -> None:
        expected = self.writes.reading()
        ids = await _listed(connection, self.written)
        numbers = {int(one.rpartition("-")[2]) for one in ids}
        self.writes.read(expected, numbers, self.now_s())

    async def _look_up(self, connection: Connection) -> None:
        path = f"/services/{self._leased}"
        for _ in range(max(2, len(self._target.urls))):
            with suppress(Failed):
                await connection.ask("GET", path, timeout_s=LOOKUP_TIMEOUT_S)
                return
        self.faults.felt("failed_lookups", 1, self.now_s())

    async def _look_at_cluster(self, connection: Connection) -> None:
        url = connection.url
        try:
            reply = await connection.ask("GET", "/cluster", timeout_s=LOOKUP_TIMEOUT_S)
            self.faults.seen(reply.read(Cluster), self.now_s())
        except Failed as error:
            # A 4xx comes from a working replica, so it is no sign of a fault.
            if error.status // 100 == 4:
                raise
            self.faults.trouble(f"{url} did not respond", self.now_s())
            connection.close(self._target.urls.index(url))

    async def _renew(self, number: int, connection: Connection) -> None:
        service_id, sent_s = f"{self._leased}-{number}", self.now_s()
        if self.leases.has_begun(service_id):
            try:
                reply = await connection.ask("POST", f"/heartbeat/{service_id}")
            except Failed as error:
                if str(error) == _UNKNOWN_ID:
                    self.leases.vanished(service_id, self.now_s())
                raise
            index = reply.log_index
        else:
            index = await _register(connection, self._leased, number, LEASE_TTL_S)
        self.leases.renewed(service_id, index, sent_s)

    async def _read_expiries(self, connection: Connection, query: str = "") -> None:
        """Look for lease expiries in the service's history.

        The instance list would not show them reliably, as the next heartbeat revives an
        expired instance.
        """
        reply = await connection.ask("GET", f"/services/{self._leased}/history{query}")
        for line in reply.read(History).history:
            if kind_of(line.cause) is CauseKind.LEASE_EXPIRED:
                self.leases.expired(line.service_id, line.index, self.now_s())

    async def _watch(self, lane: int) -> None:
        connection, last_id = Connection(self._target, lane), ""
        path, unseen = f"/events?service={self.written}", self._unseen[lane]
        while True:
            with suppress(Failed):
                async for event in connection.events(path, last_id):
                    # An "age" event means that this replica has lost contact with the
                    # leader, so switch to the next replica.
                    if event.kind == "age":
                        connection.move()
                    last_id = event.id or last_id
                    self._watched[lane] = int(last_id.rpartition("-")[2] or 0)
                    while unseen and unseen[0][0] <= self._watched[lane]:
                        delay_s = self.now_s() - unseen.popleft()[1]
                        self.faults.felt("watcher_delay_seconds", delay_s, self.now_s())
            await asyncio.sleep(RETRY_S)


async def _register(connection: Connection, name: str, n: int, ttl_s: float) -> int:
    # Use one port per service: a replica warns if services share an address.
    host, port = str(HOSTS[n % HOSTS.num_addresses]), 1 + crc32(name.encode()) % 65_535
    body = registration(name, f"{name}-{n}", host, port, ttl_s)
    return (await connection.ask("POST", "/register", body)).log_index


async def _listed(connection: Connection, service: str) -> list[str]:
    path = f"/services/{service}?consistent=true&status=all"
    reply = await connection.ask("GET", path)
    return [one.service_id for one in reply.read(_Listed).instances]
