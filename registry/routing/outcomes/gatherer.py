"""Sends call outcomes to the leader through the log, and ends the leases of picks.

``add`` buffers the outcome of each reported call. If a call has failed, or the
instance's breaker is not closed, the buffered outcomes are written to the log as an
``Outcomes`` command. ``heard`` reads the commands of other replicas, which may contain
forwarded reports on this replica's picks. Those reports go to ``add`` too.

While all calls succeed, nothing is written. Only one command is in flight at a time,
and commands are at least a quarter of a second apart. The tasks of this module do not
wake up while they are idle. Outcomes are sent again only if the log has certainly not
accepted them, because a failure that counts twice could eject a good instance.
"""

import asyncio
import math
from collections import deque
from collections.abc import Callable

import msgspec
import structlog

from registry.errors import NotReplicated, OutcomeUnknown, RegistryError
from registry.model import BreakerState, Instance
from registry.replication.context import DEADLINE_S, ReplicaContext
from registry.replication.work_queue import wait_for_event
from registry.routing.outcomes.counting import (
    UNREPORTED,
    calls,
    counts_of,
    fails,
    is_judged,
)
from registry.routing.outcomes.local_skips import LocalSkips
from registry.routing.outcomes.pending import PendingOutcomes
from registry.routing.picks.leases import REMOTE_EPOCH, PickLease, PickLeases, epoch_of
from registry.state.catalog.commands import Counts, Key, Outcomes, PickReport
from registry.state.catalog.machine import Listener
from registry.state.catalog.policies.policy import BreakerSettings
from registry.state.catalog.records import key_of

SEND_EACH_S = 0.25
# How long to wait beyond a proposal's deadline. This lets the Raft layer report its own
# timeout first. That is better than timing out here, because Raft's error can say
# whether the command may be in the log.
GRACE_S = 0.5
# The pause before a retry, after a command that did not reach the log.
RETRY_S = 1.0
# A tracked pick has a lease, which counts its call as in flight. The task that ends
# these leases works in batches, with at least this pause between them.
END_EACH_S = 0.05
# Other replicas forward the reports for picks that this replica made. At most this many
# such reports are queued. Further reports are dropped, so the leases of their picks
# time out.
MAX_ENDED = 100_000

# The reporter name that is used for a trial call if its pick's lease expires before any
# report arrives.
NO_REPORTER = ""
# The breaker states in which calls do not count.
NOT_COUNTED = frozenset(
    (BreakerState.OPEN, BreakerState.FORCED_OPEN, BreakerState.DISABLED)
)
# The breaker states in which every call is sent to the leader.
ON_TRIAL = frozenset((BreakerState.HALF_OPEN, BreakerState.MONITOR))

_log = structlog.stdlib.get_logger("registry.routing")


class Target(msgspec.Struct, frozen=True, gc=False):
    """An instance's key, with the breaker state and settings for its calls."""

    key: Key
    epoch: int
    settings: BreakerSettings
    is_counted: bool
    is_on_trial: bool
    version: str


class OutcomeGatherer(Listener):
    """Gathers the outcomes that clients report to this replica, and sends them."""

    def __init__(
        self, context: ReplicaContext, leases: PickLeases, *, is_enabled: bool
    ) -> None:
        """``is_enabled`` says whether breakers are on if a policy sets no mode."""
        self._context = context
        self._catalog = context.catalog
        self._clock = context.clock
        self._node_id = context.view().node_id
        self._leases = leases
        self._is_enabled = is_enabled
        self._pending = PendingOutcomes()
        self._skips = LocalSkips()
        self._ended_elsewhere: deque[tuple[str, PickReport]] = deque()
        # Instances that have changed in the catalog. ``end_leases`` drops the pending
        # calls of each instance that is gone, or whose breaker has had a transition.
        self._changed: set[Key] = set()
        # Set when outcomes are due earlier than the sender expected.
        self._send_soon = asyncio.Event()
        # Set when ``end_leases`` has work, or a lease ends earlier than expected.
        self._end_soon = asyncio.Event()
        leases.ends_earlier = self._end_soon.set
        # The delay of the last batch of outcomes: from when it was due until it was in
        # the log.
        self._lag_s = 0.0
        self._sent = 0
        self._lost = 0
        self._expired = 0
        # A hook that adds the successes buffered in ``Reports`` to the counts. It runs
        # before the counts are read or changed, so that calls are counted in their
        # order of arrival.
        self.settle: Callable[[], None] = lambda: None
        # Called whenever the result of a trial call is reported.
        self.trial_ended: Callable[[PickLease, Counts], None] = lambda *_: None
        context.listen(self)

    def settings(self, name: str) -> BreakerSettings:
        """Return the breaker settings of a service's policy."""
        return self._catalog.policies.in_force(name).breaker

    def add(self, key: Key, epoch: int, reporter: str, counts: Counts) -> None:
        """Count calls that have just ended.

        The calls are ignored if the breaker has had a transition since the pick (its
        ``epoch`` differs), if the instance is ejected, or if the breakers of its
        service are off.
        """
        self.settle()
        instance = self._catalog.shown(key)
        if instance is not None and epoch == epoch_of(instance) and calls(counts):
            self.add_at(self._clock.now_s(), self.target(instance), reporter, counts)

    def add_leased(self, lease: PickLease, reporter: str, counts: Counts) -> None:
        """Count the reported result of a tracked pick whose lease has just ended."""
        if lease.is_permit:
            counts = counts if calls(counts) else UNREPORTED
            self.trial_ended(lease, counts)
        self.add(lease.key, lease.epoch, reporter, counts)

    def target(self, instance: Instance) -> Target:
        """Return the breaker state and settings that apply to an instance's calls.

        The result is valid until the instance or its service's policy changes.
        """
        key, breaker = key_of(instance.registration), instance.breaker
        state = BreakerState.CLOSED if breaker is None else breaker.state
        settings = self.settings(key[0])
        is_on = is_judged(settings, is_enabled=self._is_enabled)
        return Target(
            key,
            epoch_of(instance),
            settings,
            is_counted=is_on and state not in NOT_COUNTED,
            is_on_trial=state in ON_TRIAL,
            version=instance.registration.version,
        )

    def add_at(
        self, now_s: float, target: Target, reporter: str, counts: Counts
    ) -> None:
        """Count calls that ended at ``now_s``."""
        if not target.is_counted:
            return
        key, epoch, settings = target.key, target.epoch, target.settings
        self._skips.add(key, epoch, counts, settings, now_s)
        if epoch == REMOTE_EPOCH:
            return  # The leader judges only our own instances.
        due_s = self._pending.due_s
        self._pending.add(
            key,
            epoch,
            reporter,
            counts,
            window=settings.window,
            is_on_trial=target.is_on_trial,
            now_s=now_s,
        )
        if self._pending.due_s < due_s:
            self._send_soon.set()

    def forward(self, report: PickReport) -> None:
        """Send a call's report to the replica that made the pick."""
        self._pending.forward(report, self._clock.now_s())
        self._send_soon.set()

    def is_skipped(self, key: Key) -> bool:
        """Return whether this replica skips an instance after connect errors."""
        if not self._skips:
            return False
        self.settle()
        instance = self._catalog.shown(key)
        epoch = 0 if instance is None else epoch_of(instance)
        return self._skips.is_skipped(key, epoch, self._clock.now_s())

    def restored(self) -> None:
        """Do nothing after a snapshot is restored.

        Pending calls and skipped instances carry their breaker's epoch, so they are
        ignored anyway if the snapshot has changed that breaker.
        """

    def changed(self, keys: list[Key]) -> None:
        self.settle()
        if not self._pending.instances and not self._skips:
            # This shortcut for the usual case matters, as this method runs for each
            # registration.
            return
        for key in keys:
            if key in self._pending or key in self._skips:
                self._changed.add(key)
                self._end_soon.set()

    def heard(self, position: int, command: Outcomes) -> None:
        """Process the outcomes that any replica has written to the log.

        The command may forward reports for picks that this replica made. These reports
        are queued, so that the leases of those picks can be ended.

        If another replica reports failed calls to an instance, this replica sends its
        own successes for that instance, as the leader needs them for the failure rate.
        """
        self.settle()
        if command.replica != self._node_id and self._pending.instances:
            now_s = self._clock.now_s()
            for item in command.items:
                if fails(item.counts) and item.key in self._pending:
                    self._pending.failed_elsewhere(item.key, item.epoch, now_s)
            if self._pending.due_s <= now_s:
                self._send_soon.set()
        for pick in command.picks:
            if self._leases.holds(pick.pick) and (
                len(self._ended_elsewhere) < MAX_ENDED
            ):
                self._ended_elsewhere.append((command.replica, pick))
                self._end_soon.set()

    def counters(self) -> dict[str, float]:
        """Return the metrics."""
        self.settle()
        return {
            "registry_inflight": float(self._leases.in_flight),
            "registry_picks_expired_total": float(self._expired),
            "registry_outcomes_waiting": float(self._pending.waiting),
            "registry_report_lag_seconds": self._lag_s,
            "registry_outcomes_told_total": float(self._sent),
            "registry_outcomes_dropped_total": float(
                self._lost + self._pending.dropped
            ),
        }

    async def run(self) -> None:
        """Send outcomes, and end the leases of tracked picks, until cancelled."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._send())
            group.create_task(self._end())

    async def _send(self) -> None:
        while True:
            left_s = self._pending.due_s - self._clock.now_s()
            if left_s > 0:
                await wait_for_event(self._send_soon, left_s)
                continue
            await asyncio.sleep(await self._send_once())

    async def _send_once(self) -> float:
        """Propose one command. Return how long to wait before the next one."""
        self.settle()
        since_s = self._pending.due_s
        batch = self._pending.take(self._clock.now_s())
        if not batch.items and not batch.picks:
            return 0.0
        command = Outcomes(
            replica=self._node_id,
            items=tuple(batch.items),
            picks=tuple(batch.picks),
            at_ms=self._clock.wall_ms(),
        )
        try:
            async with asyncio.timeout(DEADLINE_S + GRACE_S):
                await self._context.propose(command)
        except NotReplicated:
            self._pending.give_back(batch, self._clock.now_s())
            return RETRY_S
        except (RegistryError, TimeoutError) as error:
            # The command may be in the log, so it must not be sent again.
            self._lost += batch.calls
            if not isinstance(error, OutcomeUnknown | TimeoutError):
                _log.warning("Outcomes were refused", error=str(error))
            return SEND_EACH_S
        self._sent += 1
        self._lag_s = self._clock.now_s() - since_s
        return SEND_EACH_S

    async def _end(self) -> None:
        while True:
            next_s = self._leases.next_end_s
            left_s = math.inf if next_s is None else next_s - self._clock.now_s()
            if left_s > 0:
                await wait_for_event(self._end_soon, left_s)
            self.end_leases()
            await asyncio.sleep(END_EACH_S)

    def end_leases(self) -> None:
        """End each tracked pick that has expired, or was reported to another replica.

        Also drop the pending outcomes of instances that are gone, or whose breaker has
        had a transition.
        """
        for _ in range(len(self._ended_elsewhere)):
            replica, report = self._ended_elsewhere.popleft()
            self._end_reported(replica, report)
        changed, self._changed = self._changed, set()
        for key in changed:
            instance = self._catalog.shown(key)
            epoch = None if instance is None else epoch_of(instance)
            if self._pending.epoch(key) != epoch:
                self._pending.drop(key)
            if instance is None:
                self._skips.drop(key)
        for lease in self._leases.expire(self._clock.now_s()):
            self._expired += 1
            if lease.is_permit and not lease.is_ahead:
                self.add(lease.key, lease.epoch, NO_REPORTER, UNREPORTED)

    def _end_reported(self, replica: str, report: PickReport) -> None:
        lease = self._leases.end(report.pick)
        if lease is None:
            return
        counts = counts_of(
            report.outcome,
            status=report.status,
            latency_ms=report.latency_ms,
            settings=self.settings(lease.key[0]),
        )
        # A forwarded report does not name its client, so the forwarding replica counts
        # as the reporter.
        self.add_leased(lease, f"replica {replica}", counts)
