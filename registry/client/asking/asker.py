"""Sends a request to a replica that can answer it, within a deadline.

    choose a replica -> send -> response -> return it, or raise Refused
          ^                 |
          +-----------------+ no response, or this replica cannot serve now: try the
                              next replica, if the retry budget allows it; after the
                              deadline raise Unavailable

Any request except a report may be sent twice. That is safe for reads, and the writes of
this library are idempotent: a registration under an id that the client chose, a
heartbeat, a deregistration. ``report`` sends its request at most once.
"""

import asyncio
import copy
import logging
import random as random_module
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial

import msgspec

from registry.client.asking.addresses import MAX_REPLICAS
from registry.client.asking.reasons import reason
from registry.client.asking.replicas import (
    LONGEST_PAUSE_S,
    MOVED_S,
    OwnWrites,
    Replicas,
    RetryBudget,
)
from registry.client.asking.transport import (
    FAILURES,
    NEVER_SENT,
    ReplicaResponse,
    Transport,
    is_dropped,
)
from registry.client.decoding import UNREADABLE, decode
from registry.client.errors import (
    ClientClosed,
    Refused,
    Unavailable,
    problem_of,
    refusal,
)

# Timeout of one try at one replica. It is longer than a leader election.
TRY_S = 3.0
# Timeout of the first try of an urgent read, which is a read that blocks a call to a
# service. It is short, so that a frozen replica does not delay that call for long.
URGENT_TRY_S = 1.0
# If a replica has not heard from a leader for this long, the client tries another
# replica.
STALE_MS = 3_000
# Statuses that point to a problem with this replica or the network, not with the
# request.
TRY_ANOTHER = (408, 429, 502, 503, 504)
# The statuses in TRY_ANOTHER that prove that the request had no effect.
NOTHING_DONE = (429, 503)
# A 503 with this error code is never retried: every replica would return it.
NO_INSTANCE = "no_available_instance"
BUSY = ("overloaded", "too_many_watchers")
_CHECK_S = 1.0
# If a read with ``min_index`` has waited this long and then fails, the client checks
# whether the cluster has lost its data and restarted with an empty log. Normally an
# acknowledged write reaches all replicas much sooner.
LONG_WAIT_S = 1.0


_log = logging.getLogger("registry.client")


class _ClusterState(msgspec.Struct):
    """The fields of ``GET /cluster`` that are needed here."""

    index: int = 0
    caught_up: bool = False
    contact_age_ms: int | None = None


class _Done(msgspec.Struct):
    """The body of a replica's response to a successful write.

    The response to ``/register`` must contain ``service_id``. The responses to other
    writes need not.
    """

    service_id: str = ""


class Asker:
    """Sends all requests of one client, with retries and failover between replicas."""

    def __init__(
        self,
        urls: Sequence[str],
        transport: Transport,
        *,
        timeout_s: float,
        random: Callable[[], float] = random_module.random,
        reads_ca_setting: bool = True,
    ) -> None:
        """Prepare to send requests to the replicas at ``urls``.

        Pass ``reads_ca_setting=False`` if the program has its own TLS context. Error
        messages then give no advice about SERVICE_REGISTRY_CA_FILE, which has no effect
        in that case.
        """
        self._reason = partial(reason, reads_ca_setting=reads_ca_setting)
        self.replicas = Replicas(urls, random)
        self.writes = OwnWrites()
        self._transport = transport
        self._timeout_s = timeout_s
        self._budget = RetryBudget()
        # The reason for the last failure of each replica, by URL.
        self._reasons: dict[str, str] = {}
        # True if the last read was answered by a replica without a leader.
        self._is_old = False
        # A 503 with one of these codes is raised at once, without trying another
        # replica.
        self._final_codes: tuple[str, ...] = (NO_INSTANCE,)

    @property
    def timeout_s(self) -> float:
        """The default timeout of a request, including its retries."""
        return self._timeout_s

    def sibling(self, *, final_code: str) -> Asker:
        """Return a copy of this Asker that has its own retry budget.

        If a replica responds with 503 and the error code ``final_code``, the copy
        raises Refused at once instead of trying another replica.
        """
        other = copy.copy(self)
        other._budget = RetryBudget()
        other._final_codes = (*self._final_codes, final_code)
        return other

    async def read(
        self,
        path: str,
        *,
        waits_s: float = 0.0,
        min_index: int = 0,
        is_urgent: bool = False,
    ) -> ReplicaResponse:
        """Send a GET, and return a response that includes this client's own writes.

        ``waits_s`` is how long the replica may hold a blocking query while it waits for
        a change. The response must also include all writes up to the Raft index
        ``min_index``.
        """
        # Just after a change of replica, a read asks the new replica to wait until it
        # has reached the index of our earlier reads (see ``_seen_index``). If the
        # cluster has lost its data, no replica will ever reach that index. So give the
        # first try of such a read a short timeout.
        is_urgent |= not waits_s and self._seen_index() > self.writes.min_index
        ask = partial(self._ask, "GET", path, read_at=min_index, is_urgent=is_urgent)
        answer = await ask(timeout_s=self._timeout_s + waits_s, try_s=TRY_S + waits_s)
        if answer.age_ms >= STALE_MS and self.replicas.mark_stale(answer.url, now_s()):
            with suppress(Unavailable):
                other = await ask(timeout_s=TRY_S)
                answer = min(answer, other, key=lambda one: one.age_ms)
        self._log_age(answer.age_ms)
        self.writes.read(answer.index, now_s())
        return answer

    def _seen_index(self) -> int:
        """Return the Raft index that reads must ask for after a change of replica.

        If the client has just changed replica for a reason other than a failure, this
        is the highest index that its recent reads have returned. Asking for that index
        keeps the new replica from returning older data than the former one did. At all
        other times the result is 0.
        """
        has_moved = now_s() < self.replicas.moved_s + MOVED_S
        return self.writes.seen_index(now_s()) if has_moved else 0

    def _log_age(self, age_ms: int) -> None:
        """Warn when responses become stale, as the program cannot see their age."""
        is_old = age_ms >= STALE_MS
        if is_old and not self._is_old:
            _log.warning(
                "The registry's answers may be %.0f s old: no reachable replica has"
                " contact with a leader",
                age_ms / 1000,
            )
        self._is_old = is_old

    async def look(self, path: str, *, timeout_s: float) -> ReplicaResponse:
        """GET information about the replicas, without waiting for our own writes."""
        return await self._ask("GET", path, timeout_s=timeout_s)

    async def read_extra(self, path: str) -> None:
        """Repeat a failed lookup as a GET, so that the registry learns of it.

        The client had answered that lookup from memory, and had found no instance. The
        response to the GET is not used. To limit this extra load, even the first try
        counts against the retry budget.
        """
        wait_s = self._budget.spend(now_s(), within_s=self._timeout_s)
        if wait_s is None:
            raise self.unavailable()
        await _pause(wait_s)
        await self._ask("GET", path, timeout_s=None)

    async def write(
        self,
        method: str,
        path: str,
        body: object = None,
        timeout_s: float | None = None,
    ) -> ReplicaResponse:
        """Send a write. This client's later reads will show its effect."""
        before = self.writes.min_index
        answer = await self._ask(method, path, body, timeout_s=timeout_s)
        self.writes.wrote(answer.index, before=before)
        return answer

    async def write_at(self, url: str, method: str, path: str) -> ReplicaResponse:
        """Renew (POST) or release (DELETE) a lock at this replica, without retries.

        The request is sent even if the client is backing off from that replica.
        """
        before = self.writes.min_index
        answer = await self._try(url, method, path, None, TRY_S, is_cut_short=False)
        if answer is None:
            raise Unavailable(f"{url}: {self._reasons[url]}")
        if answer.status >= 300:
            raise refusal(answer.status, answer.body, url)
        note = self.writes.renewed if method == "POST" else self.writes.wrote
        note(answer.index, before=before)
        return answer

    async def renew(self, path: str, body: object, *, timeout_s: float) -> None:
        """Send a heartbeat."""
        before = self.writes.min_index
        answer = await self._ask("POST", path, body, timeout_s=timeout_s)
        self.writes.renewed(answer.index, before=before)

    async def report(
        self, path: str, body: object, *, to: str = "", is_once: bool = False
    ) -> ReplicaResponse:
        """POST a body that must not arrive twice. Raises Unavailable or Refused.

        The request goes to the replica at the URL ``to``, or else to the current
        replica. Another replica is tried only if the failed request cannot have been
        received.

        Unavailable has a flag ``retry_safe``, which tells the caller whether it may
        send the body again. If the registry itself ignores duplicates of this request,
        pass ``is_once=True``. That flag is then always set.
        """
        url = to or self.replicas.choose(now_s())[0]
        for left in reversed(range(1 + len(self.replicas))):
            try:
                answer = await self._exchange(url, "POST", path, body, TRY_S)
                break
            except FAILURES as error:
                self.replicas.failed(url, now_s(), is_dropped=is_dropped(error))
                never_sent = isinstance(error, NEVER_SENT)
                next_url, pause_s = self.replicas.choose(now_s())
                if not left or not never_sent or pause_s > LONGEST_PAUSE_S:
                    raise Unavailable(
                        f"{url}: {self._reason(error, url)}",
                        retry_safe=is_once or never_sent,
                    ) from error
            url = next_url
        if answer.status in TRY_ANOTHER:
            raise Unavailable(
                f"{url}: answered {answer.status}",
                retry_safe=is_once or answer.status in NOTHING_DONE,
            )
        if answer.status >= 300:
            raise refusal(answer.status, answer.body, url)
        return answer

    async def _ask(
        self,
        method: str,
        path: str,
        body: object = None,
        *,
        timeout_s: float | None,
        try_s: float = TRY_S,
        read_at: int | None = None,
        is_urgent: bool = False,
    ) -> ReplicaResponse:
        """Return a successful response. Raises Refused or Unavailable."""
        deadline_s = now_s() + (self._timeout_s if timeout_s is None else timeout_s)
        wait_s = 0.0
        while True:
            url, pause_s = self.replicas.choose(now_s(), _kind(path))
            await _pause(min(max(wait_s, pause_s), deadline_s - now_s()))
            left_s = deadline_s - now_s()
            if left_s <= 0:
                raise self.unavailable()
            min_index = 0 if read_at is None else max(read_at, self.writes.min_index)
            began_s = now_s()
            if read_at is not None:
                min_index = max(min_index, self._seen_index())
            answer = await self._try(
                url,
                method,
                _at_least(path, min_index),
                body,
                min(URGENT_TRY_S if is_urgent else try_s, left_s),
                is_cut_short=left_s < try_s,
            )
            if answer is not None:
                if answer.status < 300:
                    return answer
                raise refusal(answer.status, answer.body, url)
            has_waited = now_s() - began_s >= LONG_WAIT_S
            if min_index and has_waited and await self.is_new_cluster(url, min_index):
                self.writes.forget()
            budgeted_s = self._budget.spend(now_s(), within_s=deadline_s - now_s())
            if budgeted_s is None:
                raise self.unavailable()
            wait_s, is_urgent = budgeted_s, False

    async def _try(
        self,
        url: str,
        method: str,
        path: str,
        body: object,
        within_s: float,
        *,
        is_cut_short: bool,
    ) -> ReplicaResponse | None:
        """Return one replica's response, or None if another replica must be tried."""
        kind, is_busy, has_dropped = _kind(path), False, False
        if url not in self._reasons and len(self._reasons) >= 2 * MAX_REPLICAS:
            # Limit the size of this dict, as the client may keep learning new
            # addresses.
            self._reasons.clear()
        try:
            answer = await self._exchange(url, method, path, body, within_s)
        except FAILURES as error:
            # If little time was left before the deadline, this try had a shortened
            # timeout. Missing that timeout says nothing about the replica, so keep the
            # reason of the replica's earlier failure.
            says_nothing = is_cut_short and isinstance(error, TimeoutError)
            if not says_nothing or url not in self._reasons:
                self._reasons[url] = self._reason(error, url)
            has_dropped = is_dropped(error)
        else:
            if answer.status < 300 and method != "GET" and not _is_done(path, answer):
                # For example, a proxy has responded with its login page.
                self._reasons[url] = "it is not a service registry"
                self.replicas.failed(url, now_s())
                return None
            problem = problem_of(answer.body) if answer.status in TRY_ANOTHER else None
            if problem is None or problem.code in self._final_codes:
                self.replicas.worked(url, kind)
                self._reasons.pop(url, None)
                return answer
            self._reasons[url] = problem.detail or f"answered {answer.status}"
            is_busy = problem.code in BUSY or answer.status == 429
        self.replicas.failed(
            url, now_s(), busy_with=kind if is_busy else "", is_dropped=has_dropped
        )
        return None

    async def _exchange(
        self, url: str, method: str, path: str, body: object, within_s: float
    ) -> ReplicaResponse:
        """Send one request, and probe other replicas if it is about to time out."""
        looks: list[asyncio.Task[None]] = []
        timer = asyncio.get_running_loop().call_later(
            max(within_s / 2, within_s - _CHECK_S),
            lambda: looks.append(asyncio.create_task(self.look_ahead(url))),
        )
        try:
            answer = await self._transport.exchange(
                url, method, path, body, within_s=within_s
            )
        except TimeoutError:
            self.replicas.mark_silent(url, now_s())
            raise
        finally:
            timer.cancel()
            for look in looks:
                look.cancel()
        if answer.is_last:
            self.replicas.moved_s = now_s()
        if answer.is_busy:
            self.replicas.avoid(url, now_s())
        return answer

    async def look_ahead(self, silent_url: str) -> None:
        """Probe the next replicas in the list, so a retry can skip those that hang."""

        async def test(url: str) -> None:
            self.replicas.mark_silent(url, now_s())
            with suppress(*FAILURES, ClientClosed):
                await self._transport.exchange(
                    url, "GET", "/ready", None, within_s=_CHECK_S
                )
                self.replicas.heard(url)

        urls = self.replicas.next_to_test(silent_url, now_s())
        await asyncio.gather(*map(test, urls))

    async def is_new_cluster(self, url: str, index: int) -> bool:
        """Return True if a replica lacks ``index`` because its cluster lost its data.

        An acknowledged write reaches every replica that has contact with the leader
        within milliseconds. So if the replica at ``url`` has such contact but its index
        is below ``index``, the cluster has lost its data, and its index has restarted
        from 1.
        """
        try:
            answer = await self._transport.exchange(
                url, "GET", "/cluster", None, within_s=_CHECK_S
            )
            state = decode(answer.body, _ClusterState)
        except (*FAILURES, *UNREADABLE):
            return False
        in_contact = (state.contact_age_ms or 0) < STALE_MS
        return state.caught_up and in_contact and 0 < state.index < index

    def unavailable(self) -> Unavailable:
        """Return the error for a timeout, with the last failure of each replica."""
        tried = [f"{url}: {why}" for url, why in self._reasons.items()]
        return Unavailable("; ".join(["no replica could answer in time", *tried]))


def now_s() -> float:
    """Return the time of the running loop."""
    return asyncio.get_running_loop().time()


def decoded[T](answer: ReplicaResponse, kind: type[T]) -> T:
    """Parse a response. Raises Refused if it does not come from a registry."""
    try:
        return decode(answer.body, kind)
    except UNREADABLE as error:
        raise Refused(
            f"{answer.url} does not answer like a service registry: {error}"
        ) from error


def _is_done(path: str, answer: ReplicaResponse) -> bool:
    """True if the body is a registry's confirmation of the write."""
    try:
        done = decode(answer.body, _Done)
    except UNREADABLE:
        return False
    return bool(done.service_id) or path != "/register"


def _kind(path: str) -> str:
    """Return the kind of a request, which is usually the first segment of its path.

    An overloaded replica may reject only some kinds, so the client backs off by kind.

    >>> _kind("/services/billing?zone=b"), _kind("/services?after=web")
    ('services', 'services')
    """
    if path.startswith("/locks/") and "?" in path:
        return "watches of locks"
    return path.partition("?")[0].split("/")[1]


def _at_least(path: str, min_index: int) -> str:
    if not min_index:
        return path
    return f"{path}{'&' if '?' in path else '?'}min_index={min_index}"


async def _pause(seconds: float) -> None:
    if seconds > 0:
        await asyncio.sleep(seconds)
