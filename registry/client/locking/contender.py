"""Waits for one grant of a lock, keeps it alive, and releases it.

    PUT --409--> wait until the lock is free --> PUT --200--> renew ... --> DELETE

A *contender* is one attempt to get and hold a lock. Each contender has its own id, so a
delayed request cannot release a later grant of the same lock.

Only ``release`` frees a lock before its TTL ends, because only the code that calls
``release`` knows that the work has stopped. The other methods merely tell the holder to
stop, and end the renewals.
"""

import asyncio
import logging
import math
import os
import socket
import uuid
from collections.abc import Callable, Coroutine, Sequence
from contextlib import suppress
from typing import Any
from urllib.parse import quote

from registry.client.asking.asker import TRY_S
from registry.client.background import in_background
from registry.client.credentials import Rotation
from registry.client.errors import (
    ClientClosed,
    InvalidRequest,
    LockHeld,
    LockLost,
    Refused,
    RegistryError,
    Unavailable,
)
from registry.client.locking.lock import (
    GIVE_UP_SHARE,
    LAST_SHARE,
    LOOK_S,
    RENEW_SHARE,
    Lock,
)
from registry.client.locking.requests import (
    MAX_WATCH_S,
    PAUSE_S,
    LockRequests,
    LockResponse,
    is_not_held,
    path_of,
    pause,
)
from registry.client.options import number

TTL_S = 15.0
ELECTION_PREFIX = "leader:"
# How long ``release`` waits for the registry's confirmation if the lock was held. A
# contender that never got the lock waits only for PAUSE_S.
RELEASE_S = 3.0
# How long ``stop`` waits for the work to end and the lock to be released.
STOP_S = 3.0
# A candidate in an election logs a warning after its instance has been unlisted for
# this long. It does not warn at once, as most unlisted instances are just starting.
UNLISTED_S = 5.0

_log = logging.getLogger("registry.client")


class Group:
    """Lock holders and waiters that must stop when a client or registration ends."""

    def __init__(self) -> None:
        self.members: set[Contender] = set()
        # Why the group has ended; empty while it has not ended.
        self.why_ended = ""

    def end(self, why: str) -> list[asyncio.Future[None]]:
        """Stop all contenders of the group, and admit no more.

        Return one future per contender. The future is done when that contender's lock
        is released, or after STOP_S at the latest.
        """
        self.why_ended = self.why_ended or why
        return [one.stop(why) for one in tuple(self.members)]


class Contender:
    """Waits for a lock, renews it while it is held, and releases it.

    Call ``acquire`` until it succeeds. Always call ``release`` at the end, even if
    ``acquire`` never succeeded.
    """

    def __init__(
        self,
        requests: LockRequests,
        name: str,
        *,
        ttl_s: float | None = TTL_S,
        holder: str = "",
        service_id: str = "",
        address: Callable[[], str] = str,
        on_change: Callable[[Lock], None] = lambda _lock: None,
        groups: Sequence[Group] = (),
    ) -> None:
        """Prepare to ask for the lock ``name``. Raises InvalidRequest.

        ``on_change`` is called on the event loop after each renewal, and when the lock
        is lost. If it raises an exception, the lock is lost.

        In an election, ``service_id`` is the id of the candidate's registration. If
        ``address()`` is not empty, the candidate leads only while that id is registered
        at that address.
        """
        _check_name(name, is_election=bool(service_id))
        self._requests = requests
        self._name = name
        self._service_id = service_id
        self._address = address
        self._path = f"{path_of(name)}/{uuid.uuid4()}"
        self._ttl_s = _seconds(ttl_s, "ttl_s", default=TTL_S)
        if math.isinf(self._ttl_s):
            raise InvalidRequest.of("ttl_s", "ttl_s must be finite")
        self._terms: dict[str, object] = {"ttl_seconds": self._ttl_s}
        if service_id:
            self._terms["service_id"] = service_id
        if holder or not service_id:
            own = f"{socket.gethostname()}, pid {os.getpid()}"
            self._terms["holder"] = str(holder or own)
        self._on_change = on_change
        self._groups = groups
        self._pid = os.getpid()
        self._lock: Lock | None = None
        # The URL of the replica that answered last.
        self._url = ""
        # True once a request for the lock may have succeeded.
        self._may_hold = False
        # Why the contender has stopped waiting and renewing; empty while it is active.
        self._why_ended = ""
        self._doubt = asyncio.Event()
        # The tasks that wait for the lock, or that renew and watch it.
        self._tasks: list[asyncio.Task[Any]] = []
        self._guard: asyncio.TimerHandle | None = None
        self._releasing: asyncio.Task[None] | None = None
        # This future is done when the attempt to release the lock has ended, or when
        # the wait for that attempt has timed out.
        self._over: asyncio.Future[None] | None = None

    async def acquire(self, wait_s: float | None = None) -> Lock:
        """Wait for the lock. Without ``wait_s``, wait forever, even through outages.

        Raises LockHeld or Unavailable once ``wait_s`` has passed. Raises Refused at
        once if the registry refuses the request. Raises ClientClosed when the client is
        closed or the registration ends.
        """
        wait_s = _seconds(wait_s, "wait_s", default=math.inf)
        for group in self._groups:
            self._why_ended = self._why_ended or group.why_ended
        if not self._why_ended:
            for group in self._groups:
                group.members.add(self)
            waiting = asyncio.create_task(self._wait(wait_s), name=f"wait {self._name}")
            self._tasks.append(waiting)
            try:
                await asyncio.wait([waiting])
            finally:
                waiting.cancel()
            if not waiting.cancelled():
                lock = waiting.result()
                if not self._why_ended:
                    self._keep(lock)
                    return lock
        why = self._why_ended or "the event loop ends"
        raise ClientClosed(f"the lock {self._name} is not taken: {why}")

    def lose(self, why: str) -> None:
        """Mark the lock as lost, which tells the holder to stop its work.

        The registry frees the lock only when ``release`` is called or the TTL expires.
        """
        if self._guard is not None:
            self._end(why)

    def stop(self, why: str) -> asyncio.Future[None]:
        """Tell the holder to stop its work, or end the wait for the lock.

        The returned future is done when the lock is released, or after STOP_S at the
        latest.
        """
        self._end(why)
        return self._over_within(STOP_S)

    async def release(self) -> None:
        """Release the lock. Call this only after the work has stopped. Never raises.

        If no replica answers soon, or if this call is cancelled, a background task
        keeps trying.
        """
        if self._pid != os.getpid():
            return
        self._on_change = lambda _lock: None
        self._end("it was released")
        self._releasing = self._releasing or asyncio.create_task(
            self._release(), name=f"release {self._name}"
        )
        within_s = PAUSE_S
        if (lock := self._lock) is not None:
            within_s = min(RELEASE_S, lock.ttl_s * LAST_SHARE - lock.age_s)
        await asyncio.wait([self._over_within(within_s)])

    async def close(self) -> None:
        """Stop trying to release the lock."""
        if self._releasing is not None:
            self._releasing.cancel()
            await asyncio.wait([self._releasing])

    # -- waiting

    async def _wait(self, wait_s: float) -> Lock:
        clock = self._requests.clock
        until_s, within_s = clock() + wait_s, math.inf
        queue, is_first = self._requests.queue(self._name, self._service_id), False
        waiter = _Waiter(self._requests, self._name, self._ttl_s)
        try:
            while True:
                try:
                    return await self._take(within_s)
                except RegistryError as error:
                    left_s, refusal = until_s - clock(), error
                    if left_s <= 0 or not waiter.goes_on_after(error):
                        raise
                with suppress(TimeoutError):
                    async with asyncio.timeout(None if math.isinf(left_s) else left_s):
                        is_first = is_first or await queue.acquire()
                        await waiter.wait_after(refusal)
                within_s = max(TRY_S, until_s - clock())
        finally:
            if is_first:
                queue.release()

    async def _take(self, within_s: float) -> Lock:
        # A slow response can use up so much of the TTL that the lock is not safe to
        # use. In that case, send the same request once more, which renews the lock.
        for limit_s in (within_s, TRY_S):
            may_hold, self._may_hold = self._may_hold, True
            query = f"?address={quote(own)}" if (own := self._address()) else ""
            try:
                shown, self._url, sent_s = await self._requests.take(
                    self._path + query, self._terms, within_s=limit_s
                )
            except Refused, ClientClosed:
                self._may_hold = may_hold
                raise
            lock = Lock(
                self._name,
                shown.fence,
                ttl_s=shown.ttl_seconds,
                sent_s=sent_s,
                clock=self._requests.clock,
            )
            if lock.age_s < lock.ttl_s * GIVE_UP_SHARE / 2:
                return lock
        raise Unavailable(
            f"the registry took {lock.age_s:.1f} s to answer, which is too long for a"
            f" lock with a TTL of {self._ttl_s:g} s"
        )

    # -- holding

    def _keep(self, lock: Lock) -> None:
        self._lock = lock
        self._tasks = [
            in_background(self._safely(work, lock), name=f"keep {self._name}")
            for work in (self._renew, self._watch)
        ]
        self._look_later(lock)

    def _look_later(self, lock: Lock) -> None:
        # Check again soon whether the lock is still valid. Use a timer for this, not a
        # task. If the event loop was blocked for a while, the timer runs before the
        # holder's work resumes.
        self._guard = asyncio.get_running_loop().call_later(
            min(lock.valid_for_s, LOOK_S), self._look, lock
        )

    def _look(self, lock: Lock) -> None:
        if lock.is_held:
            self._look_later(lock)
        else:
            self._lose_and_log(lock, "it was not renewed in time")

    async def _safely(
        self, work: Callable[[Lock], Coroutine[Any, Any, None]], lock: Lock
    ) -> None:
        try:
            await work(lock)
        except Exception as error:
            _log.exception("Keeping the lock %s failed unexpectedly", self._name)
            self.lose(f"the client has failed with {type(error).__name__}")

    async def _renew(self, lock: Lock) -> None:
        while True:
            with suppress(TimeoutError):
                async with asyncio.timeout(lock.ttl_s * RENEW_SHARE - lock.age_s):
                    await self._doubt.wait()
            self._doubt.clear()
            if not lock.is_held:
                return
            try:
                shown, self._url, sent_s = await self._insist("POST", lock.not_renewed)
            except (Refused, ClientClosed) as error:
                why = error.detail if isinstance(error, Refused) else str(error)
                why = why.replace(f"the lock {self._name} ", "it ", 1)
                return self._lose_and_log(lock, why)
            if shown.fence != lock.fence:
                return self._lose_and_log(lock, "it has ended, and was granted again")
            lock.renewed(sent_s)
            if lock.is_held:
                self._on_change(lock)

    async def _watch(self, lock: Lock) -> None:
        """Watch the lock, to notice at once if the registry takes it away.

        That happens if an operator breaks the lock, or if the holder's instance is
        drained. When this method sees the lock change, it does not declare the lock
        lost. It only triggers a renewal, and the response to that renewal decides
        whether the lock is lost.
        """
        async with self._requests.watches_of_holders:
            while True:
                with suppress(RegistryError):
                    await self._requests.until(
                        self._name,
                        lambda s: (s.state, s.fence) != ("held", lock.fence),
                        MAX_WATCH_S,
                    )
                    self._doubt.set()
                await pause()

    async def _insist(
        self, method: str, on_failure: Callable[[str], None]
    ) -> LockResponse:
        return await self._requests.insist(
            method,
            self._path,
            first_url=self._url,
            ttl_s=self._ttl_s,
            on_failure=on_failure,
        )

    # -- ending

    def _lose_and_log(self, lock: Lock, why: str) -> None:
        self.lose(why)
        try:
            lock.check()
        except LockLost as error:
            _log.warning("The work must stop, as %s", error)

    def _end(self, why: str) -> None:
        if self._why_ended:
            return
        self._why_ended = why or "it was given up"
        for task in self._tasks:
            task.cancel()
        if self._lock is not None and self._guard is not None:
            self._guard.cancel()
            self._lock.lose(why)
            try:
                self._on_change(self._lock)
            except Exception:
                _log.exception("The holder of %s could not be stopped", self._name)

    def _over_within(self, seconds: float) -> asyncio.Future[None]:
        loop = asyncio.get_running_loop()
        over = self._over = self._over or loop.create_future()
        timer = loop.call_later(seconds, self._set_over)
        over.add_done_callback(lambda _: timer.cancel())
        return over

    def _set_over(self) -> None:
        if self._over is not None and not self._over.done():
            self._over.set_result(None)

    async def _release(self) -> None:
        is_released = not self._may_hold
        try:
            if not is_released:
                await self._send_release()
                is_released = True
        except (RegistryError, TimeoutError) as error:
            is_released = isinstance(error, Refused) and is_not_held(error)
        except Exception:
            _log.exception("Releasing the lock %s failed unexpectedly", self._name)
        finally:
            if self._lock is not None and not is_released:
                _log.warning(
                    "The lock %s is not released; it ends by its TTL", self._name
                )
            for group in self._groups:
                group.members.discard(self)
            self._set_over()

    async def _send_release(self) -> None:
        """Send the release. If the lock was held, keep trying throughout an outage.

        The lock's TTL does not run during an outage of the registry. So without a
        release, the lock would still be held after the outage.
        """
        try:
            async with asyncio.timeout(self._ttl_s):
                await self._insist("DELETE", lambda _failure: None)
        except TimeoutError:
            # Only a contender that held the lock keeps trying after a whole TTL. The
            # others give up, because a long outage can produce any number of contenders
            # that never got the lock.
            if self._lock is None:
                raise
            await self._requests.release_late(self._path, self._ttl_s)


class _Waiter:
    """Waits between two requests for a lock, and logs each unusual refusal once."""

    def __init__(self, requests: LockRequests, name: str, ttl_s: float) -> None:
        self._requests = requests
        self._name = name
        self._ttl_s = ttl_s
        self._logged: set[str] = set()
        self._rotation = Rotation()
        # The start of the period in which we do not yet warn that a candidate's
        # instance is unlisted. The period lasts ``UNLISTED_S``. It starts when this
        # waiter is created, and again after each wait for another client to free the
        # lock.
        self._usual_s = requests.clock()
        # The pause before the next try to get the lock. It is normally 0. It grows as
        # long as our reads say that the lock is free, although our requests for the
        # lock are refused.
        self._pause_s = 0.0

    def goes_on_after(self, error: RegistryError) -> bool:
        if isinstance(error, LockHeld):
            self._rotation.accepted()
        elif isinstance(error, Refused) and error.code == "unknown_token":
            return self._rotation.may_be_under_way()
        return error.retry_safe

    async def wait_after(self, error: RegistryError) -> None:
        code = error.code if isinstance(error, Refused) else ""
        if isinstance(error, LockHeld) and code != "not_listed":
            await asyncio.sleep(self._pause_s)
            has_waited = await self._until_free()
            self._pause_s = (
                0.0 if has_waited else min(PAUSE_S, self._pause_s * 2 + 1e-3)
            )
            self._usual_s = self._requests.clock()
            self._logged.clear()
            return
        is_recent = self._requests.clock() < self._usual_s + UNLISTED_S
        if code not in self._logged and not (code == "not_listed" and is_recent):
            self._logged.add(code)
            _log.warning("Still waiting for the lock %s: %s", self._name, error)
        # An unlisted instance cannot win an election, and one drain can unlist
        # thousands of candidates. To spare the registry, unlisted candidates do not
        # poll while another instance leads: they wait until the lock is free.
        if code != "not_listed" or not await self._until_free():
            await pause()

    async def _until_free(self) -> bool:
        return await self._requests.until_free(self._name, self._ttl_s)


def _check_name(name: object, *, is_election: bool) -> None:
    """Reject names that cannot be sent safely; the registry validates the rest."""
    if not isinstance(name, str) or not name.strip(".") or not name.isprintable():
        raise InvalidRequest.of("name", f"{name!r} is not the name of a lock")
    if name.startswith(ELECTION_PREFIX) and not is_election:
        raise InvalidRequest.of(
            "name",
            f"{name} is the lock of an election, which only a registered instance can"
            " hold: use its leading(), or `registry run --elect`",
        )


def _seconds(value: object, field: str, *, default: float) -> float:
    seconds = default if value is None else number(value, float, field)
    if not seconds >= 0:
        raise InvalidRequest.of(field, f"{field} must be 0 or more, not {value!r}")
    return seconds
