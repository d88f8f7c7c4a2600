"""Clients that wait for changes: streams and blocking queries.

Each holds a connection for minutes, so they get only a share of all connections. The
other connections stay free for registrations, heartbeats and ordinary reads. At the
limit, the heaviest user is refused first (``budgets.fair_share``).
"""

import asyncio
from collections.abc import Callable, Hashable, Iterator
from contextlib import contextmanager
from functools import partial
from random import Random
from typing import NamedTuple, cast

import msgspec
from aiohttp import web

from registry.discovery.watch import LATE_WAIT_S
from registry.errors import RegistryError, TooManyWatchers
from registry.http.access.forwarded import named_address
from registry.http.access.gate import Gate
from registry.http.access.judged import judge_again
from registry.http.answers import Held
from registry.http.connections.connection import (
    ApiProtocol,
    CancelWhenLost,
    ConnectionListener,
)
from registry.http.connections.limits import FEW_CONNECTIONS
from registry.http.connections.request_queue import wait_for_turn
from registry.http.connections.turn_queue import TurnQueue
from registry.http.fillers import Filler, use_of
from registry.http.request import ASKED, Request, seen_in
from registry.limits.budgets.holdings import Holdings
from registry.limits.budgets.pacer import Lane
from registry.routing.callers.lookups import Seen
from registry.state.catalog.outages.callers import EVERYTHING
from registry.wire.limits import LimitUse

# The share of a replica's connections that watchers may hold.
WATCHERS_SHARE = 0.75
# Watchers may hold at most this share of the connections that fit into memory.
MEMORY_SHARE = 0.95
# Memory is measured again after every MEASURE_EACH_BYTES sent to streams. If memory is
# running out, the heaviest user's streams are ended during the next SHED_FOR_S.
MEASURE_EACH_BYTES, SHED_FOR_S = 1024**2, 0.5
# When a lock changes and at least CROWD clients wait for it, one client is woken first,
# and the others HEAD_START_S later; see ``_start_race``. Two waiting clients are both
# woken at once, because one of the two may be the lock's holder rather than a
# competitor.
CROWD, HEAD_START_S = 3, 0.025
# Token changes are detected by polling, as another thread reads the tokens file.
CHECK_TOKENS_S = 0.1

# WAS_HELD is set once a request begins to wait for a change, HAS_WAITED once the wait
# has timed out.
WAS_HELD = web.RequestKey("was_held", bool)
HAS_WAITED = web.RequestKey("has_waited", bool)
_UNTIL_S = web.RequestKey("until_s", float)

Wake = Callable[[], object]


class _Watcher(msgspec.Struct, eq=False):
    """Makes a request hashable."""

    request: Request


class _Parked(NamedTuple):
    """The requests that wait for one change, each with its timer."""

    change: asyncio.Future[None]
    requests: dict[Wake, tuple[_Watcher, asyncio.TimerHandle]]


class Watchers:
    """Counts the clients that wait for changes, and admits them up to a limit."""

    def __init__(self, queue: TurnQueue) -> None:
        """``queue`` paces the woken queries, because one change may wake thousands."""
        self._queue = queue
        self._loop = asyncio.get_running_loop()
        self._parked: dict[Hashable, _Parked] = {}
        # The requests that are inside an ``admitted`` block, by ``id(request)``.
        self._admitted: dict[int, tuple[Request, Wake]] = {}
        self._is_closed = False
        self._random = Random(0)  # With a seed, simulations repeat exactly.
        self._held: Holdings[_Watcher] = Holdings()
        # Returns the user of a request. Set by ``create_app``.
        self.claim: Callable[[Request], str] = lambda _: ""
        # The maximum number of watchers. The server sets this once it knows its
        # connection limit.
        self.max_count = 750
        # How many connections fit into memory, or None if that is unknown.
        self.fitting: int | None = None
        # Returns True if the process exceeds its memory ceiling and is still growing.
        self.is_outgrowing: Callable[[], bool] = bool
        self._unmeasured_bytes, self._sheds_until_s = 0, 0.0

    @property
    def count(self) -> int:
        """The number of clients that are waiting for changes."""
        return self._held.used

    @property
    def _limit(self) -> int:
        """The maximum number of watchers at the moment.

        If memory is low, the limit drops, but not below the current number of watchers.
        With a lower limit, new watchers of all users could be refused. This way, only
        the user with the most watchers is refused, and closing that user's connections
        makes room for the other users.
        """
        if self.fitting is None:
            return self.max_count
        return min(self.max_count, max(self.count, int(MEMORY_SHARE * self.fitting)))

    def use(self) -> LimitUse:
        """Return how full the limit on watchers is.

        If it is nearly full, the result also says what the user with the most watchers
        is watching.
        """
        return self.filling("watchers", self.count, self._limit)

    def filling(self, limit: str, used: int, maximum: int) -> LimitUse:
        """Return the usage of the named limit, and which watchers fill it.

        ``limit`` can be any limit that watchers count towards, such as the limit on
        connections. ``used`` and ``maximum`` are that limit's numbers.
        """
        return use_of(limit, used, maximum, self._held, _watched)

    def held_by(self, user: str) -> int:
        """Return how many of the waiting clients are this user's."""
        return self._held.held_by(user)

    def may_send(self, request: Request, size_bytes: int) -> bool:
        """Return False if a stream must end because unread events fill the memory.

        One broadcast to thousands of clients that do not read could exhaust the memory.
        """
        self._unmeasured_bytes += size_bytes
        if self._unmeasured_bytes >= MEASURE_EACH_BYTES:
            self._unmeasured_bytes = 0
            if self.is_outgrowing():
                self._sheds_until_s = self._loop.time() + SHED_FOR_S
        if not self._sheds_until_s:
            return True
        if self._loop.time() >= self._sheds_until_s:
            self._sheds_until_s = 0.0
        own = self.held_by(self.claim(request))
        return own <= FEW_CONNECTIONS or own < self.held_by(self._held.heaviest())

    @contextmanager
    def admitted(
        self, request: web.Request, listener: ConnectionListener, wake: Wake
    ) -> Iterator[None]:
        """Count a client as a watcher during the block. Raises TooManyWatchers.

        ``listener`` gets the connection's events. ``wake`` is called if the client's
        permissions change.
        """
        connection = cast(ApiProtocol, request.protocol)
        watcher = self._admit(request)
        self._admitted[id(request)] = request, wake
        try:
            with connection.listened_by(listener, is_watching=True):
                yield
        finally:
            self._held.remove(watcher)
            del self._admitted[id(request)]

    def lookups(self) -> Iterator[Seen]:
        """Yield the lookups of the waiting callers.

        It is safe to await between two items.
        """
        for request, _ in self._waiting():
            if ASKED in request:
                yield from seen_in(*request[ASKED])

    def _waiting(self) -> Iterator[tuple[Request, Wake]]:
        """Yield the waiting requests, except those that finish meanwhile."""
        yield from filter(None, map(self._admitted.get, list(self._admitted)))
        for key, parked in list(self._parked.items()):
            for wake in list(parked.requests):
                if self._parked.get(key) is parked and wake in parked.requests:
                    request = parked.requests[wake][0].request
                    yield request, partial(self._wake, key, wake)

    async def follow_tokens(self, gate: Gate, lane: Lane) -> None:
        """Wake the clients whose permissions have changed, until cancelled."""
        swept = None
        while True:
            await asyncio.sleep(CHECK_TOKENS_S)
            if swept is gate.tokens:
                continue
            swept = gate.tokens
            for request, wake in self._waiting():
                try:
                    if judge_again(request):
                        wake()
                except RegistryError:
                    # Wake the request, which will then raise the same error.
                    wake()
                await lane.pause()

    async def hold[T](
        self, request: web.Request, waiting: asyncio.Future[T]
    ) -> T | None:
        """Wait for the future ``waiting``, and return its result.

        Meanwhile, the request counts as a watcher. If the client disconnects or its
        permissions change, the future is cancelled, and the result is None.

        One change can wake thousands of requests. So before this method returns, the
        request also waits for its turn in a queue.

        Raises TooManyWatchers, or any error that ``judge_again`` raises.
        """
        try:
            with self.admitted(request, CancelWhenLost(waiting), waiting.cancel):
                if not judge_again(request):
                    await asyncio.wait((waiting,))
        finally:
            is_cancelled = waiting.cancel() or waiting.cancelled()
        await wait_for_turn(self._queue, cast(ApiProtocol, request.protocol))
        judge_again(request, may_have_expired=True)
        return None if is_cancelled else waiting.result()

    def park(self, request: Request, held: Held, wake: Wake) -> Callable[[], None]:
        """Call ``wake`` when a request must be handled again. Raises TooManyWatchers.

        Return a function that ends the wait without calling ``wake``.
        """
        watcher = self._admit(request)
        key, now_s = held.key, self._loop.time()
        if (parked := self._parked.get(key)) is None:
            parked = self._parked[key] = _Parked(held.change(), {})
            wake_up = self._start_race if held.is_race else self._wake_all
            parked.change.add_done_callback(partial(wake_up, key))
        request[WAS_HELD] = True
        until_s = request.get(_UNTIL_S, now_s + held.wait_s)
        if self._is_closed:
            until_s = min(until_s, now_s + LATE_WAIT_S)
        request[_UNTIL_S] = until_s
        timer = self._loop.call_at(until_s, self._time_out, key, wake)
        parked.requests[wake] = (watcher, timer)
        return partial(self._remove, key, wake)

    async def sit_out(self, request: web.Request, held: Held) -> None:
        """Wait until a blocking query must be handled again.

        This is the form of ``park`` for requests that aiohttp handles. If the client
        disconnects, the calling task is cancelled.
        """
        connection, woken = cast(ApiProtocol, request.protocol), asyncio.Event()
        leave = self.park(request, held, woken.set)
        lost = CancelWhenLost(cast(asyncio.Task[None], asyncio.current_task()))
        try:
            with connection.listened_by(lost, is_watching=True):
                await woken.wait()
        finally:
            leave()
        await wait_for_turn(self._queue, connection)

    def close(self) -> None:
        """End the wait of all parked requests, because this replica is stopping."""
        self._is_closed = True
        for key, parked in list(self._parked.items()):
            for wake in list(parked.requests):
                self._time_out(key, wake)

    def _admit(self, request: Request) -> _Watcher:
        user, watcher = self.claim(request), _Watcher(request)
        if why := self._held.refusal(user, self._limit):
            raise TooManyWatchers(
                f"{self.count} streams and blocking queries fill this replica, and"
                f" {why}; close unused ones, or watch another replica"
            )
        self._held.put(user, watcher)
        return watcher

    def _start_race(self, key: Hashable, change: asyncio.Future[None]) -> None:
        """Wake the requests that wait for a lock, giving one of them a head start.

        If all requests were woken together, the losers would just slow the winner down.
        With a head start, the other requests mostly find that the lock is already
        taken, and do not try to acquire it. The first request is chosen at random, so
        that no client always loses.
        """
        parked = self._parked.get(key)
        if parked is not None and parked.change is change:
            waiting = list(parked.requests)
            is_crowd = len(waiting) >= CROWD
            for wake in [self._random.choice(waiting)] if is_crowd else waiting:
                self._wake(key, wake)
            if parked.requests:
                self._loop.call_later(HEAD_START_S, self._wake_all, key, change)

    def _wake_all(self, key: Hashable, change: asyncio.Future[None]) -> None:
        parked = self._parked.get(key)
        if parked is not None and parked.change is change:
            del self._parked[key]
            for wake, (watcher, timer) in parked.requests.items():
                self._held.remove(watcher)
                timer.cancel()
                wake()

    def _time_out(self, key: Hashable, wake: Wake) -> None:
        self._parked[key].requests[wake][0].request[HAS_WAITED] = True
        self._wake(key, wake)

    def _wake(self, key: Hashable, wake: Wake) -> None:
        self._remove(key, wake)
        wake()

    def _remove(self, key: Hashable, wake: Wake) -> None:
        parked = self._parked.get(key)
        if parked is not None and wake in parked.requests:
            watcher, timer = parked.requests.pop(wake)
            self._held.remove(watcher)
            timer.cancel()
            if not parked.requests:
                del self._parked[key]
                parked.change.cancel()

    def counters(self) -> dict[str, float]:
        """Return the values of the metrics."""
        return {"registry_watchers": self.count}


def _watched(watcher: _Watcher) -> Filler:
    request = watcher.request
    if ASKED in request:
        for (name, *_), _ in seen_in(*request[ASKED]):
            if name != EVERYTHING:
                return "services", name
    if key := request.match_info.get("key"):
        return "keys", key
    return "address", named_address(request.headers) or request.remote or ""
