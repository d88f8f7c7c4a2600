"""Batches lease renewals, so that many of them share one log entry.

A log entry costs about the same whatever it holds. So three kinds of renewals are
batched: heartbeats, check reports that change nothing, and the leader's renewals after
passed checks. Each renewal may be delayed by a short or a long wait (see
`batch_delay.py`). The code calls a renewal with a long wait "held". The batch is
proposed when its most urgent renewal is due, or just before any other command of this
replica. Each request gets its response after the commit.

A heartbeat with the short wait is proposed 20 ms after the batch's first heartbeat, or
as soon as the batch has the expected number of service ids. That number is at least
eight, and is based on how many heartbeats were just answered, since busy clients may
send again at once. A client that sends heartbeats back to back does not wait at all
while it is the only client with the short wait.

This module does not use a WorkQueue, because each request waits for a result, and the
results decide how long the next batch collects renewals.
"""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from math import inf

from registry.errors import InternalRefusal, OutcomeUnknown, Overloaded, RegistryError
from registry.health.leases.batch_delay import (
    AT_ONCE,
    LONG_WAIT_S,
    SHORT_WAIT_S,
    BatchDelay,
    Sender,
)
from registry.model import ServiceId
from registry.replication.context import DEADLINE_S, ReplicaContext
from registry.replication.proposals import encode
from registry.replication.shared import Shared
from registry.state.catalog.commands import InstanceKey, Renew, ReportCheck
from registry.state.catalog.machine import Listener
from registry.state.catalog.outcomes import Code
from registry.state.catalog.records import Lease, instance_key
from registry.state.catalog.rules import SchemaOf

# A batch of heartbeats may be proposed early, before its delay is over, only if it has
# at least this many service ids.
ENOUGH_IDS = 8
# A batch is proposed early once it has this fraction of the expected heartbeats.
# Waiting for the last few would delay all the others.
ENOUGH_SHARE = 0.9
# The most service ids in one Renew command: MAX_IDS for heartbeats, and MAX_CHECKED_IDS
# for passed checks. A command of this size is applied in well under a millisecond.
MAX_IDS, MAX_CHECKED_IDS = 128, 200
# A batch of TTL check reports is proposed at once when it reaches either limit. The
# report that fills the batch may exceed the byte limit, but the batch still fits into
# one log entry.
MAX_REPORTS, MAX_REPORT_BYTES = 64, 16 * 1024
# A renewal may wait for its batch for a short or a long time (see `batch_delay.py`). A
# long wait uses at most this fraction of the time that is left until the request's
# deadline.
DEADLINE_SHARE = 0.1
# How long we keep waiting for a proposal after the proposal's deadline. The consensus
# layer normally fails the proposal before that, with a more precise error.
GRACE_S = 0.08
# The maximum number of heartbeats that wait for a result. Further ones are refused as
# overloaded.
MAX_WAITING = 16_384
COUNT_REPLICAS_EACH_S = 1.0

# The result of a Renew command: its log index, and the outcome for each service id.
Renewed = tuple[int, Mapping[ServiceId, Code]]
# The result of a batch of check reports: its log index, and a map from the position of
# each failed report in the batch to its error code.
Reported = tuple[int, dict[int, Code | None]]


class _Gathering:
    """One batch of renewals that is being collected, and the futures for its results.

    Several requests may renew the same service id.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.ids: dict[ServiceId, None] = {}
        self.renewed: Shared[Renewed] = Shared(loop=loop)
        self.callers = 0
        self.first_id_s = inf
        self.has_short_wait = False
        self.checked_ids: dict[ServiceId, None] = {}
        self.checked: Shared[Renewed] | None = None
        self.reports: list[bytes] = []
        self.report_bytes = 0
        self.reported: Shared[Reported] | None = None
        # The renewals in this batch that were given a long wait (see `batch_delay.py`).
        # ``held`` has the sender and the arrival time of each, and ``held_keys`` has
        # their instances.
        self.held: list[tuple[Sender, float]] = []
        self.held_keys: set[InstanceKey] = set()
        self.due_s = inf
        # Each renewal comes from a request with a deadline. ``latest_s`` is the latest
        # deadline in the batch. ``earliest_s`` is the earliest deadline among the
        # renewals in ``held``.
        self.latest_s = 0.0
        self.earliest_s = inf

    @property
    def deadline_s(self) -> float:
        return min(self.latest_s, self.earliest_s + SHORT_WAIT_S)


class HeartbeatBatcher(Listener):
    """Collects this replica's heartbeats and other renewals into batches.

    Invariant: a timer runs exactly while there are renewals to send.
    """

    def __init__(
        self, context: ReplicaContext, spare_s: Callable[[Lease], float] = lambda _: 0.0
    ) -> None:
        """``spare_s`` returns how long a lease's renewal can safely be delayed."""
        self._loop = asyncio.get_running_loop()
        self._context = context
        self._now_s = context.clock.now_s
        self._lease = context.catalog.lease
        self._spare_s = spare_s
        self._batch_delay = BatchDelay()
        self._count_replicas_s = -inf
        self._is_stopping = False
        self._is_reader = context.view().is_reader
        self._gathering = _Gathering(self._loop)
        # A batch with this many ids is sent at once, if no other Renew is in flight.
        self._enough = ENOUGH_IDS
        self._in_flight = 0
        # True if the last heartbeat that was allowed to wait only briefly
        # (SHORT_WAIT_S) turned out to be alone in its batch.
        self._was_alone = False
        # ``flush`` creates tasks that propose a batch. This counts those tasks that
        # have not started yet, and that carry renewals which were given a long wait.
        self._unproposed = 0
        self._timer: asyncio.Handle | None = None
        self._waiting = 0
        self._tasks: set[asyncio.Task[None]] = set()
        context.proposals.before_each = self.flush
        context.listen(self)

    def is_holding(self) -> bool:
        """True while the batch has a renewal that was given a long wait.

        A renewal gets a long wait only while the lease clock runs, and that clock stops
        when the replica cannot accept heartbeats. So True also means that the replica
        could accept writes a moment ago.
        """
        return bool(self._gathering.held)

    def wait_s(self, service_id: ServiceId, sender: Sender, deadline_s: float) -> float:
        """Return how long a heartbeat or check report may be delayed.

        Call ``sender.answered`` once it has been answered.
        """
        now_s = self._now_s()
        # Count the voters only periodically, because building the cluster view is
        # costly.
        if now_s >= self._count_replicas_s:
            self._count_replicas_s = now_s + COUNT_REPLICAS_EACH_S
            self._batch_delay.replicas = max(1, len(self._context.view().voters))
        wait_s = self._batch_delay.arrived(sender, service_id, now_s)
        lease = self._lease(service_id)
        if lease is None or lease.expired or self._is_stopping:
            return AT_ONCE
        if wait_s <= SHORT_WAIT_S:
            return wait_s
        safe_s = min(self._spare_s(lease), (deadline_s - now_s) * DEADLINE_SHARE)
        return max(SHORT_WAIT_S, min(wait_s, safe_s))

    def renew(
        self,
        service_id: ServiceId,
        deadline_s: float,
        wait_s: float = SHORT_WAIT_S,
        sender: Sender | None = None,
    ) -> asyncio.Future[Renewed]:
        """Renew one lease. The result maps its id to OK, REVIVED or a refusal.

        All heartbeats that are sent together get the same future, which cannot be
        cancelled. The future is done no later than shortly after the last of those
        heartbeats' deadlines. The future may fail with a subclass of NotReplicated, or
        with OutcomeUnknown.
        """
        if self._waiting >= MAX_WAITING:
            refused: Shared[Renewed] = Shared(loop=self._loop)
            message = f"{MAX_WAITING} heartbeats already wait for an answer"
            refused.fail(Overloaded(message))
            return refused
        gathering = self._gathering
        if deadline_s > gathering.latest_s:
            gathering.latest_s = deadline_s
        gathering.callers += 1
        self._waiting += 1
        ids = gathering.ids
        if not ids:
            gathering.first_id_s = self._now_s()
        ids[service_id] = None
        if self._was_alone and not self._in_flight and sender and sender.is_in_row:
            wait_s = AT_ONCE
        if wait_s == SHORT_WAIT_S:
            if not gathering.has_short_wait:
                gathering.has_short_wait = True
                self._send_by(gathering.first_id_s + SHORT_WAIT_S)
        elif wait_s and sender is not None:
            self._hold(service_id, sender, wait_s, deadline_s)
        else:
            self._send_by(-inf)
        count = len(ids)
        if count == MAX_IDS:
            self.flush()
        elif count >= self._enough and gathering.has_short_wait and not self._in_flight:
            self._send_by(-inf)
        return gathering.renewed

    def report(
        self, command: ReportCheck, *, deadline_s: float, wait_s: float, sender: Sender
    ) -> tuple[asyncio.Future[Reported], int]:
        """Batch a check report that changes nothing but the check's TTL.

        Returns the future of the batch, and the report's position in the batch.
        """
        gathering, encoded = self._gathering, encode(command)
        if gathering.reported is None:
            gathering.reported = Shared(loop=self._loop)
        gathering.latest_s = max(gathering.latest_s, deadline_s)
        reports = gathering.reports
        reports.append(encoded)
        gathering.report_bytes += len(encoded)
        self._hold(command.service_id, sender, wait_s, deadline_s)
        if len(reports) == MAX_REPORTS or gathering.report_bytes >= MAX_REPORT_BYTES:
            self.flush()
        return gathering.reported, len(reports) - 1

    def renew_checked(self, service_id: ServiceId) -> asyncio.Future[Renewed]:
        """Renew a lease after a passing check. No client waits for that."""
        gathering = self._gathering
        if gathering.checked is None:
            gathering.checked = Shared(loop=self._loop)
            self._send_by(self._now_s() + LONG_WAIT_S)
        gathering.checked_ids[service_id] = None
        if len(gathering.checked_ids) == MAX_CHECKED_IDS:
            self.flush()
        return gathering.checked

    def stop_waiting(self) -> None:
        """Stop delaying renewals, because this replica is shutting down."""
        self._is_stopping = True
        self.flush()

    def instances_changed(self, keys: list[InstanceKey]) -> None:
        # Another replica's write may have changed an instance whose renewal is waiting
        # in our batch. After that write, the renewal may do more than extend the lease:
        # it may change the instance's status. So send the batch at once.
        held_keys = self._gathering.held_keys
        if held_keys and not held_keys.isdisjoint(keys):
            self._send_by(-inf)

    def restored(self) -> None:
        if self._gathering.held:
            self._send_by(-inf)

    def _hold(
        self, service_id: ServiceId, sender: Sender, wait_s: float, deadline_s: float
    ) -> None:
        gathering, now_s = self._gathering, self._now_s()
        gathering.held.append((sender, now_s))
        if (lease := self._lease(service_id)) is not None:
            gathering.held_keys.add(instance_key(lease.registration))
        gathering.earliest_s = min(gathering.earliest_s, deadline_s)
        if self._is_reader:
            # Shorten the wait so that it ends at a multiple of LONG_WAIT_S on the wall
            # clock. All read replicas then send their batches at the same moments, and
            # their renewals share one log entry.
            wall_s = self._context.clock.wall_ms() / 1000
            wait_s = min(wait_s, LONG_WAIT_S - wall_s % LONG_WAIT_S)
        self._send_by(now_s + wait_s)

    def _send_by(self, due_s: float) -> None:
        """Propose the batch by ``due_s``, or at once if that time has passed."""
        if due_s >= self._gathering.due_s:
            return
        self._gathering.due_s = due_s
        if self._timer is not None:
            self._timer.cancel()
        left_s = due_s - self._now_s()
        if left_s > 0:
            self._timer = self._loop.call_later(left_s, self.flush)
        else:
            self._timer = self._loop.call_soon(self.flush)

    def _expect(self, answered: int) -> None:
        """Decide how many heartbeats make the next batch full enough to send.

        ``answered`` is the number of clients whose heartbeats were just answered. These
        clients may soon send again, so the next batch expects most of them.
        """
        gathered = len(self._gathering.ids)
        self._was_alone = answered <= 1 and not self._gathering.has_short_wait
        self._enough = max(ENOUGH_IDS, int(ENOUGH_SHARE * (answered + gathered)))
        if gathered >= self._enough and self._gathering.has_short_wait:
            self._send_by(-inf)

    def flush(self) -> bool:
        """Propose the current batch in the next iteration of the event loop.

        Returns True if renewals that were given a long wait have not been proposed yet.
        The calling code must then wait before it proposes any other command, so that
        this command does not overtake them. Otherwise an old report that a check passed
        could undo a later failure, or be applied to a new registration.
        """
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
            gathering, self._gathering = self._gathering, _Gathering(self._loop)
            now_s = self._now_s()
            for sender, arrived_s in gathering.held:
                sender.waited_s = now_s - arrived_s
            if gathering.ids:
                self._in_flight += 1
                self._begin(gathering, gathering.renewed, self._propose_heartbeats)
            if gathering.reported is not None:
                self._begin(gathering, gathering.reported, self._propose_reports)
            if gathering.checked is not None:
                self._begin(gathering, gathering.checked, self._propose_checked)
        return self._unproposed > 0

    def _begin[T](
        self,
        gathering: _Gathering,
        answer: Shared[T],
        propose: Callable[[_Gathering], Awaitable[T]],
    ) -> None:
        is_held = bool(gathering.held)
        self._unproposed += is_held
        work = self._answer(answer, partial(propose, gathering), is_held=is_held)
        answer.begin(work, self._tasks)

    async def _answer[T](
        self, answer: Shared[T], propose: Callable[[], Awaitable[T]], *, is_held: bool
    ) -> None:
        self._unproposed -= is_held
        try:
            answer.set_result(await propose())
        except RegistryError as error:
            answer.fail(error)
        except Exception:
            # Whatever the error is, fail the future at once, since requests wait for
            # it.
            answer.fail(InternalRefusal("the renewal failed"))
            raise

    async def _propose_heartbeats(self, gathering: _Gathering) -> Renewed:
        ids = gathering.ids
        try:
            index, codes = await self._renewed(ids, gathering.deadline_s)
        finally:
            self._waiting -= gathering.callers
            self._in_flight -= 1
            self._expect(len(ids) - len(gathering.held))
        self._context.observer.observe_revivals(codes.count(Code.REVIVED))
        return index, dict(zip(ids, codes, strict=True))

    async def _propose_checked(self, gathering: _Gathering) -> Renewed:
        ids, deadline_s = gathering.checked_ids, self._now_s() + DEADLINE_S
        index, codes = await self._renewed(ids, deadline_s, by_check=True)
        return index, dict(zip(ids, codes, strict=True))

    async def _propose_reports(self, gathering: _Gathering) -> Reported:
        applied = await self._context.proposals.propose_all(
            gathering.reports,
            tuple,
            schema=SchemaOf.named_checks,
            deadline_s=gathering.deadline_s,
            alone=False,
        )
        return applied.index, applied.outcome

    async def _renewed(
        self, ids: dict[ServiceId, None], deadline_s: float, *, by_check: bool = False
    ) -> tuple[int, tuple[Code, ...]]:
        at_ms = self._context.clock.wall_ms()
        command = Renew(service_ids=tuple(ids), at_ms=at_ms, by_check=by_check)
        left_s = max(0.0, deadline_s - self._now_s())
        try:
            async with asyncio.timeout(left_s + GRACE_S):
                proposed = await self._context.proposals.propose(
                    command, deadline_s=deadline_s, alone=False
                )
        except TimeoutError:
            raise OutcomeUnknown("no answer by the deadline") from None
        codes = proposed.outcome.items
        if len(codes) != len(ids):
            raise InternalRefusal("the renewal was refused")
        return proposed.index, codes
