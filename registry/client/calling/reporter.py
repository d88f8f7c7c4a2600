"""Reports the outcomes of calls to the registry in batches, and failures promptly.

Any thread may count a call; one task sends the reports. If a report may already have
reached the registry, it is not sent again, because its calls would be counted twice.

If every error were reported promptly, the registry would learn of a new instance's
errors seconds before it learned of that instance's successes. With many callers, an
error rate of 15 % would look like 50 %. So a single error waits for the regular report,
unless the previous report already included that instance.

To reduce its load, a busy replica may allow the client to report a service's fast,
successful calls later than usual. This is called a *deferral*. A deferral ends early
when a call has any other outcome, when a call goes to an instance that the previous
report did not include, and when the event stream brings any event about the service.
The replica's module ``routing.outcomes.deferrals`` explains why.
"""

import asyncio
import logging
import random
import threading
import time
from collections import Counter
from collections.abc import Callable, Collection, Iterable
from contextlib import suppress
from dataclasses import dataclass, field
from math import inf

import msgspec

from registry.client.asking.asker import Asker, decoded
from registry.client.background import in_background
from registry.client.errors import Refused, RegistryError
from registry.client.instance import Instance
from registry.client.picking.outcomes import (
    GIVEN_UP,
    HUNG,
    HUNG_TIMEOUT,
    IGNORED,
    OVERDUE,
    RESET,
    SUCCESS,
    UNJUDGED,
    WAITING,
)
from registry.client.picking.picks import key_of
from registry.selection.hung_calls import WAITING_EACH_S
from registry.selection.report_times import DEFER_S, SUCCESS_S
from registry.selection.results import FIRST_ERROR_STATUS, Meaning, key_hash_of
from registry.support.bounded_map import BoundedMap
from registry.support.names.addresses import NO_INSTANCE

# How soon a failed call to an instance is reported. Without a failure, the next report
# is due later: SUCCESS_S after the first call that has not been reported yet.
FAILURE_S = 0.25
# The longest random delay of a report after an event about a service. Such an event
# makes all callers stop postponing their reports on that service, so without the delay
# they would all report at the same moment. SPREAD_S is short enough that the report is
# still sent within SUCCESS_S, even if we add the delay of the event stream.
SPREAD_S = 3.0
# The response to a report can offer a deferral: permission to delay further reports on
# a service. The responding replica may lag this far behind the replica that sends the
# event stream. So the client ignores the offer if an event about the service arrived
# after the report was sent, or less than BEHIND_S before it was sent.
BEHIND_S = 1.0
# If more than this many instances have unreported calls, the report is due after
# FAILURE_S instead of SUCCESS_S.
MAX_INSTANCES = 400
# The maximum number of instances with unreported calls. Calls to further instances are
# not counted. The limit is reached only while the registry hangs.
MAX_WAITING_INSTANCES = 10_000
# The limits of one request; a larger report is sent in parts. A replica accepts up to
# 1,000 entries and 256 KiB per request.
MAX_ENTRIES, MAX_BODY_BYTES = 1_000, 128 * 1024
# A report has at most MAX_SAMPLE latency samples per instance. If the report covers
# many instances (up to MAX_INSTANCES), each instance gets fewer samples, so that the
# total stays within MAX_SAMPLES.
MAX_SAMPLE, MAX_SAMPLES = 32, 2_000
# The limits on latency samples in a report that was deferred (postponed because the
# replica is busy). Each sample costs that replica CPU time, so all instances of a
# service share only DEFERRED_SAMPLES samples. But each instance may have at least
# MIN_SAMPLE samples.
MIN_SAMPLE, DEFERRED_SAMPLES = 4, 100
# The longest latency that a report may contain. The registry refuses a report with a
# longer one.
MAX_LATENCY_S = 86_400.0
# Maps each failed outcome to the field of the report that counts it. An outcome that is
# not listed here does not count against the instance.
_FIELDS = {
    "error": "error",
    "reset": "error",
    "timeout": "timeout",
    "connect_error": "connect_error",
    HUNG: "hung",
    HUNG_TIMEOUT: "timeout",
    OVERDUE: "overdue",
}
# Outcomes that are neither successes nor failures, but are still reported.
_NEUTRAL = (IGNORED, GIVEN_UP, WAITING, UNJUDGED)
# The start and end time to use for a service whose reports are not being postponed. No
# time lies between these two values.
_PROMPT = inf, -inf
# Timeout for the last report, when the client closes. It is long enough to try a second
# replica after one connect timeout.
CLOSE_S = 1.5

# A separate generator, because the program may have seeded the global one.
_random = random.Random()
_log = logging.getLogger("registry.client")


def name_of(instance: Instance) -> str:
    """Return the name by which a report identifies an instance.

    A remote instance is named by its id, because a local instance may have the same
    address.
    """
    return instance.service_id if instance.datacenter else key_of(instance)


class FirstTry(msgspec.Struct, gc=False):
    """The result of a call's first try, as opposed to a retry.

    When the registry compares the versions of a service, it counts only first tries.
    """

    meaning: Meaning
    key_hash: int = 0
    status: int = 0


class FirstTries(msgspec.Struct, omit_defaults=True):
    """The counts of first tries, in the format that ``POST /report`` expects.

    A first try is a try that is not a retry. One object counts the first tries whose
    routing keys have the same hash.
    """

    calls: int
    key_hash: int = 0
    failed: int = 0
    given_up: int = 0
    client_errors: int = 0
    has_status: bool = False
    sample_ms: list[float] = []


class Counts(msgspec.Struct, omit_defaults=True):
    """Calls to one instance, in the format of ``POST /report``."""

    service: str
    instance: str
    # With a default factory, msgspec sends this field even if it is 0. That is needed
    # because the registry refuses an entry without any count.
    ok: int = msgspec.field(default_factory=int)
    slow: int = 0
    error: int = 0
    unanswered: int = 0
    ignored: int = 0
    timeout: int = 0
    connect_error: int = 0
    given_up: int = 0
    hung: int = 0
    hung_timeouts: int = 0
    overdue: int = 0
    waiting: int = 0
    longest_ms: int = 0
    failed_with: int = 0
    excused: int = 0
    deferred_ms: int = 0
    are_old: bool = False
    # The hash of the routing key if all these calls had the same one, or else 0.
    key_hash: int = 0
    sample_ms: list[float] = []
    # The default is one ``FirstTries`` group with 0 calls, and not an empty list. The
    # registry would take an empty list to mean that all calls were first tries.
    first_tries: tuple[FirstTries, ...] = msgspec.field(
        default_factory=lambda: (FirstTries(0),)
    )

    def add(self, other: Counts) -> None:
        """Add the counts in ``other``, which is for the same instance."""
        self.ok += other.ok
        self.slow += other.slow
        self.error += other.error
        self.unanswered += other.unanswered
        self.timeout += other.timeout
        self.connect_error += other.connect_error
        self.hung += other.hung
        self.hung_timeouts += other.hung_timeouts
        self.overdue += other.overdue
        self.excused += other.excused
        self.failed_with = other.failed_with or self.failed_with


class _Response(msgspec.Struct):
    overdue_ms: dict[str, int] = {}
    defer_ms: dict[str, int] = {}


@dataclass(slots=True)
class _InstanceCounts:
    """The unreported calls to one instance.

    ``before`` counts the calls up to the last success, and ``since`` counts the
    failures after that success. They are reported as two entries, so that the registry
    can recognize consecutive failures.
    """

    before: Counts
    # ``key`` is the routing key that all these calls share; it is empty if their
    # routing keys differ. ``since_key``, below, is the routing key that the failures
    # since the last success share; it is also empty if they differ.
    key: str
    # ``deferred_s`` is when the client began to postpone the report of these calls, or
    # infinity if it has not postponed it. ``passed_s`` is when the last successful call
    # ended.
    deferred_s: float = inf
    passed_s: float = inf
    # True if the report of these calls may be postponed. That requires two things: all
    # the calls were fast successes, and the previous report included this instance.
    may_wait: bool = False
    since_key: str = ""
    since: Counts | None = None
    calls: int = 0
    ignored: int = 0
    given_up: int = 0
    waiting: int = 0
    longest_ms: int = 0
    # The sequence number of the last successful call.
    last_success: int = 0
    # A random sample of the calls. Each item has the call's sequence number, its
    # latency, and the hash of its routing key.
    sample: list[tuple[int, float, int]] = field(default_factory=list)
    by_key: dict[int, FirstTries] = field(default_factory=dict)

    def add_first(self, first: FirstTry) -> None:
        if (group := self.by_key.get(first.key_hash)) is None:
            group = self.by_key[first.key_hash] = FirstTries(0, first.key_hash)
        group.calls += 1
        group.has_status |= first.status > 0
        if first.meaning != "ok":
            group.failed += first.meaning == "failed"
            group.given_up += first.meaning == "given_up"
            group.client_errors += first.meaning in ("client_error", "rejected")

    def measured(self, took_s: float, key_hash: int) -> None:
        """Add a call's latency to the sample, by reservoir sampling."""
        self.calls += 1
        if self.calls <= MAX_SAMPLE:
            self.sample.append((self.calls, took_s, key_hash))
        elif (place := _random.random() * self.calls) < MAX_SAMPLE:
            self.sample[int(place)] = self.calls, took_s, key_hash

    def finish(self, max_sample: int, now_s: float) -> list[Counts]:
        """Return the entries of the report, each with the latencies of its calls."""
        before, since, sample = self.before, self.since, self.sample
        if len(sample) > max_sample:
            sample = _random.sample(sample, max_sample)
        for number, took_s, key_hash in sample:
            counts = since if since and number > self.last_success else before
            counts.sample_ms.append(round(min(took_s, MAX_LATENCY_S) * 1000, 2))
            if key_hash:
                self.by_key[key_hash].sample_ms.append(counts.sample_ms[-1])
        before.key_hash = key_hash_of(self.key)
        if (longer_s := now_s - self.deferred_s - SUCCESS_S) > 0:
            before.deferred_ms = int(1_000 * min(longer_s, DEFER_S))
            before.are_old = now_s - self.passed_s > SUCCESS_S
        if since:
            since.key_hash = key_hash_of(self.since_key)
        found = [before, since] if before.ok and since else [since or before]
        found[0].ignored, found[0].given_up = self.ignored, self.given_up
        found[0].waiting, found[0].longest_ms = self.waiting, self.longest_ms
        if self.by_key:
            found[0].first_tries = tuple(self.by_key.values())
        return found


class Tally:
    """Counts the outcomes of calls until they are reported.

    Invariant: ``due_s`` is None if and only if there is nothing to report.

    The garbage collector may finalize an abandoned call, and so call ``count``, in the
    middle of any method. Loops therefore iterate over copies.
    """

    def __init__(self) -> None:
        self.due_s: float | None = None
        self._entries: dict[tuple[str, str], _InstanceCounts] = {}
        # The instances in the last report.
        self._reported: set[tuple[str, str]] = set()
        # When the deferral of each service began, and when it ends.
        self._deferred: dict[str, tuple[float, float]] = {}
        # A random time offset that decides when this client's deferrals end. A deferral
        # is a period in which the reports on a service are postponed. With an offset of
        # 7 s, for example, deferrals of 20 s end at the times 7 s, 27 s, 47 s and so
        # on. So one client's deferrals end together, and can share a report. Other
        # clients have other offsets, so their reports are spread out.
        self._phase_s: float | None = None
        # The number of calls that were not counted because of MAX_WAITING_INSTANCES.
        self.dropped = 0

    def count(
        self,
        service: str,
        instance: str,
        outcome: str,
        now_s: float,
        *,
        took_s: float,
        is_slow: bool,
        first: FirstTry | None = None,
        is_excused: bool = False,
        key: str = "",
        status: int = 0,
    ) -> bool:
        """Count one call; return True if the report is now due earlier."""
        name = _FIELDS.get(outcome)
        is_neutral = name is None and outcome != SUCCESS
        if is_neutral and first is None and outcome not in _NEUTRAL:
            return False
        began_s, ends_s = self._deferred.get(service, _PROMPT)
        entry = self._entries.get((service, instance))
        if entry is None:
            if len(self._entries) >= MAX_WAITING_INSTANCES:
                self.dropped += 1
                return False
            entry = _InstanceCounts(Counts(service, instance), key)
            entry.deferred_s = began_s if now_s < ends_s else inf
            entry.may_wait = (service, instance) in self._reported
            self._entries[service, instance] = entry
        elif key != entry.key:
            entry.key = ""
        usual_s = FAILURE_S if len(self._entries) > MAX_INSTANCES else SUCCESS_S
        if outcome != SUCCESS or is_slow or took_s >= WAITING_EACH_S:
            entry.may_wait = False
        if not entry.may_wait:
            self._deferred.pop(service, None)
        elif now_s + usual_s < ends_s and usual_s == SUCCESS_S:
            usual_s = ends_s - now_s
        if first is not None:
            entry.add_first(first)
        if took_s >= WAITING_EACH_S:
            took_ms = int(1_000 * min(took_s, MAX_LATENCY_S))
            entry.longest_ms = max(entry.longest_ms, took_ms)
        if is_neutral:
            entry.ignored += outcome == IGNORED
            entry.given_up += outcome == GIVEN_UP
            entry.waiting += outcome == WAITING
            return self._is_sooner(now_s + usual_s)
        is_made = instance != NO_INSTANCE
        if is_made and outcome not in (HUNG, OVERDUE):
            entry.measured(took_s, first.key_hash if first else 0)
        if name is None:
            entry.last_success, entry.passed_s = entry.calls, now_s
            if entry.since is not None:
                entry.before.add(entry.since)
                entry.since = None
            entry.before.ok += 1
            entry.before.slow += is_slow
            return self._is_sooner(now_s + usual_s)
        is_single_error = name == "error" and entry.since is None
        if entry.since is None:
            entry.since, entry.since_key = Counts(service, instance), key
        elif key != entry.since_key:
            entry.since_key = ""
        setattr(entry.since, name, getattr(entry.since, name) + 1)
        entry.since.unanswered += outcome == RESET
        entry.since.hung_timeouts += outcome == HUNG_TIMEOUT
        entry.since.excused += is_excused
        if FIRST_ERROR_STATUS <= status < 600:
            entry.since.failed_with = status
        is_new = (service, instance) not in self._reported
        is_urgent = is_made and not (is_single_error and is_new)
        return self._is_sooner(now_s + (FAILURE_S if is_urgent else usual_s))

    def _is_sooner(self, due_s: float) -> bool:
        """Lower ``self.due_s`` to ``due_s``; return True if that changed it."""
        if self.due_s is not None and self.due_s <= due_s:
            return False
        self.due_s = due_s
        return True

    def defer(self, service: str, for_s: float, now_s: float) -> None:
        """Delay the report of a service's fast successes by up to ``for_s``."""
        if self._phase_s is None:
            self._phase_s = _random.random() * DEFER_S
        ends_s = now_s + for_s - (now_s - self._phase_s) % for_s
        # More calls to this service may have ended while the last report was on its way
        # to the replica. Postpone the service's reports only if none of those new calls
        # needs to be reported at the usual time.
        waiting = [e for key, e in self._entries.copy().items() if key[0] == service]
        if all(entry.may_wait for entry in waiting):
            self._deferred[service] = now_s, ends_s
            for entry in waiting:
                entry.deferred_s = min(entry.deferred_s, now_s)

    def hurry(self, services: Iterable[str], now_s: float) -> bool:
        """Stop postponing the reports on these services.

        Return True if the next report is now due earlier than it was before.
        """
        ended = {name for name in services if self._deferred.pop(name, None)}
        has_calls = ended and any(name in ended for name, _ in list(self._entries))
        return bool(has_calls) and self._is_sooner(now_s + _random.random() * SPREAD_S)

    def take(self, now_s: float = 0.0, *, is_last: bool = False) -> list[Counts]:
        """Return the counts that are not deferred, and reset them to zero."""
        wants_all = is_last or len(self._entries) > MAX_INSTANCES
        deferred = {} if wants_all else self._deferred.copy()
        kept = {name: times for name, times in deferred.items() if now_s < times[1]}
        self._deferred = kept.copy()
        every, self._entries, self.due_s = self._entries, {}, None
        entries = {}
        for key, entry in every.items():
            if key[0] in kept and self._entries.setdefault(key, entry) is entry:
                self._is_sooner(kept[key[0]][1])
            else:
                entries[key] = entry
        self._reported = {key for key in self._reported if key[0] in kept}
        self._reported |= {key for key, e in entries.items() if e.calls or e.since}
        found, sizes = [], Counter([service for service, _ in entries])
        for (service, _), entry in entries.items():
            max_sample = MAX_SAMPLES // min(len(entries), MAX_INSTANCES)
            if entry.may_wait and now_s > entry.deferred_s + SUCCESS_S:
                share = max(MIN_SAMPLE, DEFERRED_SAMPLES // sizes[service])
                max_sample = min(max_sample, share)
            found += entry.finish(max_sample, now_s)
        return found


class Reporter:
    """Sends the counted calls to the registry, from a background task.

    Invariant: the task runs from the first ``start`` to ``close``.
    """

    def __init__(self, asker: Asker) -> None:
        self._asker = asker
        # A function that takes a service's name, and returns True if the client gets
        # that service's changes from an event stream. The client may postpone its
        # reports only for such a service. The reason is that a change of the service
        # must end the postponement, and it is the stream's events that do this, by
        # calling ``hurry``.
        self.is_followed: Callable[[str], bool] = lambda _: False
        self._hurried_s = BoundedMap[str, float](MAX_WAITING_INSTANCES)
        self._tally = Tally()
        # For each service: how long a call may wait before it is overdue. The registry
        # sends these times in its responses to reports.
        self.overdue_s = BoundedMap[str, float](MAX_WAITING_INSTANCES)
        self._has_warned = False
        # The unsent parts of a report. They are kept here because ``close`` may cancel
        # the task between two parts.
        self._unsent: list[list[Counts]] = []
        # The lock is reentrant, because the garbage collector may end an abandoned
        # call, and so call ``count``, while this thread holds the lock.
        self._lock = threading.RLock()
        self._sooner = asyncio.Event()
        self._is_idle = asyncio.Event()
        self._is_idle.set()
        self._loop: asyncio.AbstractEventLoop | None = None
        self._task: asyncio.Task[None] | None = None

    def start(self) -> None:
        """Start sending reports, on the running loop."""
        if self._task is None:
            self._loop = asyncio.get_running_loop()
            self._task = in_background(self._run(), name="registry reports")

    def count(
        self,
        service: str,
        instance: str,
        outcome: str,
        *,
        took_s: float = 0.0,
        is_slow: bool = False,
        first: FirstTry | None = None,
        is_excused: bool = False,
        key: str = "",
        status: int = 0,
    ) -> None:
        """Count one call, without blocking."""
        with self._lock:
            is_sooner = self._tally.count(
                service,
                instance,
                outcome,
                time.monotonic(),
                took_s=took_s,
                is_slow=is_slow,
                first=first,
                is_excused=is_excused,
                key=key,
                status=status,
            )
        if is_sooner and self._loop is not None:
            # RuntimeError means that the loop is closed, so the final report has
            # already been sent.
            with suppress(RuntimeError):
                self._loop.call_soon_threadsafe(self._sooner.set)

    def hurry(self, services: Collection[str]) -> None:
        """Stop postponing the reports on these services, as they may have changed.

        Call this method in the event loop's thread.
        """
        now_s = time.monotonic()
        for service in services:
            self._hurried_s.put(service, now_s)
        with self._lock:
            if self._tally.hurry(services, now_s):
                self._sooner.set()

    async def close(self) -> None:
        """Send the last report."""
        if self._task is None:
            return
        try:
            async with asyncio.timeout(CLOSE_S):
                try:
                    # Let a report in flight finish: if it were cancelled, it would be
                    # lost.
                    async with asyncio.timeout(CLOSE_S / 2):
                        await self._is_idle.wait()
                except TimeoutError:
                    _log.debug("A report of calls is given up, to send the last one")
                finally:
                    self._task.cancel()
                await asyncio.wait([self._task])
                await self._send(is_last=True)
        except TimeoutError:
            _log.debug("The last report of calls was not accepted in time")

    async def _run(self) -> None:
        while True:
            due_s = self._tally.due_s
            wait_s = None if due_s is None else due_s - time.monotonic()
            if wait_s is not None and wait_s <= 0:
                self._is_idle.clear()
                await self._send()
                self._is_idle.set()
                continue
            self._sooner.clear()
            with suppress(TimeoutError):
                async with asyncio.timeout(wait_s):
                    await self._sooner.wait()

    async def _send(self, *, is_last: bool = False) -> None:
        with self._lock:
            counts = self._tally.take(time.monotonic(), is_last=is_last)
        self._unsent += _parts(counts)
        while self._unsent:
            await self._post(self._unsent.pop(0))

    async def _post(self, counts: list[Counts]) -> None:
        try:
            sent_s = time.monotonic()
            response = await self._asker.report("/report", {"reports": counts})
            self._follow(decoded(response, _Response), sent_s)
        except RegistryError as error:
            _log.debug("A report of calls was not accepted: %s", error)
            # Warn once if the token lacks the permission to report. If the replica
            # refuses only some entries of the report, the replica itself sends a
            # warning, and the transport logs that warning.
            lacks_permission = isinstance(error, Refused) and error.status == 403
            if lacks_permission and not self._has_warned:
                self._has_warned = True
                _log.warning("Breakers and canaries get no reports of calls: %s", error)
        except Exception:
            # A bug must not end this task, or no more calls would be reported.
            _log.exception("A report of calls failed unexpectedly")

    def _follow(self, response: _Response, sent_s: float) -> None:
        for service, ms in response.overdue_ms.items():
            self.overdue_s.put(service, ms / 1_000)
        for service, ms in response.defer_ms.items():
            has_news = self._hurried_s.get(service, -inf) > sent_s - BEHIND_S
            if ms > 0 and self.is_followed(service) and not has_news:
                with self._lock:
                    self._tally.defer(service, min(DEFER_S, ms / 1_000), sent_s)


def _parts(counts: list[Counts]) -> list[list[Counts]]:
    half, is_long = len(counts) // 2, len(counts) > MAX_ENTRIES
    if is_long or (half and len(msgspec.json.encode(counts)) > MAX_BODY_BYTES):
        return _parts(counts[:half]) + _parts(counts[half:])
    return [counts] if counts else []
