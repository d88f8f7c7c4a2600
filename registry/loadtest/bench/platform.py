"""The simulated clients of one process: instances, and callers that watch and report.

Each instance has its own connection and schedule. Latency is measured from the time at
which a request was scheduled, not from when it was sent. So a stall of the cluster
shows in every request that it delayed. This avoids coordinated omission.
"""

import asyncio
import math
import random
import sys
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from ipaddress import IPv4Address
from urllib.parse import urlsplit

from msgspec import Struct

from registry.client.calling import reporter
from registry.client.picking.outcomes import SUCCESS
from registry.client.presence.keeper import SHARE
from registry.client.watching.event_stream import Event, Garbage
from registry.loadtest.bench.mix import CALLED, CALLS, Share
from registry.loadtest.bench.tally import Series, Tally
from registry.loadtest.connection import TIMEOUT_S, Connection, Failed, Target
from registry.loadtest.instances import HOSTS, deregister, registration, remove_all
from registry.selection.report_times import SUCCESS_S
from registry.support.names.addresses import host_port

PER_SERVICE = 5
# The most services that a run creates. The catalog remembers only a limited number of
# ended services, and our test services must not displace the real ones. Beyond this
# number, new instances join the existing services.
MAX_SERVICES = 5_000
# The check interval, and the minimum TTL of a checked instance. A replica would warn
# that a shorter TTL is too short for this interval.
CHECK_EACH_S, CHECKED_TTL_S = 10.0, 45.0
RETRY_S = 1.0
_FIRST_SOURCE = IPv4Address("127.64.0.1")
_OK = b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"


class _Registered(Struct):
    host: str = ""
    metadata: dict[str, object] = {}


class Platform:
    """Simulates one process's share of the services.

    The simulated callers call only the services of this process.
    """

    def __init__(self, target: Target, share: Share) -> None:
        self.target, self.share = target, share
        self.tally = Tally()
        self.instances: list[_Instance] = []
        self.is_stopping = False
        self._size = 0
        self._server: asyncio.Server | None = None
        self.check_port = 0
        # Maps the path of each instance's health check to the time of its last probe.
        self.checked_s: dict[bytes, float] = {}
        # True if each simulated instance connects from a loopback address of its own.
        # The registry tells clients apart by their address, so the instances then look
        # like separate clients. This needs Linux, and a cluster at 127.0.0.1.
        hosts = {urlsplit(url).hostname for url in target.urls}
        self.has_sources = sys.platform == "linux" and hosts == {"127.0.0.1"}

    async def grow(self, size: int, within_s: float) -> None:
        """Start instances, so that all processes together run ``size`` of them.

        This process starts only the instances of its own services. Their starts are
        spread over ``within_s``.
        """
        share = self.share
        if share.mix.checked_pct and self._server is None:
            self._server = await asyncio.start_server(
                self._answer_check, share.listen_host, 0
            )
            self.check_port = self._server.sockets[0].getsockname()[1]
        for number in range(self._size, size):
            if number // PER_SERVICE % share.processes == share.process:
                self.instances.append(_Instance(self, number, within_s))
        self._size = max(self._size, size)

    async def stop(self) -> int:
        """Stop the load and deregister the instances.

        Return how many instances could not be deregistered.
        """

        async def remove(connection: Connection, instance: _Instance) -> None:
            await instance.stop()
            await deregister(connection, instance.id)

        self.is_stopping = True
        # Close only a few connections at a time. If thousands closed together, the
        # replicas could become so busy that they start a Raft election.
        left = await remove_all(self.target, self.instances, remove)
        if self._server is not None:
            self._server.close()
        return left

    async def _answer_check(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        with suppress(OSError, EOFError, asyncio.LimitOverrunError):
            head = await asyncio.wait_for(reader.readuntil(b"\r\n\r\n"), TIMEOUT_S)
            if (path := head.partition(b" ")[2].partition(b" ")[0]) in self.checked_s:
                self.checked_s[path] = time.monotonic()
            writer.write(_OK)
        writer.close()


class _Instance:
    def __init__(self, platform: Platform, number: int, within_s: float) -> None:
        share = platform.share
        self.name = f"{share.prefix}{number // PER_SERVICE % MAX_SERVICES}"
        self.host, self.port = str(HOSTS[number]), share.port
        self.id = f"{share.prefix}{share.run_id}-{number}"
        self._platform, self._mix, self._number = platform, share.mix, number
        self._place = len(platform.instances)
        is_checked = _is_among(number, share.mix.checked_pct)
        self._check_path = f"/{number}".encode() if is_checked else b""
        self._source = str(_FIRST_SOURCE + number) if platform.has_sources else ""
        self._connection = Connection(platform.target, number, self._source)
        self._called: list[_Instance] = []
        self._report: object = None
        # This lock is held during each request, so that a registration in flight cannot
        # arrive after the instance's deregistration.
        self._busy = asyncio.Lock()
        self._tasks = [asyncio.create_task(self._live(random.uniform(0, within_s)))]

    async def stop(self) -> None:
        async with self._busy:
            for task in self._tasks:
                task.cancel()
        await asyncio.wait(self._tasks)
        self._connection.close()

    async def _live(self, after_s: float) -> None:
        await asyncio.sleep(after_s)
        while not await self._timed(Series.REGISTRATIONS, self._register):
            await asyncio.sleep(RETRY_S)
        mix, instances = self._mix, self._platform.instances
        # Call the services that were the newest when this instance was created. That
        # spreads the callers evenly over the services.
        first = max(0, self._place // PER_SERVICE + 1 - CALLED) * PER_SERVICE
        self._called = instances[first : first + CALLED * PER_SERVICE]
        # Each recurring request has: the series that records its latency, the function
        # that sends it, the mean pause, and True if the pauses are fixed instead of
        # random.
        duties = [
            (Series.HEARTBEATS, self._heartbeat, mix.ttl_seconds * SHARE, True),
            (Series.LOOKUPS, self._look_up, _pause_s(mix.lookups_per_second), False),
            (Series.REGISTRATIONS, self._restart,
                _pause_s(mix.restarts_pct_per_minute / 6_000), False),
        ]  # fmt: skip
        if _is_among(self._number, mix.callers_pct):
            duties.append((Series.REPORTS, self._send_report, SUCCESS_S, True))
            self._tasks.append(asyncio.create_task(self._watch()))
        free_s = time.monotonic()
        due = [
            free_s + pause_s * (random.random() if is_even else random.expovariate(1))
            for _, _, pause_s, is_even in duties
        ]
        while True:
            next_one = due.index(due_s := min(due))
            series, request, pause_s, is_even = duties[next_one]
            await asyncio.sleep(due_s - time.monotonic())
            await self._timed(series, request, max(due_s, free_s))
            due[next_one] += pause_s * (1 if is_even else random.expovariate(1))
            if series is not Series.LOOKUPS:
                # A replica may delay its response to a write. A real client would not
                # queue a lookup behind that write, but would open another connection.
                # So the time that a request spends waiting for an earlier write does
                # not count as latency.
                free_s = time.monotonic()

    async def _timed(
        self, series: Series, request: Callable[[], Awaitable[object]], due_s: float = 0
    ) -> bool:
        if self._platform.is_stopping:
            await asyncio.Future()  # Block until ``stop`` cancels this task.
        due_s, url = due_s or time.monotonic(), self._connection.url
        async with self._busy:
            try:
                await request()
            except Failed as error:
                self._platform.tally.fail(f"{error}, at {url}")
                return False
        self._platform.tally.record(series, 1_000 * (time.monotonic() - due_s))
        return True

    async def _register(self) -> None:
        platform, ttl_s = self._platform, self._mix.ttl_seconds
        sent = {platform.share.run_id: str(time.time())}
        body = registration(self.name, self.id, self.host, self.port, ttl_s, **sent)
        if path := self._check_path:
            check = {
                "host": platform.share.check_host,
                "port": platform.check_port,
                "path": path.decode(),
                "interval_seconds": CHECK_EACH_S,
                # If the run is killed, this check fails. Have the registry then remove
                # the instance soon after its lease expires. Without this setting, the
                # instance would stay for an hour.
                "remove_after_seconds": ttl_s,
            }
            body |= {"checks": [check], "ttl_seconds": max(ttl_s, CHECKED_TTL_S)}
            platform.checked_s[path] = time.monotonic()
        await self._connection.ask("POST", "/register", body)

    async def _restart(self) -> None:
        await deregister(self._connection, self.id)
        self._connection.close()
        await self._register()

    async def _heartbeat(self) -> None:
        if self._check_path:
            waited_s = time.monotonic() - self._platform.checked_s[self._check_path]
            late_ms = 1_000 * (waited_s - CHECK_EACH_S)
            self._platform.tally.record(Series.CHECKS, late_ms)
        await self._connection.ask("POST", f"/heartbeat/{self.id}")

    async def _look_up(self) -> None:
        name = random.choice(self._called).name
        await self._connection.ask("GET", f"/services/{name}")

    async def _send_report(self) -> None:
        self._report = self._report or {"reports": _counts_of(self._called)}
        await self._connection.ask("POST", "/report", self._report)

    async def _watch(self) -> None:
        connection = Connection(self._platform.target, self._number, self._source)
        names = sorted({one.name for one in self._called})
        path, last_id = f"/events?service={'&service='.join(names)}", ""
        seen: dict[str, object] = {}
        while True:
            # A stream begins with the instances that were already registered. Do not
            # measure the latency of those events.
            is_live = False
            try:
                async for event in connection.events(path, last_id):
                    if event.kind == "instance":
                        self._see(event, seen, is_live=is_live)
                    last_id, is_live = event.id or last_id, is_live or bool(event.id)
            except (Failed, Garbage) as error:
                self._platform.tally.fail(f"{error}, at an event stream")
                await asyncio.sleep(RETRY_S)

    def _see(self, event: Event, seen: dict[str, object], *, is_live: bool) -> None:
        """Record how long a new registration's event took to arrive.

        The registration's metadata holds the time at which it was sent. Later events of
        the same instance repeat that time, and are skipped.
        """
        instance = event.decoded(_Registered)
        sent = instance.metadata.get(self._platform.share.run_id)
        is_new, seen[instance.host] = seen.get(instance.host) != sent, sent
        if is_live and is_new and isinstance(sent, str):
            took_ms = 1_000 * (time.time() - float(sent))
            self._platform.tally.record(Series.EVENTS, took_ms)


def _counts_of(called: list[_Instance]) -> list[reporter.Counts]:
    """Return a report of CALLS successful calls to each instance in ``called``.

    The report is built with the client library's own code.
    """
    tally, first = reporter.Tally(), reporter.FirstTry("ok", status=200)
    for one in called * CALLS:
        address, took_s = host_port(one.host, one.port), random.uniform(0.005, 0.015)
        tally.count(
            one.name, address, SUCCESS, 0.0, took_s=took_s, is_slow=False, first=first
        )
    return tally.take()


def _is_among(number: int, percent: float) -> bool:
    """Return True for ``percent`` % of all instance numbers.

    Multiplying by the golden ratio scatters the chosen numbers evenly. So they are
    spread evenly over the services too, however many instances a service has.
    """
    return number * 61.803399 % 100 < percent


def _pause_s(per_second: float) -> float:
    return 1 / per_second if per_second else math.inf
