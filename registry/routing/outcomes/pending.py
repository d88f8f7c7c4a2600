"""Buffers reported calls in bounded memory, to write each to the log at most once.

Each instance has a sliding *window* of its recent calls. The window is divided into
*buckets*, each of which covers a span of time or a number of calls:

    older  [ bucket | bucket | ... | bucket ]  newest

A bucket has one *tally* for each *reporter*. A reporter is a client that reports its
calls, and its tally counts its successes and failures.

A window is *due* when its calls must be sent to the leader. It becomes due when a call
fails, or while the instance's breaker is not closed. ``take`` moves the calls of the
due windows into a ``Batch`` for the log. If the log has certainly not accepted that
batch, ``give_back`` returns the calls to their windows.

While all calls succeed, nothing needs to be sent: old buckets are dropped, and nothing
is written to the log. After a failure the whole window is sent, since the leader needs
the successes to calculate the failure rate. While the failure is in the window, later
successes are sent too, but are batched for up to ``SUCCESS_WAIT_S``.
"""

import math
from collections import OrderedDict, deque
from dataclasses import dataclass, field

import msgspec

from registry.routing.outcomes.counting import Tally, calls, fails
from registry.selection.results import OK
from registry.state.catalog.commands import Counts, Heard, Key, PickReport
from registry.state.catalog.policies.policy import Window, WindowType

MAX_INSTANCES = 100_000
# A tally holds one reporter's call counts in one bucket, and takes a few hundred bytes.
# The windows of all instances together hold at most this many tallies.
MAX_TALLIES = 400_000
# The most reports that wait to be forwarded to the replica that made their pick. Beyond
# this limit, the oldest report is dropped.
MAX_PICKS = 10_000
# One window keeps separate counts for at most this many reporters. All further
# reporters are counted together as OTHERS. The limit is doubled for reporters whose
# calls fail, so that a broken caller can be identified.
MAX_REPORTERS = 8
OTHERS = "others"

# One ``Outcomes`` command holds at most ITEMS_AT_ONCE items, and at most PICKS_AT_ONCE
# forwarded reports. An item has one reporter's counts for one instance.
ITEMS_AT_ONCE = 500
PICKS_AT_ONCE = 500
# The approximate size limit of one command. A log entry holds at most 256 KiB, and must
# also have room for other commands.
BYTES_AT_ONCE = 64 * 1024
# How long successes wait to be batched with others.
SUCCESS_WAIT_S = 1.0
# If an instance's last success was reported at least this long ago, its successes are
# marked as old when they are sent. At the leader, old successes do not end a streak of
# failures.
#
# This matters when calls hang. A client reports a hanging call as overdue only after a
# wait that is longer than OLD_S. So when that report arrives, the successes from before
# the hanging call already count as old.
OLD_S = 4.0

_NEVER_S = -math.inf
# An alias for speed: looking up an enum member is slow.
_COUNT = WindowType.COUNT
_encoder = msgspec.msgpack.Encoder()


@dataclass(slots=True, eq=False)
class Bucket:
    """The calls in one slice of a sliding window, counted for each reporter."""

    # Orders the buckets of a window. If the window covers a fixed time, this is the
    # bucket's start time divided by the length of a bucket. If the window covers a
    # fixed number of calls, the buckets are simply numbered 0, 1, 2 and so on.
    number: int
    tallies: dict[str, Tally] = field(default_factory=dict)
    calls: int = 0


class PendingWindow:
    """One instance's reported calls that have not been sent to the leader yet.

    A new window replaces this one when the breaker has a transition (a new epoch), or
    the policy's window settings change.

    Invariant: all buckets together name at most twice ``MAX_REPORTERS`` reporters,
    plus OTHERS.
    """

    __slots__ = (
        "_buckets",
        "_failed_s",
        "_failing",
        "_passed_s",
        "_reporters",
        "_since_failure",
        "epoch",
        "window",
    )

    def __init__(self, epoch: int, window: Window) -> None:
        self.epoch = epoch
        self.window = window
        self._buckets: list[Bucket] = []
        self._reporters: set[str] = set()
        # The tallies (the counts of one reporter in one bucket) whose latest calls
        # failed. They are listed here so that the next success can reset their counts
        # of consecutive failures.
        self._failing: list[Tally] = []
        # The time of the last failure, and the number of calls since then.
        self._failed_s = _NEVER_S
        self._since_failure = 0
        self._passed_s = _NEVER_S

    @property
    def tallies(self) -> int:
        """The number of ``Tally`` objects in this window's buckets.

        ``PendingOutcomes`` uses this number to limit the memory of all windows.
        """
        return sum([len(bucket.tallies) for bucket in self._buckets])

    @property
    def calls(self) -> int:
        return sum([bucket.calls for bucket in self._buckets])

    def is_of(self, epoch: int, window: Window) -> bool:
        """Return whether this window has the given breaker epoch and settings."""
        is_same = self.window is window or self.window == window
        return self.epoch == epoch and is_same

    def add(self, reporter: str, counts: Counts, now_s: float) -> int:
        """Count calls that have just ended.

        Return by how much the number of ``Tally`` objects in this window has changed,
        so that ``PendingOutcomes`` can track its memory. The result is negative if more
        of them expired than were added.
        """
        count, added = calls(counts), 0
        bucket = self._buckets[-1] if self._buckets else None
        if bucket is None or _is_over(bucket, self.window, now_s):
            added -= self.expire(now_s)
            bucket = Bucket(_number(bucket, self.window, now_s))
            self._buckets.append(bucket)
            self._reporters = set(self._names())
        if reporter not in self._reporters:
            if len(self._reporters) < MAX_REPORTERS * (2 if fails(counts) else 1):
                self._reporters.add(reporter)
            else:
                reporter = OTHERS
        tally = bucket.tallies.get(reporter)
        if tally is None:
            tally = bucket.tallies[reporter] = Tally()
            added += 1
        if counts.ok and not counts.are_old:
            self._passed_s = now_s
            self._end_row()
        tally.add(counts, are_old=counts.are_old)
        if counts.trailing and tally not in self._failing:
            self._failing.append(tally)
        bucket.calls += count
        if fails(counts):
            self.note_failure(now_s)
        else:
            self._since_failure += count
        return added

    def add_success(self, reporter: str, now_s: float) -> bool:
        """Count a success on the fast path. Return False if ``add`` is needed."""
        if self._failed_s != _NEVER_S or not self._buckets:
            return False
        bucket = self._buckets[-1]
        tally = bucket.tallies.get(reporter)
        if tally is None or _is_over(bucket, self.window, now_s):
            return False
        tally.ok += 1
        bucket.calls += 1
        self._passed_s = now_s
        return True

    def _end_row(self) -> None:
        # Consecutive failures are counted over all reporters of an instance, so a
        # success of any reporter ends the streak.
        for tally in self._failing:
            tally.trailing = tally.trailing_connect = 0
        self._failing.clear()

    def note_failure(self, now_s: float) -> None:
        """Note a failed call.

        For as long as this failure stays in the sliding window, the leader is also sent
        the successful calls.
        """
        self._failed_s, self._since_failure = now_s, 0

    def has_failed(self, now_s: float) -> bool:
        """True if a call has failed recently, so that successes must be sent too.

        A failure is recent while it is within the window's length, even if it has
        already been sent. The result is also True if no call has been counted since the
        last failure, however long ago that was. The leader must get the first success
        after a failure, to reset its count of consecutive failures.
        """
        if self._failed_s == _NEVER_S:
            return False
        if not self._since_failure:
            return True
        if self.window.type is _COUNT:
            return self._since_failure < self.window.size
        return now_s - self._failed_s < self.window.size / 1000

    def expire(self, now_s: float) -> int:
        """Drop the buckets that have slid out of the window.

        Return how many ``Tally`` objects they held, so that ``PendingOutcomes`` can
        track its memory.
        """
        buckets, window, expired = self._buckets, self.window, 0
        if window.type is _COUNT:
            left = self.calls
            while (
                expired < len(buckets) and left - buckets[expired].calls >= window.size
            ):
                left -= buckets[expired].calls
                expired += 1
        else:
            oldest = int(now_s / _width_s(window)) - window.buckets
            while expired < len(buckets) and buckets[expired].number <= oldest:
                expired += 1
        tallies = sum([len(bucket.tallies) for bucket in buckets[:expired]])
        del buckets[:expired]
        return tallies

    def items(self, key: Key, now_s: float) -> tuple[Heard, ...]:
        """Sum up this window's calls for each reporter, to send them to the leader.

        Each sum is returned as one item for an ``Outcomes`` command.
        """
        sums: dict[str, Tally] = {}
        for bucket in self._buckets:
            for reporter, tally in bucket.tallies.items():
                sums.setdefault(reporter, Tally()).add(tally)
        # The leader counts consecutive failures in the order of the items. So the
        # reporters whose last calls failed come last.
        ordered = sorted(sums.items(), key=lambda item: item[1].trailing > 0)
        are_old = now_s >= self._passed_s + OLD_S
        return tuple(
            [Heard(key, self.epoch, r, t.counts(are_old=are_old)) for r, t in ordered]
        )

    def take_out(self) -> list[Bucket]:
        """Remove and return all buckets, to send them."""
        taken, self._buckets = self._buckets, []
        self._failing.clear()
        return taken

    def give_back(self, taken: list[Bucket]) -> None:
        """Put back the buckets from the last ``take_out``, as they were not sent."""
        kept = self._buckets
        if taken and kept and kept[0].number <= taken[-1].number:
            # Calls have arrived since ``take_out``, and have started a new bucket for
            # the same part of the window as the last bucket that is put back. Merge
            # these two buckets. Otherwise each failed attempt to send would leave the
            # window with one more bucket.
            last, first = taken[-1], kept.pop(0)
            for reporter, tally in first.tallies.items():
                last.tallies.setdefault(reporter, Tally()).add(tally)
            last.calls += first.calls
        self._buckets = taken + kept
        tallies = [t for b in self._buckets for t in b.tallies.values()]
        self._failing = [tally for tally in tallies if tally.trailing]
        names = self._names()
        self._reporters = set(names[: 2 * MAX_REPORTERS])
        for bucket in self._buckets:
            for name in names[2 * MAX_REPORTERS :]:
                if (extra := bucket.tallies.pop(name, None)) is not None:
                    bucket.tallies.setdefault(OTHERS, Tally()).add(extra)

    def _names(self) -> list[str]:
        names = dict.fromkeys([r for b in self._buckets for r in b.tallies])
        names.pop(OTHERS, None)
        return list(names)


def _width_s(window: Window) -> float:
    return window.size / 1000 / window.buckets


def _is_over(bucket: Bucket, window: Window, now_s: float) -> bool:
    if window.type is _COUNT:
        return bucket.calls * window.buckets >= window.size
    return int(now_s / _width_s(window)) > bucket.number


def _number(former: Bucket | None, window: Window, now_s: float) -> int:
    if window.type is _COUNT:
        return 0 if former is None else former.number + 1
    return int(now_s / _width_s(window))


@dataclass(slots=True, eq=False)
class Batch:
    """The contents of one `Outcomes` command, and the buckets that they came from.

    The buckets are kept so that they can be put back if the log refuses the command.
    """

    items: list[Heard]
    picks: list[PickReport]
    taken: list[tuple[Key, PendingWindow, list[Bucket]]]

    @property
    def calls(self) -> int:
        calls = sum([bucket.calls for _, _, taken in self.taken for bucket in taken])
        return calls + len(self.picks)


class PendingOutcomes:
    """All reported calls that this replica has not written to the log yet.

    The event loop owns this object. ``_windows`` has each instance's buffered calls.
    ``_due`` lists the instances whose calls must be sent, and ``_picks`` has the
    reports that must be forwarded to other replicas.

    Invariant: each instance in ``_due`` is also in ``_windows``. While ``_due`` or
    ``_picks`` is not empty, ``due_s`` is finite.
    """

    def __init__(
        self, *, max_instances: int = MAX_INSTANCES, max_tallies: int = MAX_TALLIES
    ) -> None:
        self._max_instances = max_instances
        self._max_tallies = max_tallies
        # The windows in LRU order: the least recently reported instance comes first.
        self._windows: OrderedDict[Key, PendingWindow] = OrderedDict()
        self._tallies = 0
        self._due: OrderedDict[Key, None] = OrderedDict()
        self._picks: deque[PickReport] = deque()
        # When the next batch should be taken.
        self.due_s = math.inf
        # Calls that should have been sent, but were dropped for lack of room.
        self.dropped = 0

    def __contains__(self, key: Key) -> bool:
        return key in self._windows

    @property
    def waiting(self) -> int:
        """The number of instances and forwarded reports that wait to be sent."""
        return len(self._due) + len(self._picks)

    @property
    def instances(self) -> int:
        return len(self._windows)

    def add(
        self,
        key: Key,
        epoch: int,
        reporter: str,
        counts: Counts,
        *,
        window: Window,
        is_on_trial: bool,
        now_s: float,
    ) -> None:
        """Buffer reported calls to an instance, and schedule them if they must be sent.

        ``epoch`` identifies the last transition of the instance's breaker. The calls
        must have been picked after that transition.

        Failures are sent at once. Successes are normally sent only if a call has failed
        recently. But with ``is_on_trial``, all calls are sent at once. Set it if the
        breaker is half open or in the state ``monitor``.
        """
        pending = self._windows.get(key)
        if pending is None or not pending.is_of(epoch, window):
            self.drop(key)
            pending = self._windows[key] = PendingWindow(epoch, window)
        else:
            self._windows.move_to_end(key)
            if (
                counts is OK
                and not is_on_trial
                and pending.add_success(reporter, now_s)
            ):
                return
        has_failed = pending.has_failed(now_s)
        added = pending.add(reporter, counts, now_s)
        self._tallies += added
        if is_on_trial or fails(counts):
            self._due[key] = None
            self.due_s = min(self.due_s, now_s)
        elif has_failed:
            self._due[key] = None
            self.due_s = min(self.due_s, now_s + SUCCESS_WAIT_S)
        if added > 0:
            self._make_room()

    def failed_elsewhere(self, key: Key, epoch: int, now_s: float) -> None:
        """Note that another replica has reported failed calls to an instance.

        This schedules the successes that this replica has buffered for the instance, to
        be sent at once. The leader needs both the failures and the successes to
        calculate the instance's failure rate.
        """
        pending = self._windows.get(key)
        if pending is None or pending.epoch != epoch:
            return
        pending.note_failure(now_s)
        if pending.calls:
            self._due[key] = None
            self.due_s = min(self.due_s, now_s)

    def forward(self, report: PickReport, now_s: float) -> None:
        """Queue a report, to forward it to the replica that made the pick."""
        self._picks.append(report)
        if len(self._picks) > MAX_PICKS:
            self._picks.popleft()
            self.dropped += 1
        self.due_s = min(self.due_s, now_s)

    def epoch(self, key: Key) -> int | None:
        """Return the breaker epoch in which an instance's buffered calls were picked.

        The epoch identifies the breaker's last transition. Returns None if this replica
        has no window of calls for the instance.
        """
        pending = self._windows.get(key)
        return None if pending is None else pending.epoch

    def drop(self, key: Key) -> int:
        """Drop an instance's window. Return how many calls were waiting to be sent."""
        pending = self._windows.pop(key, None)
        if pending is None:
            return 0
        self._tallies -= pending.tallies
        was_due = key in self._due
        self._due.pop(key, None)
        return pending.calls if was_due else 0

    def take(self, now_s: float) -> Batch:
        """Take as many due outcomes as fit in one command. The others stay due."""
        batch = Batch([], [], [])
        size = 0
        while self._picks and len(batch.picks) < PICKS_AT_ONCE:
            size += len(_encoder.encode(self._picks[0]))
            if size > BYTES_AT_ONCE and batch.picks:
                break
            batch.picks.append(self._picks.popleft())
        while self._due:
            key = next(iter(self._due))
            pending = self._windows[key]
            self._tallies -= pending.expire(now_s)
            items = pending.items(key, now_s)
            size += len(_encoder.encode(items))
            count = len(batch.items) + len(items)
            is_full = count > ITEMS_AT_ONCE or size > BYTES_AT_ONCE
            if is_full and (batch.items or batch.picks):
                break
            del self._due[key]
            if items:
                self._tallies -= pending.tallies
                batch.items += items
                batch.taken.append((key, pending, pending.take_out()))
        self.due_s = now_s if self._due or self._picks else math.inf
        return batch

    def give_back(self, batch: Batch, now_s: float) -> None:
        """Put back a batch that is certainly not in the log, to send it again."""
        for pick in reversed(batch.picks):
            if len(self._picks) < MAX_PICKS:
                self._picks.appendleft(pick)
            else:
                self.dropped += 1
        for key, pending, taken in reversed(batch.taken):
            if self._windows.get(key) is not pending:
                # The instance's window is gone. Either the instance's breaker has
                # changed meanwhile, or the window was evicted for lack of room.
                self.dropped += sum([bucket.calls for bucket in taken])
                continue
            before = pending.tallies
            pending.give_back(taken)
            self._tallies += pending.tallies - before
            self._due[key] = None
            self._due.move_to_end(key, last=False)
        if self._due or self._picks:
            self.due_s = min(self.due_s, now_s)
        self._make_room()

    def _make_room(self) -> None:
        while len(self._windows) > 1 and (
            len(self._windows) > self._max_instances
            or self._tallies > self._max_tallies
        ):
            self.dropped += self.drop(next(iter(self._windows)))
