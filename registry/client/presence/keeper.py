"""Keeps one registration alive, also through outages of the registry.

    from                       to            when
    registering                registered    the registry has acknowledged it
    registered                 unreachable   a heartbeat has failed
    unreachable                registered    a heartbeat was acknowledged
    registered, unreachable    registering   404: the registry has lost it
    registered, unreachable    registering   this machine has another address
    any                        left          ``leave`` has taken it off the list

The registration keeps its id when it is registered again. After ``leave`` has
deregistered the instance, the service has ``drain_s`` seconds to serve callers that
still have an older list.

`leave` may be called at any time, also while `start` waits for the registry.
"""

import asyncio
import logging
import math
import os
import random
from collections.abc import Awaitable, Callable
from contextlib import suppress
from enum import StrEnum
from functools import lru_cache
from typing import Any, Protocol, TypeVar
from urllib.parse import quote, urlencode, urlsplit

import msgspec

from registry.client.asking.asker import Asker, now_s
from registry.client.asking.caller import unnoted
from registry.client.background import in_background
from registry.client.decoding import UNREADABLE, decode
from registry.client.errors import (
    ClientClosed,
    Refused,
    RegistryError,
    Unavailable,
    UnknownServiceId,
)
from registry.client.locking.block import LockBlock
from registry.client.locking.contender import ELECTION_PREFIX, TTL_S, Contender, Group
from registry.client.locking.lock import Lock
from registry.client.locking.locks import Locks
from registry.client.presence.claim import Claim
from registry.client.presence.crashes import crash_of, fatal_error
from registry.client.presence.hosts import OwnHost
from registry.client.presence.listeners import is_reached_at, listening_hosts
from registry.client.presence.switch import off_notice
from registry.support.backoff import Backoff
from registry.support.names.addresses import canonical_host, host_port

# Timeout for the deregistration. If the deregistration fails, the lease expires
# instead. If the first registration is still in flight, up to half of this time is
# spent waiting for that registration.
LEAVE_S = 3.0
# If the instance is its service's elected leader, the deregistration waits up to this
# many seconds for the leader's work to stop. This wait is part of LEAVE_S.
HAND_OVER_S = 1.0
MIN_TRY_S = 0.5
# During an outage, a heartbeat's timeout is PATIENT_SHARE of the heartbeat interval,
# but at least PROBE_S. That is long enough for a replica that is short of CPU, and
# short enough for a second try before the lease ends.
PROBE_S, PATIENT_SHARE = 1.0, 0.6
# A heartbeat is due after this fraction of the TTL. The docstring of ``Renewal``
# explains the jitter, the early first heartbeat and the pauses after failures.
SHARE = 1 / 3
JITTER = 0.15
FIRST_S = 1.0
FIRST_PAUSE_S = 0.1
MAX_PAUSE_S = 1.0
# The heartbeat interval of a permanent registration. There is no lease to renew, but
# the client must notice if the cluster has lost its data, and must then register again.
PERMANENT_S = 60.0
# Once every LOOK_EVERY heartbeats, the client checks whether another process has
# registered under the same id. With the default TTL, that is once a minute.
LOOK_EVERY = 12
LOOK_S = 1.0

T_co = TypeVar("T_co", covariant=True)

_log = logging.getLogger("registry.client")


class RegistrationStatus(StrEnum):
    """The state of a registration, as far as this process knows."""

    # The client keeps trying to register. Either the registry has not yet acknowledged
    # the registration at this address, or it has lost the registration.
    REGISTERING = "registering"
    REGISTERED = "registered"
    # No heartbeat was acknowledged recently, so the registration may have expired.
    # Either no replica accepts heartbeats, or this process is too busy to send them.
    UNREACHABLE = "unreachable"
    LEFT = "left"
    # SERVICE_REGISTRY_REGISTER has turned registration off, so nothing is sent.
    OFF = "off"


class Registered(Protocol):
    """A registration that the library keeps alive. It may be used from any thread."""

    @property
    def service_id(self) -> str:
        """The id, which stays the same when the instance is registered again."""

    @property
    def host(self) -> str:
        """The host under which the instance is registered; empty until it is known."""

    @property
    def port(self) -> int:
        """The port under which the instance is registered."""

    @property
    def status(self) -> RegistrationStatus:
        """The state of the registration."""

    # How long the instance keeps serving after it has deregistered.
    drain_s: float

    def report(self, status: str, note: str = "") -> None:
        """Report ``healthy`` or ``unhealthy``, now and with each heartbeat."""

    def report_check(self, check: str, status: str, note: str = "") -> None:
        """Report ``healthy``, ``warning`` or ``unhealthy`` for a TTL check.

        The library does not repeat the report. The check fails unless the program
        reports again within the check's own TTL.
        """

    def leading(
        self, *, ttl_s: float = TTL_S, wait_s: float | None = None
    ) -> LockBlock:
        """Wait until this instance is its service's leader, and lead during the block.

        Leadership is a lock: see the client's ``lock``. Only a listed instance can hold
        the lock, and the holder gets the tag ``leader``. When the registration ends,
        the leader gets LockLost and releases the lock, and a candidate that is still
        waiting gets ClientClosed.
        """


class Kept(Registered, Protocol[T_co]):
    """The result of ``keep_registered``."""

    def close(self) -> T_co:
        """Deregister, and wait for ``drain_s``. With AsyncRegistry, await this."""


class Renewal:
    """Decides when a registration sends its next heartbeat. It does no I/O.

        sent --acknowledged--> a third of the TTL (and up to 15 % more) --> sent
          |
          +--failed--> again after 0.1 s, 0.2 s … 1 s --> sent

    An interval of a third of the TTL leaves time to retry lost heartbeats. The jitter
    spreads out the heartbeats of services that registered at the same time. Jitter only
    lengthens the interval, so an idle client sends at most one request per third of the
    TTL.

    The first heartbeat is sent early, after FIRST_S. The registry needs that heartbeat
    to detect crash loops: without a heartbeat, a program that keeps being killed and
    restarted looks like a client that just keeps registering.
    """

    def __init__(self, ttl_s: float, random: Callable[[], float]) -> None:
        """``ttl_s`` is 0 for a permanent registration. ``random`` returns [0, 1)."""
        self.interval_s = ttl_s * SHARE if ttl_s else PERMANENT_S
        self._expires = bool(ttl_s)
        self._random = random
        longest_s = min(MAX_PAUSE_S, self.interval_s)
        self._backoff = Backoff(FIRST_PAUSE_S, longest_s, random)
        # During an outage, this is the longest that the client waits for a heartbeat's
        # response. It also limits the backoff from a replica that drops new
        # connections.
        self.patience_s = max(PROBE_S, self.interval_s * PATIENT_SHARE)

    def acknowledged(self, sent_s: float) -> float:
        """Return when the next heartbeat is due, on the same clock as ``sent_s``."""
        self._backoff.reset()
        return sent_s + self.interval_s * (1 + JITTER * self._random())

    def registered(self, sent_s: float) -> float:
        """Return when the first heartbeat is due after a process has registered.

        That is after FIRST_S at the latest, unless the registration is permanent.
        """
        due_s = self.acknowledged(sent_s)
        return min(due_s, sent_s + FIRST_S) if self._expires else due_s

    def failed(self, now_s: float, *, is_refused: bool) -> float:
        """Return when to retry a failed heartbeat.

        That is after a backoff, or after a full interval if the registry refused the
        heartbeat.
        """
        if is_refused:
            return self.acknowledged(now_s)
        return now_s + self._backoff.next_s()


class Keeper:
    """Keeps one registration alive until ``leave`` is called.

    Invariant: only two tasks register and renew: ``_first``, and after it ``_keeper``.
    ``leave`` ends both tasks before it deregisters.
    """

    # A function that deregisters, and then waits for ``drain_s``. It is set by
    # ``keep_registered``, because only the client knows whether the function must block
    # or return an awaitable.
    close: Callable[[], Any]

    def __init__(
        self,
        asker: Asker,
        claim: Claim,
        *,
        own_host: OwnHost | None,
        is_id_given: bool,
        drain_s: float,
        drain: Callable[[float], Awaitable[None]],
        locks: Locks,
    ) -> None:
        """Prepare a registration, without sending anything.

        ``own_host`` finds this machine's address; it is None if the program gave a
        host. ``is_id_given`` is True if the program chose the id, in which case other
        processes may use the same id.
        """
        self.claim = claim
        self._status = RegistrationStatus.REGISTERING
        self._asker = asker
        self._locks = locks
        self._candidates = Group()
        self._own_host = own_host
        self.is_id_given = is_id_given
        self._rivals = Rivals(asker) if is_id_given else None
        # The local addresses on which the service's port was last seen listening. If
        # the client looks again and finds no such address, it keeps the old set.
        self._listening: set[str] = set()
        self.drain_s = drain_s
        self._drain = drain
        self._renewal = Renewal(claim.ttl_seconds or 0.0, random.random)
        asker.replicas.longest_dropped_s = min(
            asker.replicas.longest_dropped_s, self._renewal.patience_s
        )
        self._report: dict[str, str] | None = None
        # ``_checks`` has the last report for each TTL check. ``_unsent`` has the ids of
        # the checks whose last report has not been sent yet.
        self._checks: dict[str, dict[str, str]] = {}
        self._unsent: set[str] = set()
        # True if the current outage has already been logged.
        self._is_logged = False
        self._was_registered = False
        self._due_s = 0.0
        # When the registration's lease ends, counted from the last acknowledged
        # heartbeat.
        self._listed_until_s = math.inf
        self._wake = asyncio.Event()
        self._first: asyncio.Task[None] | None = None
        self._keeper: asyncio.Task[None] | None = None
        self._leaving: asyncio.Task[None] | None = None
        self._crash = ""
        # True if another Keeper has taken over the service id. ``leave`` must then not
        # deregister that id.
        self.is_replaced = False
        # The exception that was already being handled when the registration began. It
        # does not count as a crash. If the event loop was started in an ``except``
        # block, ``sys.exception()`` returns that exception for as long as the loop
        # runs.
        self._earlier_error: BaseException | None = None
        self._loop = asyncio.get_running_loop()
        self._pid = os.getpid()

    def __repr__(self) -> str:
        return (
            f"<{self.claim.name} at {self.host or '?'}:{self.port},"
            f" {self.service_id}: {self.status}>"
        )

    @property
    def service_id(self) -> str:
        """See Registered."""
        return self.claim.service_id

    @property
    def host(self) -> str:
        """See Registered."""
        return self.claim.host

    @property
    def port(self) -> int:
        """See Registered."""
        return self.claim.port

    @property
    def status(self) -> RegistrationStatus:
        """See Registered."""
        is_over = self._loop.time() > self._listed_until_s
        if is_over and self._status is RegistrationStatus.REGISTERED:
            # The event loop is or was blocked, so no heartbeat was sent in time.
            return RegistrationStatus.UNREACHABLE
        return self._status

    @property
    def index(self) -> int:
        """The Raft index that a read must wait for to see this client's writes."""
        return self._asker.writes.min_index

    @property
    def leaves_within_s(self) -> float:
        """The longest time that ``leave`` takes."""
        return LEAVE_S + self.drain_s

    async def start(self, *, timeout_s: float) -> None:
        """Register, and start the heartbeats. Raises Refused.

        If no replica answers in time, the service starts anyway, and is registered as
        soon as a replica responds: an outage of the registry must not stop services.
        """
        name = f"keep {self.claim.name}"
        if self._leaving is None:
            self._first = asyncio.create_task(self._try_first(timeout_s), name=name)
            await asyncio.wait([self._first])
            if not self._first.cancelled():
                self._first.result()
        if self._leaving is None:
            self._keeper = in_background(self._keep(), name=name)
        else:
            # ``leave`` was called meanwhile. Wait for it to finish before returning,
            # because the program might block the event loop afterwards.
            await self.leave()

    def stay_off(self) -> None:
        """Mark the registration as turned off. Call this instead of ``start``.

        The Keeper then sends nothing to the registry, not even a deregistration.
        """
        self._status = RegistrationStatus.OFF
        # Programs build URLs from the registration's ``host``, so it needs a value even
        # though nothing is registered.
        self.claim = msgspec.structs.replace(self.claim, host=self.host or "127.0.0.1")

    def report(self, status: str, note: str = "") -> None:
        """See Registered."""
        self._report = {"status": status, "note": note}
        if self._takes_reports():
            self._loop.call_soon_threadsafe(self.wake)

    def report_check(self, check: str, status: str, note: str = "") -> None:
        """See Registered."""
        if self._takes_reports():
            report = {"check": check, "status": status, "note": note}
            self._loop.call_soon_threadsafe(self._add_report, report)

    def leading(
        self, *, ttl_s: float = TTL_S, wait_s: float | None = None
    ) -> LockBlock:
        """See Registered."""
        name = str(self.claim.name).strip()

        def candidate(locks: Locks, on_change: Callable[[Lock], None]) -> Contender:
            if self._pid != os.getpid():
                raise ClientClosed(
                    f"only the process that has registered {name} can lead"
                )
            if self._status is RegistrationStatus.OFF:
                raise Refused(
                    f"{off_notice(name)}, so it cannot lead", code="not_listed"
                )
            return locks.contender(
                f"{ELECTION_PREFIX}{name}",
                ttl_s=ttl_s,
                service_id=self.service_id,
                address=self._candidate_address,
                on_change=on_change,
                group=self._candidates,
            )

        return LockBlock(
            "leading()", lambda: self._locks, candidate, wait_s=wait_s, is_election=True
        )

    def _candidate_address(self) -> str:
        """Return the address to send along when this instance runs for leader.

        If other processes may register under the same id, the address tells the
        registry which of them is the candidate. Otherwise no address is needed, and the
        result is "".
        """
        is_needed = self.is_id_given and self.host
        return host_port(_stored_host(self.host), self.port) if is_needed else ""

    def _takes_reports(self) -> bool:
        if self._status in (RegistrationStatus.LEFT, RegistrationStatus.OFF):
            return False
        if self._pid != os.getpid():
            _warn_of_lost_report(self._name, os.getpid())
        return self._pid == os.getpid()

    def _add_report(self, report: dict[str, str]) -> None:
        self._checks[report["check"]] = report
        self._unsent.add(report["check"])
        self.wake()

    def wake(self) -> None:
        """Send a heartbeat now."""
        self._wake.set()

    def crashed(self, cause: str) -> None:
        """Record a crash for ``leave`` to report, unless leaving has already begun."""
        if self._leaving is None:
            self._crash = self._crash or cause

    async def leave(self) -> None:
        """Give up any leadership, deregister, then wait for ``drain_s``. Never raises.

        In a forked child it does nothing: the registration belongs to the parent.
        """
        if os.getpid() != self._pid:
            return
        if self._leaving is None:
            self._leaving = asyncio.create_task(self._leave(), name="leave")
        await asyncio.shield(self._leaving)

    # -- the tasks

    async def _try_first(self, timeout_s: float) -> None:
        self._earlier_error = fatal_error()
        try:
            await self._register(timeout_s)
        except Unavailable as error:
            self._on_failure(error)

    async def _keep(self) -> None:
        while True:
            with suppress(TimeoutError):
                async with asyncio.timeout_at(self._due_s):
                    await self._wake.wait()
            # Clear the event before the heartbeat, so that a wake-up during the
            # heartbeat causes another heartbeat.
            self._wake.clear()
            try:
                await self._renew_or_register()
            except RegistryError as error:
                self._on_failure(error)
            except Exception:
                # A bug must not end this task, or the registration would expire.
                _log.exception("A heartbeat failed unexpectedly")
                self._due_s = now_s() + self._renewal.interval_s

    async def _renew_or_register(self) -> None:
        """Send a heartbeat; register again if the registry lost the registration."""
        sent_s = now_s()
        timeout_s = max(MIN_TRY_S, self._renewal.interval_s)
        if self._status is not RegistrationStatus.REGISTERED:
            timeout_s = min(timeout_s, self._renewal.patience_s)
        is_known = self._status is not RegistrationStatus.REGISTERING
        if is_known and await self._renew_in_place(timeout_s):
            self._on_acknowledged(sent_s)
            if self._rivals is not None:
                await self._rivals.look(self.claim)
        else:
            self._status = RegistrationStatus.REGISTERING
            await self._register(timeout_s)

    async def _renew_in_place(self, timeout_s: float) -> bool:
        """Send a heartbeat; return False if the instance must be registered again."""
        if self._own_host is not None:
            host = await self._find_host(self._own_host, timeout_s)
            if host != self.host:
                _log.warning(
                    "This machine's address is %s now, not %s; registering %s again",
                    host,
                    self.host,
                    self._name,
                )
                return False
        try:
            await self._renew(timeout_s)
        except UnknownServiceId:
            _log.info("The registry does not know %s; registering again", self._name)
            return False
        return True

    async def _find_host(self, own_host: OwnHost, timeout_s: float) -> str:
        """Return the address of this machine under which to register the service.

        Normally that is the address that most other machines can reach. But the service
        may not listen there, as many servers listen only on 127.0.0.1. In that case,
        prefer an address on which the service does listen, provided that the client
        also reaches a replica from that address. Then at least this machine can call
        the service.
        """
        best = await own_host.find(timeout_s=timeout_s)
        before = self._listening
        if not is_reached_at(best, before):
            self._listening = listening_hosts(self.port) or before
        listening = self._listening
        if not listening or is_reached_at(best, listening):
            return best
        if listening != before:
            _log.warning(
                "Others cannot call %s: this machine is at %s, but port %d takes"
                " connections only at %s. Make the service listen on %s",
                self.claim.name,
                best,
                self.port,
                " and ".join(sorted(listening)),
                "::" if ":" in best else "0.0.0.0",
            )
        usable = (h for h in own_host.towards_given() if is_reached_at(h, listening))
        return next(usable, best)

    async def _register(self, timeout_s: float) -> None:
        sent_s, is_first = now_s(), not self._was_registered
        if self._own_host is not None:
            host = await self._find_host(self._own_host, timeout_s)
            self.claim = msgspec.structs.replace(self.claim, host=host)
        left_s = max(MIN_TRY_S, sent_s + timeout_s - now_s())
        await self._asker.write("POST", "/register", self.claim, timeout_s=left_s)
        self._unsent.update(self._checks)
        # Send the statuses that the program has reported again, because the registry
        # has none for a new registration.
        if self._report or self._unsent:
            await self._renew(timeout_s)
        self._on_acknowledged(sent_s)
        if is_first:
            self._due_s = self._renewal.registered(sent_s)

    async def _renew(self, timeout_s: float) -> None:
        path = f"/heartbeat/{quote(self.service_id, safe='')}"
        if self._report or not self._unsent:
            await self._asker.renew(path, self._report, timeout_s=timeout_s)
        for check in sorted(self._unsent):
            report = self._checks[check]
            await self._asker.renew(path, report, timeout_s=timeout_s)
            if self._checks[check] is report:
                self._unsent.discard(check)

    def _on_acknowledged(self, sent_s: float) -> None:
        self._due_s = self._renewal.acknowledged(sent_s)
        self._listed_until_s = sent_s + (self.claim.ttl_seconds or math.inf)
        self._is_logged, self._was_registered = False, True
        if self._status is not RegistrationStatus.REGISTERED:
            _log.info("%s is registered", self._name)
            if self._own_host is not None:
                self._own_host.warn_if_doubtful(self.claim.name)
            self._status = RegistrationStatus.REGISTERED

    def _on_failure(self, error: RegistryError) -> None:
        self._due_s = self._renewal.failed(now_s(), is_refused=not error.retry_safe)
        if self._status is RegistrationStatus.REGISTERED:
            self._status = RegistrationStatus.UNREACHABLE
        if not self._is_logged:
            self._is_logged = True
            _log.warning("%s: %s; the client keeps trying", self._name, error)

    # -- leaving

    async def _leave(self) -> None:
        until_s = now_s() + LEAVE_S
        if (error := fatal_error()) is not self._earlier_error:
            self._crash = self._crash or crash_of(error)
        if stopping := self._candidates.end("its registration has ended"):
            await asyncio.wait(stopping, timeout=HAND_OVER_S)
        may_be_listed = await self._end_tasks() and not self.is_replaced
        was_listed = may_be_listed and await self._deregister(until_s)
        self._status = RegistrationStatus.LEFT
        if was_listed:
            await self._drain(self.drain_s)
        # If the instance was its service's leader, wait until its work as the leader
        # has stopped. That takes at most STOP_S, which is no longer than LEAVE_S.
        if stopping:
            await asyncio.wait(stopping)

    async def _end_tasks(self) -> bool:
        """Stop the tasks; return False if the registration was refused or not sent."""
        first = self._first
        if first is None:
            return False
        if not first.done():  # The deregistration must not overtake the registration.
            await asyncio.wait([first], timeout=LEAVE_S / 2)
        last = self._keeper or first
        last.cancel()
        await asyncio.wait([last])
        return first.cancelled() or first.exception() is None

    async def _deregister(self, until_s: float) -> bool:
        """Deregister; return True if callers may still have the instance listed."""
        was_listed = self._status is not RegistrationStatus.REGISTERING
        path = f"/deregister/{quote(self.service_id, safe='')}"
        if self._crash:
            path += f"?{urlencode({'crashed': self._crash})}"
        until = "until its lease expires" if self.claim.ttl_seconds else "permanently"
        left_s = max(MIN_TRY_S, until_s - now_s())
        try:
            await self._asker.write("DELETE", path, timeout_s=left_s)
        except UnknownServiceId:
            if self._first is not None and self._first.cancelled():
                _log.warning(
                    "%s may still be listed %s: its registration got no answer",
                    self._name,
                    until,
                )
            return False
        except RegistryError as error:
            if was_listed:
                _log.warning("%s stays listed %s: %s", self._name, until, error)
            return was_listed
        except Exception:
            # A bug must not keep the process from exiting.
            _log.exception("Deregistering failed unexpectedly")
            return was_listed
        return True

    @property
    def _name(self) -> str:
        return f"{self.claim.name} ({self.service_id})"


@lru_cache(100)
def _warn_of_lost_report(name: str, pid: int) -> None:
    _log.warning(
        "Process %d cannot report for %s, which its parent keeps registered. Use the"
        " client's heartbeat(service_id, status=...) instead",
        pid,
        name,
    )


class _Instance(msgspec.Struct):
    host: str
    port: int
    status: str = ""


class Rivals:
    """Notices another process that is registered under the same id.

    If several processes of a program use the same fixed ``service_id``, each process
    replaces the registration of the previous process. All their heartbeats succeed, as
    the id is known, but only the last process is listed.
    """

    def __init__(self, asker: Asker) -> None:
        self._asker = asker
        self._heartbeats = 0
        self._is_found = False

    async def look(self, claim: Claim) -> None:
        """Warn once if another process has registered under the same id.

        Call this after each heartbeat. It asks the registry only once in ``LOOK_EVERY``
        calls, and never raises.
        """
        self._heartbeats += 1
        if self._is_found or self._heartbeats % LOOK_EVERY != 1:
            return
        path = f"/instances/{quote(claim.service_id, safe='')}"
        try:
            async with asyncio.timeout(LOOK_S):
                with unnoted():
                    answer = await self._asker.read(path)
            listed = decode(answer.body, _Instance)
        except (RegistryError, TimeoutError, *UNREADABLE):
            return
        if listed.status == "gone" or _is_same(listed, claim):
            return
        self._is_found = True
        _log.warning(
            "%s is not listed at %s: another process registered %s with the same"
            " service_id (%s). Give each process its own id, or leave the id out",
            claim.name,
            host_port(claim.host, claim.port),
            host_port(listed.host, listed.port),
            claim.service_id,
        )


def _is_same(listed: _Instance, claim: Claim) -> bool:
    own = (_stored_host(claim.host), claim.port)
    return (canonical_host(listed.host), listed.port) == own


def _stored_host(given: str) -> str:
    """Return the host as the registry stores it, even from a URL or ``host:port``.

    >>> [*map(_stored_host, ("FD00::0a", "[fd00::a]:80", "http://Db:80/", " db:80"))]
    ['fd00::a', 'fd00::a', 'db', 'db']
    """
    text = given.strip()
    if "/" in text or "]:" in text or text.count(":") == 1:
        with suppress(ValueError):
            text = urlsplit(text if "://" in text else f"//{text}").hostname or ""
    return canonical_host(text)
