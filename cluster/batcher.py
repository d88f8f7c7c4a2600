"""Group commit: commands that arrive while a batch is in flight form the next batch.

One batch is in flight at a time. It has a number, and it is proposed again, whole,
until its outcome is known or no caller waits for it any more. The ledger (see `ledger`)
applies each batch number only once, so a leader election delays the callers but does
not fail them. The callers get the result of the first attempt that is applied, even if
the batcher had stopped waiting for that attempt.

A log entry costs every replica the same, however many commands it contains. So after a
large batch, the batcher pauses briefly, and lets the clients that it has just answered
add their next commands. Without the pause, the clients would split into two groups that
alternate, and the log would need twice as many entries.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Collection, Sequence
from enum import Enum, auto
from typing import Any

import msgspec

from cluster.config import Limits, Timing, none_is_large
from cluster.errors import (
    ClusterError,
    NoLeader,
    OutcomeUnknown,
    Overloaded,
    Refused,
    Stopping,
    TooLarge,
)
from cluster.ledger import Batch, BatchResult, encode_batch
from cluster.state_machine import LEFT_OUT, POSITIONS_PER_INDEX, Applied, Withdrawn

# How often the batcher looks for callers whose deadline has passed. One such check
# takes at most about 4 ms, with 16,384 callers.
SWEEP_S = 0.05
# After a large batch, the batcher pauses briefly, so that the callers that it has just
# answered can add their next commands to the next batch. A batch counts as large if its
# size plus that of the queued commands reaches this limit. The limit is about two
# registrations or a dozen heartbeats.
LARGE_BATCH_BYTES = 512
# The pause after a large batch ends early once enough new commands are queued. To find
# how much is enough, add the size of the finished batch and the bytes that were queued
# when it finished, and take this fraction of the sum. Example: a batch of 800 bytes
# finishes while 200 bytes are queued. The pause then ends as soon as 900 bytes are
# queued.
ENOUGH_SHARE = 0.9
# Longest pause after a large batch, as a share of the time that the batch took.
PAUSE_SHARE = 0.25
# Bounds of the pause after a large batch. The event loop cannot time a shorter pause
# than the minimum. Without the maximum, a batch that was held up by an election would
# be followed by a long pause.
MIN_PAUSE_S, MAX_PAUSE_S = 0.001, 0.01
# Pause before a refused batch is proposed again, unless the leader changes earlier.
RETRY_S = 0.01
# The batcher may propose a batch again before its earlier attempts are answered. It
# awaits the answers of at most this many attempts. At the limit, it stops waiting for
# the oldest attempt.
MAX_UNANSWERED = 8


class AttemptOutcome(Enum):
    """How one attempt to propose a batch ended."""

    DONE = auto()
    # This attempt certainly did not put the batch into the log.
    REFUSED = auto()
    # Refused because the leader's queue is full.
    OVERLOADED = auto()
    UNKNOWN = auto()


OnOutcome = Callable[[AttemptOutcome, BatchResult | None], None]


class Waiter(msgspec.Struct):
    """A caller that waits for the outcome of its commands, until its deadline.

    All commands of one caller go into the same log entry. A caller without commands is
    a barrier: it only waits until a new entry is applied.
    """

    commands: Sequence[bytes]
    size_bytes: int
    future: asyncio.Future[Applied[Any]]
    deadline_s: float
    # A callback through which the caller can take back some of its commands. It returns
    # their offsets in ``commands``. Only ``Batcher.propose_all`` sets this callback. If
    # it is set, ``future`` gets a list of outcomes instead of one outcome.
    withdrawn: Withdrawn | None = None
    # The offsets, in ``commands``, of the commands that the caller had withdrawn when
    # the batch was built. They are not proposed.
    left_out: Collection[int] = ()

    @property
    def count(self) -> int:
        """The queue slots that this caller uses: one per command or barrier."""
        return len(self.commands) or 1

    def take(self) -> Sequence[bytes]:
        """Return the commands that are still wanted, for a new batch."""
        left_out = () if self.withdrawn is None else frozenset(self.withdrawn())
        self.left_out = left_out
        if not left_out:
            return self.commands
        return [c for place, c in enumerate(self.commands) if place not in left_out]

    def resolve(self, position: int, outcomes: list[bytes]) -> None:
        """Give the caller its outcomes, with LEFT_OUT for each withdrawn command."""
        if self.future.done():
            return
        if self.withdrawn is None:
            self.future.set_result(Applied(position, b"".join(outcomes)))
            return
        for place in sorted(self.left_out):
            outcomes.insert(place, LEFT_OUT)
        self.future.set_result(Applied(position, outcomes))

    def expire(self, now_s: float, error: ClusterError) -> bool:
        """If the caller still waits and its deadline has passed, give it ``error``.

        Returns True if the caller got the error.
        """
        if self.future.done() or now_s < self.deadline_s:
            return False
        self.future.set_exception(error)
        return True


class CommandQueue:
    """The queue of waiters whose commands or barriers are in no batch yet.

    Invariants: ``len(queue)`` is the sum of ``count`` over all queued waiters, and
    ``size_bytes`` is the sum of their ``size_bytes``.
    """

    def __init__(self, limits: Limits) -> None:
        self._limits = limits
        self._waiters: deque[Waiter] = deque()
        self._count = 0
        self.size_bytes = 0

    def __len__(self) -> int:
        """Return the number of commands and barriers that wait."""
        return self._count

    def admit(self, waiter: Waiter) -> None:
        """Add a waiter. Raises Overloaded if there is no room."""
        count = self._count + waiter.count
        size_bytes = self.size_bytes + waiter.size_bytes
        limits = self._limits
        if count > limits.waiting_commands or size_bytes > limits.waiting_bytes:
            raise Overloaded(f"{self._count} commands are waiting already")
        self._waiters.append(waiter)
        self._count, self.size_bytes = count, size_bytes

    def put_back(self, waiters: list[Waiter]) -> None:
        """Put waiters back at the front of the queue, even beyond its limits."""
        self._waiters.extendleft(reversed(waiters))
        self._count += sum(waiter.count for waiter in waiters)
        self.size_bytes += sum(waiter.size_bytes for waiter in waiters)

    def take(self) -> tuple[list[Waiter], list[bytes]]:
        """Dequeue the waiters that fit into one entry.

        Returns those waiters, and the commands to propose for them.
        """
        waiters, limits = self._waiters, self._limits
        taken: list[Waiter] = []
        commands: list[bytes] = []
        size_bytes = 0
        while waiters and len(commands) < limits.entry_commands:
            waiter = waiters[0]
            if commands and (
                size_bytes + waiter.size_bytes > limits.entry_bytes
                or len(commands) + len(waiter.commands) > limits.entry_commands
            ):
                break
            waiters.popleft()
            self._forget(waiter)
            if waiter.future.done():
                continue  # The caller was cancelled before its commands were proposed.
            wanted = waiter.take()
            if waiter.commands and not wanted:
                waiter.resolve(0, [])
                continue
            taken.append(waiter)
            commands += wanted
            size_bytes += waiter.size_bytes
        return taken, commands

    def expire(self, now_s: float, error: ClusterError) -> tuple[int, float]:
        """Refuse overdue waiters; return their count and the next deadline."""
        kept: deque[Waiter] = deque()
        expired, earliest_s = 0, float("inf")
        for waiter in self._waiters:
            if waiter.expire(now_s, error):
                expired += waiter.count
            if waiter.future.done():
                self._forget(waiter)
            else:
                kept.append(waiter)
                earliest_s = min(earliest_s, waiter.deadline_s)
        self._waiters = kept
        return expired, earliest_s

    def _forget(self, waiter: Waiter) -> None:
        self._count -= waiter.count
        self.size_bytes -= waiter.size_bytes


class BatchInFlight:
    """One numbered batch, from the first attempt to propose it until it ends."""

    __slots__ = ("attempt", "maybe_logged", "open", "payload", "waiters")

    def __init__(self, payload: bytes, waiters: list[Waiter]) -> None:
        self.payload = payload
        self.waiters = waiters
        self.attempt = 0
        # True while the latest attempt to propose this batch has no answer.
        self.open = False
        self.maybe_logged = False

    def resolve(self, result: BatchResult) -> None:
        """Give every waiter the log position and the outcomes of its commands."""
        base, place = result.position, 0
        for waiter in self.waiters:
            end = place + len(waiter.commands) - len(waiter.left_out)
            position = base + place if waiter.commands else base
            waiter.resolve(position, result.outcomes[place:end])
            place = end

    def fail(self, error: Refused) -> None:
        """Refuse every waiter."""
        for waiter in self.waiters:
            if not waiter.future.done():
                waiter.future.set_exception(error)

    def expire(self, now_s: float, error: Refused) -> tuple[int, float]:
        """Fail overdue waiters; return their count and the next deadline.

        The batch may be in the log already, so a waiter with commands gets
        OutcomeUnknown. A waiter without commands (a barrier) gets ``error``, which
        tells it that a retry is safe.
        """
        unknown = OutcomeUnknown(str(error))
        expired = sum(
            waiter.count
            for waiter in self.waiters
            if waiter.expire(now_s, unknown if waiter.commands else error)
        )
        left = [w.deadline_s for w in self.waiters if not w.future.done()]
        return expired, min(left, default=float("inf"))


class Batcher:
    """Gathers commands into numbered batches, and proposes one batch at a time.

    The callback ``submit(payload, answer)`` makes one attempt to propose a batch to
    Raft, and reports the result by calling ``answer`` at most once. ``submit`` returns
    a function with which the batcher stops waiting for that result.
    """

    def __init__(
        self,
        node_id: str,
        incarnation: bytes,
        submit: Callable[[bytes, OnOutcome], Callable[[], None]],
        *,
        timing: Timing,
        limits: Limits,
        schema: Callable[[], int] = lambda: 1,
        may_be_large: Callable[[bytes, int], bool] = none_is_large,
    ) -> None:
        self._node_id = node_id
        self._incarnation = incarnation
        self._submit = submit
        self._schema = schema
        self._may_be_large = may_be_large
        self._raise_to = 0
        self._attempt_s = timing.attempt_s
        self._limits = limits
        self._loop = asyncio.get_running_loop()
        self._waiting = CommandQueue(limits)
        self._flight: BatchInFlight | None = None
        # The unanswered attempts to propose the batch in flight. Maps each attempt's
        # number to a function that stops waiting for the attempt's answer.
        self._unanswered: dict[int, Callable[[], None]] = {}
        self._number = 0
        self._timer: asyncio.TimerHandle | None = None
        self._sweeper: asyncio.TimerHandle | None = None
        self._earliest_s = float("inf")
        self._launching = False
        # The pause between two batches ends early once this many bytes are queued.
        self._awaited_bytes = 0.0
        self._launched_s = 0.0
        self._paused = False
        self._closed = False
        self.batches = 0
        self.commands = 0
        self.attempts = 0
        self.expired = 0

    # -- proposing

    def propose(
        self, command: bytes, deadline_s: float
    ) -> asyncio.Future[Applied[bytes]]:
        """Return a future of the command's outcome. Raises subclasses of Refused."""
        return self._enqueue((command,), deadline_s)

    def propose_all(
        self, commands: Sequence[bytes], deadline_s: float, withdrawn: Withdrawn
    ) -> asyncio.Future[Applied[list[bytes]]]:
        """Like ``propose``, for a group of commands that go into one entry.

        The commands of a group may total at most ``Limits.command_bytes``. When the
        entry is built, ``withdrawn()`` tells which commands the caller no longer wants.
        Those are not proposed, and get the outcome LEFT_OUT. The result has the log
        position of the first command that was proposed, or 0 if all were withdrawn.
        """
        if not 0 < len(commands) <= POSITIONS_PER_INDEX:
            raise ValueError(f"a group has 1 to {POSITIONS_PER_INDEX} commands")
        return self._enqueue(commands, deadline_s, withdrawn)

    def barrier(self, deadline_s: float) -> asyncio.Future[Applied[bytes]]:
        """Return a future that is done once a new log entry has been applied.

        Such a request is called a barrier. It is queued like a command and goes into a
        later batch, but it adds no command to that batch.
        """
        return self._enqueue((), deadline_s)

    def raise_schema(self, schema: int) -> None:
        """Make the next batches ask the cluster to raise its schema to ``schema``.

        Pass 0 to stop asking.
        """
        self._raise_to = schema
        if schema and self._flight is None and not self._closed:
            self._launch_soon()

    def _enqueue(
        self,
        commands: Sequence[bytes],
        deadline_s: float,
        withdrawn: Withdrawn | None = None,
    ) -> asyncio.Future[Applied[Any]]:
        size_bytes = sum(map(len, commands))
        if size_bytes > self._limits.command_bytes:
            self._check_large(commands, size_bytes)
        if self._closed:
            raise Stopping("this replica is shutting down")
        future: asyncio.Future[Applied[Any]] = self._loop.create_future()
        self._waiting.admit(Waiter(commands, size_bytes, future, deadline_s, withdrawn))
        if deadline_s < self._earliest_s:
            self._earliest_s = deadline_s
        if self._sweeper is None:
            self._sweeper = self._loop.call_later(SWEEP_S, self._sweep)
        if self._flight is None and self._waiting.size_bytes >= self._awaited_bytes:
            self._end_pause()
        return future

    def _check_large(self, commands: Sequence[bytes], size_bytes: int) -> None:
        """Raise TooLarge if the commands together exceed their size limit.

        A single command gets a higher limit if ``may_be_large`` is true for it.
        """
        max_bytes = self._limits.command_bytes
        if len(commands) == 1 and self._may_be_large(commands[0], self._schema()):
            max_bytes = self._limits.large_command_bytes
        if size_bytes > max_bytes:
            raise TooLarge(f"{size_bytes} bytes are more than {max_bytes}")

    # -- the batch in flight

    def _launch_soon(self) -> None:
        if not self._launching:
            self._launching = True
            self._loop.call_soon(self._launch)

    def _launch(self) -> None:
        self._launching = False
        if self._flight is not None or self._paused or self._timer is not None:
            return
        schema = self._schema()
        raise_to = self._raise_to if self._raise_to > schema else 0
        waiters, commands = self._waiting.take()
        if not waiters and not raise_to:
            return
        self._number += 1
        self._launched_s = self._loop.time()
        self.batches += 1
        self.commands += len(commands)
        batch = Batch(
            schema,
            self._node_id,
            self._incarnation,
            self._number,
            commands,
            raise_to,
        )
        self._flight = BatchInFlight(encode_batch(batch), waiters)
        self._attempt()

    def _attempt(self) -> None:
        flight = self._flight
        if flight is None:
            return
        self._cancel_timer()
        if len(self._unanswered) >= MAX_UNANSWERED:
            self._unanswered.pop(min(self._unanswered))()
        flight.attempt += 1
        flight.open = True
        self.attempts += 1
        attempt = flight.attempt

        def answer(outcome: AttemptOutcome, result: BatchResult | None) -> None:
            if self._flight is not flight:
                return
            self._unanswered.pop(attempt, None)
            is_done = outcome is AttemptOutcome.DONE and result is not None
            if is_done or flight.attempt == attempt:
                self._on_answer(flight, outcome, result)

        self._timer = self._loop.call_later(self._attempt_s, self._timed_out)
        self._unanswered[attempt] = self._submit(flight.payload, answer)

    def _timed_out(self) -> None:
        if self._flight is not None:
            self._flight.maybe_logged |= self._flight.open
            self._attempt()

    def _on_answer(
        self, flight: BatchInFlight, outcome: AttemptOutcome, result: BatchResult | None
    ) -> None:
        flight.open = False
        if outcome is AttemptOutcome.DONE and result is not None:
            flight.resolve(result)
            self._land()
            return
        if outcome is AttemptOutcome.UNKNOWN or outcome is AttemptOutcome.DONE:
            flight.maybe_logged = True
        elif not flight.maybe_logged:
            if outcome is AttemptOutcome.OVERLOADED:
                flight.fail(Overloaded("the leader's queue is full"))
                self._land()
            else:
                self._dissolve(flight)
            return
        self._cancel_timer()
        self._timer = self._loop.call_later(RETRY_S, self._attempt)

    def _dissolve(self, flight: BatchInFlight) -> None:
        """Break up a batch that is certainly not in the log, and requeue its commands.

        The batch cannot simply be sent again. One of its callers may reach its deadline
        meanwhile, and be told that its command is not in the log. That command must
        then never be proposed. So the remaining commands go into a new batch, with a
        new number.
        """
        self._flight = None
        self._waiting.put_back(flight.waiters)
        self._pause(RETRY_S, float("inf"))

    def _pause(self, seconds: float, awaited_bytes: float) -> None:
        """Start no batch for ``seconds``, or until ``awaited_bytes`` are queued."""
        self._cancel_timer()
        self._awaited_bytes = awaited_bytes
        self._timer = self._loop.call_later(seconds, self._end_pause)

    def _end_pause(self) -> None:
        self._cancel_timer()
        self._awaited_bytes = 0.0
        self._launch_soon()

    def leader_changed(self) -> None:
        """Propose the batch in flight again at once: its last attempt may be lost."""
        flight = self._flight
        if flight is not None:
            flight.maybe_logged |= flight.open
            self._cancel_timer()
            self._timer = self._loop.call_later(0, self._attempt)
        elif self._timer is not None:
            self._end_pause()

    @property
    def last_deadline_s(self) -> float:
        """When the last caller of the batch in flight stops waiting."""
        waiters = self._flight.waiters if self._flight else ()
        return max((waiter.deadline_s for waiter in waiters), default=0.0)

    def give_up(self, error: ClusterError) -> None:
        """Fail the callers of the batch in flight, and never propose it again."""
        if self._flight is None:
            return
        if isinstance(error, Refused):
            self._flight.fail(error)
        else:
            self._flight.expire(float("inf"), NoLeader(str(error)))
        self._land()

    def _land(self) -> None:
        self._cancel_timer()
        while self._unanswered:
            self._unanswered.popitem()[1]()
        flight, self._flight = self._flight, None
        size = self._waiting.size_bytes + (0 if flight is None else len(flight.payload))
        if size >= LARGE_BATCH_BYTES:
            took_s = self._loop.time() - self._launched_s
            wait_s = max(MIN_PAUSE_S, PAUSE_SHARE * took_s)
            self._pause(min(wait_s, MAX_PAUSE_S), ENOUGH_SHARE * size)
        elif self._waiting:
            self._launch_soon()

    def _cancel_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    # -- deadlines, pausing and closing

    def _sweep(self) -> None:
        self._sweeper = None
        now_s = self._loop.time()
        if now_s >= self._earliest_s:
            self._expire(
                now_s,
                waiting=NoLeader("no leader until the deadline"),
                in_flight=NoLeader("not confirmed until the deadline"),
            )
        if self._waiting or self._flight is not None:
            self._sweeper = self._loop.call_later(SWEEP_S, self._sweep)

    def _expire(self, now_s: float, *, waiting: Refused, in_flight: Refused) -> None:
        expired, self._earliest_s = self._waiting.expire(now_s, waiting)
        self.expired += expired
        if self._flight is None:
            return
        expired, earliest_s = self._flight.expire(now_s, in_flight)
        self.expired += expired
        self._earliest_s = min(self._earliest_s, earliest_s)
        if earliest_s == float("inf"):
            self._land()  # No caller waits for this batch, so the next one can start.

    @property
    def is_idle(self) -> bool:
        """True if nothing is in flight or waiting."""
        return self._flight is None and not self._waiting

    @property
    def waiting(self) -> int:
        """The number of commands and barriers that are in no batch yet."""
        return len(self._waiting)

    def counters(self) -> dict[str, float]:
        """Return counts since the start, for the metrics."""
        names = ("batches", "commands", "attempts", "waiting", "expired")
        return {name: getattr(self, name) for name in names}

    def pause(self) -> None:
        """Start no new batch (leadership is being handed over)."""
        self._paused = True

    def resume(self) -> None:
        """Start batches again."""
        self._paused = False
        if self._flight is None and self._waiting:
            self._launch_soon()

    def close(self) -> None:
        """Refuse new commands. Commands that were accepted still get their outcome."""
        self._closed = True

    def refuse_waiting(self, error: Refused) -> None:
        """Refuse all commands that are in no batch yet."""
        self.expired += self._waiting.expire(float("inf"), error)[0]

    def abandon(self, error: Refused) -> None:
        """Fail all callers that still wait, since this replica can propose no more."""
        self._expire(float("inf"), waiting=error, in_flight=error)
