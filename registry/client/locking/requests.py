"""Sends the HTTP requests for all locks of one client.

A holder's renewals and releases must arrive in time, whatever else the client does. So
they have their own connections, are not limited by the retry budget, and are hedged: if
a replica is slow, the same request also goes to the next replica.

Each blocking read takes a connection, so the number of blocking reads is limited.
Waiters for the same lock form a queue, and only the first waiter keeps asking the
registry.
"""

import asyncio
import itertools
import random
import weakref
from collections.abc import Callable, Container
from typing import NamedTuple
from urllib.parse import quote

import msgspec

from registry.client.asking.asker import Asker, decoded, now_s
from registry.client.errors import ClientClosed, Refused, RegistryError
from registry.client.locking.lock import steady_s
from registry.support.backoff import jittered

# The maximum number of blocking reads with which one client watches the locks that it
# holds. Reads for the locks that it waits for have a separate limit of the same size.
MAX_WATCHES = 64
# The bounds for how long one blocking read of a lock waits for a change. A client that
# wants a lock lets each read wait for the lock's TTL, within these bounds.
#
# If the replica hangs, the client notices that only when the read times out, 3 s after
# the read should have returned. So the client may get the lock about one TTL late. The
# holder of a lock is not affected by a hanging read, because its renewals also tell it
# when the lock is lost.
MIN_WATCH_S, MAX_WATCH_S = 5.0, 30.0
# The mean pause before the next try to get a lock. It applies after a failure, and
# while a candidate in an election waits for its instance to be listed.
PAUSE_S = 0.5
# A replica gets HEDGE_SHARE of the TTL to respond, but at least MIN_HEDGE_S and at most
# MAX_HEDGE_S. After that time, the request is also sent to the next replica.
HEDGE_SHARE, MIN_HEDGE_S, MAX_HEDGE_S = 1 / 16, 0.2, 1.0
# During an outage, the release of a lock is retried in the background even after the
# lock's TTL has passed. One client keeps at most MAX_LATE such releases pending, sends
# requests for at most MAX_LATE_ASKING of them at a time, and abandons each after
# LATE_S. A lock that is not released expires by its TTL.
MAX_LATE, MAX_LATE_ASKING, LATE_S = 1_000, 4, 86_400.0
# These HTTP statuses end the background retries of a lock's release (see
# ``release_late``). They show that the registry is up again, so the lock will expire by
# its TTL.
_DENIED = (401, 403, 405)


class Shown(msgspec.Struct):
    """The registry's description of a lock, reduced to what the client uses."""

    state: str
    fence: int = 0
    ttl_seconds: float = 0.0


class LockResponse(NamedTuple):
    """A replica's response to a write, and when that write was sent."""

    shown: Shown
    url: str
    sent_s: float


class LockRequests:
    """Sends the lock requests of one client. It belongs to one event loop."""

    def __init__(self, asker: Asker, clock: Callable[[], float] = steady_s) -> None:
        self.clock = clock
        self.watches_of_holders = asyncio.Semaphore(MAX_WATCHES)
        self._watches_of_waiters = asyncio.Semaphore(MAX_WATCHES)
        # The error ``upgrade_pending`` lasts until an operator finalizes the upgrade,
        # so it is raised at once instead of being retried.
        self._asker = asker.sibling(final_code="upgrade_pending")
        self._queues = weakref.WeakValueDictionary[tuple[str, str], asyncio.Lock]()
        self._late = 0
        self._late_turns = asyncio.Semaphore(MAX_LATE_ASKING)

    async def take(self, path: str, terms: object, *, within_s: float) -> LockResponse:
        """Ask for a lock, within the client's timeout. Raises RegistryError."""
        sent_s, within_s = self.clock(), min(within_s, self._asker.timeout_s)
        try:
            answer = await self._asker.write("PUT", path, terms, timeout_s=within_s)
        except Refused as error:
            if error.code not in ("not_found", "method_not_allowed"):
                raise
            raise Refused(
                "this registry has no locks: upgrade all replicas to a version after"
                f" 0.3.0, and run `registry upgrade finalize`. It said: {error.detail}",
                code=error.code,
                status=error.status,
            ) from None
        return LockResponse(decoded(answer, Shown), answer.url, sent_s)

    async def insist(
        self,
        method: str,
        path: str,
        *,
        first_url: str,
        ttl_s: float,
        on_failure: Callable[[str], None] = lambda _failure: None,
        final_statuses: Container[int] = (),
    ) -> LockResponse:
        """Send a renewal or a release to one replica after another, until it succeeds.

        There is no timeout here, so the caller must set one. Raises Refused if the lock
        is not held, or if a response has one of the ``final_statuses``. Raises
        ClientClosed if the client is closed.
        """

        async def ask(url: str) -> LockResponse | RegistryError:
            sent_s = self.clock()
            try:
                answer = await self._asker.write_at(url, method, path)
                return LockResponse(decoded(answer, Shown), url, sent_s)
            except RegistryError as error:
                return error

        hedge_s = min(MAX_HEDGE_S, max(MIN_HEDGE_S, ttl_s * HEDGE_SHARE))
        replicas = self._asker.replicas
        if not first_url or now_s() < replicas.moved_s + ttl_s:
            first_url = replicas.choose(now_s())[0]
        tries: set[asyncio.Task[LockResponse | RegistryError]] = set()
        turns = itertools.count()
        try:
            while True:
                turn, began_s, urls = next(turns), now_s(), replicas.urls
                first = urls.index(first_url) if first_url in urls else 0
                tries.add(asyncio.create_task(ask(urls[(first + turn) % len(urls)])))
                done, tries = await asyncio.wait(
                    tries, timeout=hedge_s, return_when=asyncio.FIRST_COMPLETED
                )
                failure = "no replica has answered"
                for result in [one.result() for one in done]:
                    if isinstance(result, LockResponse):
                        return result
                    if isinstance(result, ClientClosed) or is_not_held(result):
                        raise result
                    if isinstance(result, Refused) and result.status in final_statuses:
                        raise result
                    failure = str(result)
                on_failure(failure)
                if turn + 1 >= len(urls):  # All replicas have been tried, so slow down.
                    await pause(began_s + hedge_s / 2 - now_s())
        finally:
            for one in tries:
                one.cancel()

    async def release_late(self, path: str, ttl_s: float) -> None:
        """Release a lock when an outage ends. Raises RegistryError or TimeoutError."""
        if self._late >= MAX_LATE:
            raise TimeoutError
        self._late += 1
        try:
            async with asyncio.timeout(LATE_S), self._late_turns:
                await self.insist(
                    "DELETE", path, first_url="", ttl_s=ttl_s, final_statuses=_DENIED
                )
        finally:
            self._late -= 1

    async def until(
        self, name: str, is_wanted: Callable[[Shown], bool], wait_s: float
    ) -> bool:
        """Watch a lock with blocking reads until ``is_wanted`` accepts its state.

        Return True if this had to wait, and False if the lock was in that state from
        the start. Raises RegistryError.
        """
        index = 0
        while True:
            path = f"{path_of(name)}?index={index}&wait={wait_s:g}s"
            answer = await self._asker.read(path, waits_s=wait_s if index else 0.0)
            if is_wanted(decoded(answer, Shown)):
                return bool(index)
            if answer.index in (0, index):
                # If the lock's index is unchanged, the read may have returned without
                # blocking, for example because a proxy answered it. Pause, to avoid a
                # busy loop.
                await pause(0.01 if index else PAUSE_S)
            index = answer.index

    async def until_free(self, name: str, ttl_s: float) -> bool:
        """Wait until the lock is free; return False if it was free from the start.

        After an error, or if MAX_WATCHES blocking reads are already open, just pause
        and return True, so that the caller tries again.
        """
        if self._watches_of_waiters.locked():
            await pause(MIN_WATCH_S)
            return True
        try:
            async with self._watches_of_waiters:
                wait_s = min(MAX_WATCH_S, max(MIN_WATCH_S, ttl_s))
                return await self.until(name, lambda s: s.state == "free", wait_s)
        except RegistryError:
            await pause()
            return True

    def queue(self, name: str, service_id: str) -> asyncio.Lock:
        """Return the mutex at which this client's waiters for a lock queue up.

        Only the waiter that holds the mutex keeps asking the registry for the lock.
        """
        return self._queues.setdefault((name, service_id), asyncio.Lock())


def path_of(name: str) -> str:
    """Return the path of a lock in the registry's API."""
    return f"/locks/{quote(name, safe=':')}"


def is_not_held(error: RegistryError) -> bool:
    """True if the registry responded that this contender does not hold the lock."""
    return isinstance(error, Refused) and error.code == "lock_not_held"


async def pause(mean_s: float = PAUSE_S) -> None:
    """Sleep for a random time, so that contenders do not ask at the same moment."""
    await asyncio.sleep(jittered(mean_s, random.random))
