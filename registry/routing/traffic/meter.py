"""Rate, errors and latency of the calls that clients report, for the whole cluster.

Each replica writes its counts to the log once per *round* (ROUND_S), and keeps the
counts of all replicas in memory for a minute. The catalog stores none of them. Counts
are lost if they do not reach the log, or if their replica's wall clock is more than a
minute off.

A *dependency* is one caller of one service.
"""

import asyncio
from collections import Counter, defaultdict, deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple
from zlib import crc32

from registry.discovery.reach import is_replaced
from registry.errors import RegistryError
from registry.limits.budgets.memory_budget import Worth
from registry.replication.context import ReplicaContext
from registry.replication.proposals import encode
from registry.routing.callers.naming import Client, Naming
from registry.routing.callers.reporter import MAX_BYTES, ROUND_S
from registry.routing.callers.spreading import COMMAND_STEPS, Sleep, Spreader
from registry.routing.traffic.failing_calls import FailingCalls, Rounds, hanging
from registry.routing.traffic.latencies import (
    add_latencies,
    add_sample,
    bucket_of,
    percentile_ms,
    short,
)
from registry.routing.traffic.onsets import Onsets
from registry.routing.traffic.usual import HISTORY_BYTES, UsualCalls
from registry.selection.hung_calls import WAITING_EACH_S, overdue_after_s
from registry.selection.report_times import DEFER_S
from registry.state.catalog.commands import CallCounts, DependencyKey, NoteTraffic
from registry.state.catalog.limits import MAX_DEPENDENCIES
from registry.state.catalog.machine import Listener
from registry.state.catalog.outages.callers import TOKEN
from registry.state.catalog.outages.outage_kinds import ServiceState
from registry.wire.traffic import Traffic

WINDOW_MS = 60_000
# The counts of a reported call arrive here within this time, whichever replica got the
# report.
COMPLETE_MS = int(ROUND_S * 1000) + 1_000
DEFER_MS = int(DEFER_S * 1000)
# The longest that a replica may sleep, in total, while it writes one round of counts.
# This must fit into the extra second in COMPLETE_MS.
RESTS_S = 0.5
# A replica writes at most MAX_COMMANDS commands in one round. It keeps at most MAX_KEPT
# recent commands in memory, from all replicas together. MAX_KEPT is enough for a minute
# of commands from the largest possible cluster, including read replicas.
MAX_COMMANDS, MAX_KEPT = 4, 1_100
# The approximate memory of one service, and of one caller's counts from one round.
SERVICE_BYTES, COUNTED_BYTES = 350, 800
# A call counts as slow if it takes at least this long. Such a call may make a caller
# further up the call chain give up.
SLOW_MS = 1_000
_SLOW_BUCKET = bucket_of(SLOW_MS)
# A caller's calls to a service count as working if there are at least
# MIN_WORKING_CALLS, and at most WORKING_SHARE of them are bad.
MIN_WORKING_CALLS, WORKING_SHARE = 10, 0.05


class Calls(NamedTuple):
    """How many calls were reported in about the last minute, and how many failed."""

    total: int = 0
    errors: int = 0
    # ``errors`` includes the timeouts, but not the hung or overdue calls.
    hung: int = 0
    timeouts: int = 0
    # How many of the ``hung`` calls have waited for minutes, during which no call has
    # succeeded.
    stuck: int = 0
    # The most common kind of error; see ``Traffic.commonest_error``.
    commonest: str = ""

    @property
    def bad(self) -> int:
        """The calls that failed or hung."""
        return self.errors + self.hung

    @property
    def mostly_hang(self) -> bool:
        """True if most bad calls got no response in time."""
        return 2 * (self.hung + self.timeouts) > self.bad


class BadCalls(NamedTuple):
    """The counts of a caller whose calls to a service have begun to go bad.

    A call is bad if it failed, hung or was slow. The counts cover the time since the
    trouble began, but no more than about the last minute.
    """

    # When the calls began to go bad. 0 if that time is earlier than this replica's
    # oldest records.
    since_ms: int
    total: int
    bad: float
    # ``are_slow``: the bad calls succeeded, but were slow. ``hang``: most of them got
    # no response in time. ``are_answered``: most of them got a 5xx response.
    are_slow: bool = False
    hang: bool = False
    are_answered: bool = False
    # True if most of the bad calls took long, however they ended.
    wait: bool = True

    @property
    def share(self) -> float:
        """The share of the calls that are bad."""
        return min(1.0, self.bad / self.total)


class Counted(NamedTuple):
    """One batch of counts from one replica, and the time at which it was written."""

    at_ms: int
    counts: CallCounts


class TrafficMeter(Listener):
    """Counts each caller's calls, and sums up the counts from all replicas."""

    # When memory is short, the counts of a service are not dropped while its calls
    # fail, because alerts need those counts.
    evictable_up_to = Worth.RUNNING

    def __init__(self, context: ReplicaContext, sleep: Sleep = asyncio.sleep) -> None:
        self._context = context
        self._sleep = sleep
        self._clock = context.clock
        self._lane = context.pacer.lane("callers")
        self._pending: dict[tuple[str, Client], CallCounts] = {}
        self._since_s = self._clock.now_s()
        # The counts that wait to be written, oldest first. They include those that did
        # not fit into the last round.
        self._unsent: dict[tuple[DependencyKey, int], CallCounts] = {}
        # One entry for each recent ``NoteTraffic`` command, oldest first. An entry has
        # the command's time, and the lists in ``_heard`` to which its counts were
        # added. It is used to remove those counts again when the command becomes too
        # old.
        self._kept: deque[tuple[int, list[list[Counted]]]] = deque()
        self._kept_counts = 0
        self._heard: dict[str, dict[DependencyKey, list[Counted]]] = {}
        # Maps a service to its number of errors and hung calls in ``_heard``. Services
        # with none have no entry.
        self._errors: dict[str, int] = {}
        self.failing, self.usual = FailingCalls(), UsualCalls()
        self._failed, self._slow = Onsets(), Onsets()
        # This replica may have missed counts that were written up to this time.
        self._missed_ms = 0
        context.listen(self)

    def add(
        self,
        service: str,
        client: Client,
        *,
        calls: int,
        errors: int,
        latencies_ms: Sequence[float] = (),
        server_errors: int = 0,
        given_up: int = 0,
        hung: int = 0,
        timeouts: int = 0,
        overdue: int = 0,
        waiting: int = 0,
        longest_ms: int = 0,
        results: Mapping[str, int] | None = None,
        deferred_ms: int = 0,
    ) -> None:
        """Count a client's calls to a service. The arguments are as in ``CallCounts``.

        ``latencies_ms`` has the latencies of some of the calls.
        """
        if (counts := self._pending.get((service, client))) is None:
            is_full = len(self._pending) >= MAX_DEPENDENCIES
            if is_full or not (calls or overdue or waiting):
                return
            counts = self._pending[service, client] = CallCounts((service, "", ""))
        counts.calls += calls
        counts.errors += errors
        counts.server_errors += server_errors
        counts.given_up += given_up
        counts.hung += hung
        counts.timeouts += timeouts
        # For now this is the sum of all calls' delays. It is turned into their mean
        # when the counts are written.
        if deferred_ms:
            into_round_s = self._clock.now_s() - self._since_s
            counts.deferred_ms += calls * centred_ms(deferred_ms, into_round_s)
        if results or overdue or waiting or longest_ms:
            _add_details(counts, overdue, waiting, longest_ms, results or {})
        add_sample(counts.latencies, calls - given_up or calls, latencies_ms)

    async def run(self) -> None:
        """Write the collected counts once per round, until cancelled."""
        while True:
            await self._sleep(ROUND_S)
            await self.report()

    async def report(self) -> None:
        """Write the counts that have been collected since the last round."""
        context, now_s = self._context, self._clock.now_s()
        pending, self._pending = self._pending, {}
        span_ms, self._since_s = max(1, int((now_s - self._since_s) * 1000)), now_s
        if not context.catalog.rules.outages or not context.proposals.has_leader():
            return
        naming = Naming(context.catalog)
        spreader = Spreader(self._lane, self._sleep, RESTS_S)
        tokens: set[DependencyKey] = set()
        has_sources = context.catalog.rules.overdue_calls
        async for part in spreader.steps(list(pending)):
            for service, client in part:
                # Free the entries one by one, as freeing them all at once would block
                # the event loop.
                counts = pending.pop((service, client))
                if context.catalog.state_of(service) is ServiceState.UNKNOWN:
                    continue
                key = naming.key(service, client, is_direct=True)
                # Callers that share a token count as one caller. But the calls from the
                # first address that uses the token are counted separately from the
                # rest. Comparing the two parts shows whether just one of these callers
                # is broken.
                source = 0
                if has_sources and key[1] == TOKEN and key not in tokens:
                    tokens.add(key)
                    source = crc32(client[2].encode())
                has_room = len(self._unsent) < MAX_DEPENDENCIES
                if has_room or (key, source) in self._unsent:
                    empty = CallCounts(key, source=source)
                    _add_to(self._unsent.setdefault((key, source), empty), counts)
        for counts in self._unsent.values():
            counts.span_ms += span_ms
        with suppress(RegistryError):
            for _ in range(MAX_COMMANDS):
                if items := self._take_unsent():
                    at_ms = self._clock.wall_ms()
                    await context.propose(NoteTraffic(items=items, at_ms=at_ms))
                if self._unsent:
                    await spreader.rest(COMMAND_STEPS)

    def _take_unsent(self) -> tuple[CallCounts, ...]:
        items, size_bytes = [], 0
        for counts in self._unsent.values():
            if size_bytes > MAX_BYTES:
                break
            counts.deferred_ms = mean_ms(counts.deferred_ms, counts.calls)
            items.append(counts)
            size_bytes += len(encode(counts))
        return tuple([self._unsent.pop((one.key, one.source)) for one in items])

    def restored(self) -> None:
        """Discard the recent counts after the catalog was restored from a snapshot.

        The replica has skipped the log entries that the snapshot covers. Their counts
        are missing, so the call rates would be wrong.
        """
        self._kept.clear()
        self._kept_counts = 0
        self._heard.clear()
        self._errors.clear()
        if self._context.catalog.callers.entries:
            self._missed_ms = self._clock.wall_ms()

    def counted(self, command: NoteTraffic) -> None:
        recent = recent_ms(self._clock.wall_ms())
        # Learn from old commands, too. After a restart, the replayed log shows what is
        # usual for each service.
        if command.at_ms < recent.stop:
            self._learn(command)
        if command.at_ms not in recent:
            if command.at_ms < recent.start:
                self._missed_ms = max(self._missed_ms, command.at_ms)
            return
        added = []
        for counts in command.items:
            callers = self._heard.setdefault(counts.key[0], {})
            added.append(rounds := callers.setdefault(counts.key, []))
            rounds.append(Counted(command.at_ms, counts))
            if bad := counts.errors + hanging(counts):
                self._add_errors(counts.key[0], bad)
            if bad or counts.key in self._failed.levels:
                self._failed.add(command.at_ms, counts, bad)
            if (slow := _slow_in(counts)) or counts.key in self._slow.levels:
                self._slow.add(command.at_ms, counts, slow)
        self._kept.append((command.at_ms, added))
        self._kept_counts += len(added)
        while len(self._kept) > MAX_KEPT or self._kept[0][0] not in recent:
            for rounds in filter(None, self._kept.popleft()[1]):
                self._drop_oldest(rounds)
        self._follow_streaks(command)

    def _learn(self, command: NoteTraffic) -> None:
        at_ms, failing = command.at_ms, self.failing
        for counts in command.items:
            name = counts.key[0]
            if counts.overdue or counts.waiting or name in failing.waits:
                has_worked = name in self.usual.histories
                failing.follow_waits(at_ms, counts, has_worked=has_worked)
            self.usual.add(at_ms, counts, is_down=bool(failing.since_ms(name, at_ms)))

    def _follow_streaks(self, command: NoteTraffic) -> None:
        failing, catalog = self.failing, self._context.catalog
        failing.expire(command.at_ms)
        for counts in command.items:
            name = counts.key[0]
            if name not in self._errors and name not in failing.streaks:
                continue
            if catalog.counts(name)[1] and not is_replaced(catalog, name):
                usual = self.usual.of(name) if catalog.rules.overdue_calls else None
                failing.add(command.at_ms, counts, self._by_source(name), usual)
            # The service has no usable instance. The errors from this time must not
            # count against it once it is back.
            else:
                failing.streaks.pop(name, None)

    def _by_source(self, service: str) -> Iterator[Rounds]:
        for rounds in self._heard[service].values():
            sources = defaultdict(list)
            for one in rounds:
                sources[one.counts.source].append(one)
            yield from sources.values()

    def _drop_oldest(self, rounds: list[Counted]) -> None:
        counts = rounds.pop(0).counts
        service = counts.key[0]
        self._kept_counts -= 1
        if bad := counts.errors + hanging(counts):
            self._add_errors(service, -bad)
        if not rounds:
            del self._heard[service][counts.key]
            if not self._heard[service]:
                del self._heard[service]

    @property
    def memory_bytes(self) -> int:
        recent = SERVICE_BYTES * len(self._heard) + COUNTED_BYTES * self._kept_counts
        return recent + HISTORY_BYTES * len(self.usual.histories)

    def names(self) -> list[str]:
        return list(dict.fromkeys([*self._heard, *self.usual.histories]))

    def forget(self, name: str) -> None:
        self._errors.pop(name, None)
        self.usual.histories.pop(name, None)
        for rounds in self._heard.pop(name, {}).values():
            self._kept_counts -= len(rounds)
            rounds.clear()

    def called(self) -> list[str]:
        """Return a new list of the services that may have been called lately."""
        return list(self._heard)

    def has_errors(self, service: str) -> bool:
        """True if a call of this service may have failed lately, or is overdue."""
        return service in self._errors or service in self.failing.waits

    def _add_errors(self, service: str, errors: int) -> None:
        if total := self._errors.pop(service, 0) + errors:
            self._errors[service] = total

    def with_errors(self) -> list[str]:
        """Return a new list of the services whose calls may have failed lately."""
        return list(dict.fromkeys([*self._errors, *self.failing.waits]))

    def failed(
        self, service: str, keys: Iterable[DependencyKey] | None = None
    ) -> Calls:
        """Count a service's calls and failures in the last minute.

        With ``keys``, count only the calls from those callers. If no call to the
        service has failed, all counts are 0, even the total.
        """
        stuck = self.failing.stuck(service, self._clock.wall_ms())
        if service not in self._errors and not stuck:
            return Calls()
        c = self.last_minute(service, keys)
        c.overdue += (stuck := min(stuck, c.waiting))
        total, hung = c.calls + hanging(c) - c.hung, hanging(c)
        return Calls(total, c.errors, hung, c.timeouts, stuck, _commonest(c))

    def last_minute(
        self, service: str, keys: Iterable[DependencyKey] | None = None
    ) -> CallCounts:
        """Add up the last minute's calls of a service, or of some of its callers."""
        return _total(self._found(service, keys))

    def overdue_calls(self, service: str) -> int:
        """Estimate how many overdue calls are waiting while no call succeeds."""
        return self.failing.stuck(service, self._clock.wall_ms(), COMPLETE_MS)

    def overdue_ms(self, service: str) -> int:
        """Return how long a call may wait before it is overdue; 0 if unknown."""
        catalog = self._context.catalog
        longest_ms = self.usual.longest_ms(service, self._clock.wall_ms())
        may_wait_ms = catalog.policies.in_force(service).may_wait_ms
        if not catalog.rules.overdue_calls or (longest_ms is None and not may_wait_ms):
            return 0
        return int(1_000 * overdue_after_s(max(longest_ms or 0, may_wait_ms) / 1_000))

    def callers_of(self, service: str) -> list[DependencyKey]:
        """Return the keys of a service's callers that have reported calls lately."""
        recent = recent_ms(self._clock.wall_ms())
        callers = self._heard.get(service, {}).items()
        return [key for key, rounds in callers if rounds[-1].at_ms in recent]

    def failed_calls(self, key: DependencyKey) -> BadCalls | None:
        """Return one caller's failed or hung calls to a service, or None."""
        since_ms, c = self._since_onset(self._failed, key)
        hung = max(hanging(c), c.waiting * WAITING_EACH_S * 1_000 / WINDOW_MS)
        if not (bad := c.errors + hung):
            return None
        hang, total = 2 * (hung + c.timeouts) > bad, round(c.calls + hung - c.hung) or 1
        wait = hang or 2 * _slow_in(c) > bad
        are_answered = 2 * c.server_errors > bad
        return BadCalls(since_ms, total, bad, False, hang, are_answered, wait)

    def slow_calls(self, key: DependencyKey) -> BadCalls | None:
        """Return one caller's slow calls to a service; None if it has none."""
        since_ms, counts = self._since_onset(self._slow, key)
        slow = _slow_in(counts)
        return BadCalls(since_ms, counts.calls, slow, are_slow=True) if slow else None

    def works(self, key: DependencyKey, since_ms: int) -> bool:
        """True if one caller's calls to a service have worked since ``since_ms``.

        Counts that were written just after ``since_ms`` are skipped, because they
        include calls from before that time.
        """
        c = self._sum(key, since_ms + COMPLETE_MS)
        bad = c.errors + c.given_up + c.overdue + _slow_in(c)
        return c.calls >= MIN_WORKING_CALLS and bad <= WORKING_SHARE * c.calls

    def _since_onset(
        self, onsets: Onsets, key: DependencyKey
    ) -> tuple[int, CallCounts]:
        if (level := onsets.levels.get(key)) is None:
            return 0, CallCounts(key)
        is_known = level.since_ms > self._missed_ms + COMPLETE_MS
        # The first counts after the trouble began also include good calls from before
        # the trouble. So skip those counts if there are later ones.
        later = self._sum(key, level.since_ms + COMPLETE_MS)
        counts = later if later.calls else self._sum(key, level.since_ms)
        return level.since_ms * is_known, counts

    def _sum(self, key: DependencyKey, since_ms: int) -> CallCounts:
        """Add up one caller's recent counts that were written after ``since_ms``.

        The result's latency histogram holds only the number of slow calls.
        """
        total, slow = CallCounts(key), 0.0
        for at_ms, counts in self._found(key[0], [key]):
            if at_ms > since_ms:
                _add_counts(total, counts)
                slow += _slow_in(counts)
        total.latencies[_SLOW_BUCKET] = slow
        return total

    def _found(
        self, service: str, keys: Iterable[DependencyKey] | None
    ) -> list[Counted]:
        callers, recent = self._heard.get(service, {}), recent_ms(self._clock.wall_ms())
        return [
            one
            for key in (callers if keys is None else keys)
            for one in callers.get(key, ())
            if one.at_ms in recent
        ]

    def of(
        self, service: str, keys: Iterable[DependencyKey] | None = None
    ) -> Traffic | None:
        """Return the traffic of a service or of some callers; None if unknown."""
        return summed(self._found(service, keys), self._clock.wall_ms())


def _slow_in(counts: CallCounts) -> float:
    if max(counts.latencies, default=0) < _SLOW_BUCKET:
        return 0.0
    return sum([n for bucket, n in counts.latencies.items() if bucket >= _SLOW_BUCKET])


def centred_ms(deferred_ms: int, into_round_s: float) -> int:
    """Correct a report's deferral for the time at which it arrived in the round.

    Rates spread the calls evenly over the deferral and the whole round. But a report
    that arrives early in the round has older calls than one that arrives late. To move
    the middle of that period by a second, the deferral must change by two.

    >>> [centred_ms(15_000, into_round_s) for into_round_s in (0, 5, 10)]
    [25000, 15000, 5000]

    A short deferral changes less, so that the result stays above 0.

    >>> [centred_ms(1, into_round_s) for into_round_s in (0, 5, 10)]
    [1, 1, 1]
    """
    change_ms, most_ms = int(1000 * (ROUND_S - 2 * into_round_s)), deferred_ms - 1
    return deferred_ms + max(-most_ms, min(most_ms, change_ms))


def mean_ms(total_ms: int, calls: int) -> int:
    """Return the mean time per call, rounded up."""
    return -(-total_ms // max(1, calls))


def recent_ms(now_ms: int) -> range:
    """Return the timestamps for which a batch of counts is treated as recent.

    The range begins a little over a minute ago. It ends a minute in the future, because
    the clock of the replica that wrote the batch may be ahead.
    """
    return range(now_ms - COMPLETE_MS - WINDOW_MS + 1, now_ms + WINDOW_MS)


def summed(found: list[Counted], now_ms: int) -> Traffic | None:
    """Return the traffic metrics of these counts; None if no call has ended."""
    total = _total(found)
    return traffic_of(per_second(found, now_ms), total) if total.calls else None


def _total(found: list[Counted]) -> CallCounts:
    total = CallCounts(("", "", ""))
    for one in found:
        _add_to(total, one.counts)
    return total


def _commonest(counts: CallCounts) -> str:
    results = Counter(counts.results) + Counter(hung=hanging(counts))
    return max(sorted(results), key=results.__getitem__, default="")


def traffic_of(rate: float, total: CallCounts) -> Traffic:
    """Return the rounded traffic metrics, with the percentiles of the latencies."""
    p50, p95, p99 = (percentile_ms(total.latencies, p) for p in (0.5, 0.95, 0.99))
    errors, given_up = total.errors / total.calls, total.given_up / total.calls
    return Traffic(
        short(rate), short(errors), p50, p95, p99, short(given_up), _commonest(total)
    )


def _add_to(total: CallCounts, counts: CallCounts) -> None:
    _add_counts(total, counts)
    add_latencies(total.latencies, counts.latencies)


def _add_counts(total: CallCounts, counts: CallCounts) -> None:
    total.calls += counts.calls
    total.errors += counts.errors
    total.server_errors += counts.server_errors
    total.given_up += counts.given_up
    total.hung += counts.hung
    total.timeouts += counts.timeouts
    total.deferred_ms += counts.deferred_ms
    _add_details(
        total, counts.overdue, counts.waiting, counts.longest_ms, counts.results
    )


def _add_details(
    total: CallCounts,
    overdue: int,
    waiting: int,
    longest_ms: int,
    results: Mapping[str, int],
) -> None:
    total.overdue += overdue
    total.waiting += waiting
    total.longest_ms = max(total.longest_ms, longest_ms)
    for result, count in results.items():
        total.results[result] = total.results.get(result, 0) + count


def per_second(found: list[Counted], now_ms: int, window_ms: int = WINDOW_MS) -> float:
    """Return the calls per second in the latest window with complete counts."""
    weights = weights_of(found, now_ms, window_ms)
    return sum([one.counts.calls * w for one, w in zip(found, weights, strict=True)])


def weights_of(
    found: list[Counted], now_ms: int, window_ms: int = WINDOW_MS
) -> list[float]:
    """Return one factor per batch, which turns its calls into calls per second.

    The call rate is the sum of each batch's calls times its factor. The rate is
    measured over a time window. If only a part of a batch's time span lies in that
    window, only that part of its calls counts.

    While callers are allowed to delay their reports of successes, the latest counts are
    incomplete. The window then ends DEFER_MS earlier.
    """
    spans = [(at_ms, c.span_ms + c.deferred_ms) for at_ms, c in found]
    end_ms = now_ms - COMPLETE_MS
    if any(c.deferred_ms and at_ms > end_ms - DEFER_MS for at_ms, c in found):
        end_ms, window_ms = end_ms - DEFER_MS, WINDOW_MS - DEFER_MS
    end_ms = max(end_ms, min(spans)[0])
    begin_ms = max(end_ms - window_ms, min(at_ms - span_ms for at_ms, span_ms in spans))
    weights = []
    for at_ms, span_ms in spans:
        inside_ms = min(at_ms, end_ms) - max(at_ms - span_ms, begin_ms)
        weights.append(1000 * max(0, inside_ms) / span_ms / (end_ms - begin_ms))
    return weights
