"""The leader's outlier detection: opens and closes breakers from reported calls.

Reported calls arrive from the log as ``Outcomes`` (``heard``), and passed health checks
arrive through ``passed``. Both go to the instance's breaker, which decides on a
transition (a ``Step``). The leader writes that transition to the log as ``SetBreaker``.
When the catalog has applied it, ``changed`` and ``_follow`` update the leader's
breaker.

The catalog's record is the only state of a breaker. The leader's `CircuitBreaker`
tracks that record, whether this leader, an earlier leader or an operator changed it. A
new leader starts from the records: it restarts each breaker's timer, and its windows
hold only the calls that were reported since shortly before it became the leader.

Nothing is polled: one task sleeps until a report, a change or the next deadline.
"""

import asyncio
import math
from collections import OrderedDict, deque
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from itertools import islice

import msgspec
import structlog

from registry.errors import RegistryError
from registry.health.leases.deadlines import Deadlines
from registry.limits.budgets.cache import Cache
from registry.limits.budgets.pacer import SLICE
from registry.model import BreakerState, Instance
from registry.ports import ClusterView
from registry.replication.context import ReplicaContext
from registry.replication.supervise import supervise
from registry.replication.work_queue import WorkQueue, wait_for_event
from registry.routing.breakers.circuit_breaker import (
    LATE_S,
    SUCCESSES_S,
    CircuitBreaker,
)
from registry.routing.breakers.peers import PeerFinder
from registry.routing.breakers.transitions import Step
from registry.routing.picks.permit_exchange import is_transfer
from registry.selection.outliers import REPORTED_S, Lead, compares
from registry.selection.sliding_window import SlidingWindow
from registry.state.catalog.commands import Heard, Key, Outcomes, SetBreaker
from registry.state.catalog.machine import Listener
from registry.state.catalog.outcomes import Code
from registry.state.catalog.policies.policy import BreakerMode, BreakerSettings
from registry.support.names.addresses import host_port

# A new leader also counts the reports that it received up to this long before it took
# over. This is about the time from the loss of one leader until the next leader starts
# its outlier detection.
UNJUDGED_S = 1.0
# A new leader waits this long before it hands out permits for trial calls. A replica
# accepts no permits until it has kept up with the leader's log for ``LATE_S``.
FIRST_DEAL_S = LATE_S + 0.5
# A follower keeps up to MAX_UNJUDGED ``Outcomes`` commands, in case it becomes the
# leader. The leader queues up to MAX_UNREAD of these commands. Beyond either limit, the
# oldest commands are dropped. If calls keep failing, they are reported again.
MAX_UNJUDGED = 64
MAX_UNREAD = 4_096

# The most breaker transitions that are being proposed at once. Each instance has at
# most one proposal in flight.
IN_FLIGHT = 256
# The most closed breakers whose counts are kept, at 1 to 7 kB each. Beyond that, the
# counts of the instance that was reported longest ago are dropped.
MAX_CLOSED = 100_000
# The most services for which the leader remembers when a breaker last opened.
MAX_OPENED = 10_000

# The pause after a proposal that failed or has an unknown outcome.
RETRY_S = 1.0
# The first and the longest pause after the catalog has refused an ejection because too
# many instances are ejected. The pause doubles with each refusal.
FIRST_WAIT_S, LONGEST_WAIT_S = 1.0, 8.0
# This applies to services that elect a leader among their instances. After the elected
# instance is ejected, its successor is expected to get calls within this time. If the
# successor's calls begin to fail that early, it has probably inherited the problem and
# not caused it (``Lead.INHERITED``).
HAND_OVER_S = 60.0
# Connect errors trigger an early health check of an instance at most this often.
CHECK_EACH_S = 1.0

_log = structlog.stdlib.get_logger("registry.routing")


class OutlierDetection(Listener):
    """Runs outlier detection while this replica is the leader.

    On other replicas, it only keeps the recent reports.
    """

    def __init__(
        self,
        context: ReplicaContext,
        check_soon: Callable[[Key], None],
        *,
        is_enabled: bool,
    ) -> None:
        """``check_soon(key)`` makes the next health check of an instance run early.

        ``is_enabled`` says whether breakers are on if a policy sets no mode.
        """
        self._context = context
        self.is_enabled = is_enabled
        self.check_soon = check_soon
        self.heard_total = 0
        self.limit_refusals = 0
        # The time from proposing the last breaker transition to applying it here.
        self.propagation_s = 0.0
        self._leadership: _Leadership | None = None
        # The reports that arrived while this replica was not the leader, with their
        # times of arrival.
        self._unjudged: deque[tuple[float, Outcomes]] = deque(maxlen=MAX_UNJUDGED)
        context.listen(self)

    def changed(self, keys: list[Key]) -> None:
        if self._leadership is not None:
            self._leadership.changed(keys)

    def restored(self) -> None:
        """Do nothing when this replica has restored a snapshot.

        Only followers get snapshots, and a follower tracks no breakers. If it becomes
        the leader later, it reads them from the catalog.
        """

    def heard(self, position: int, command: Outcomes) -> None:
        if self._leadership is None:
            self._unjudged.append((self._context.clock.now_s(), command))
        else:
            self._leadership.heard(command)

    def passed(self, key: Key) -> None:
        """Record that an instance has passed one of this leader's health checks."""
        if self._leadership is not None:
            self._leadership.passed(key)

    def counters(self) -> dict[str, float]:
        """Return the metrics."""
        watched = 0 if self._leadership is None else len(self._leadership)
        return {
            "registry_breaker_watched": float(watched),
            "registry_breaker_limit_refusals_total": float(self.limit_refusals),
            "registry_outcomes_heard_total": float(self.heard_total),
            "registry_propagation_seconds": self.propagation_s,
        }

    async def run(self) -> None:
        """Run outlier detection until cancelled; restart it after a crash."""
        observer = self._context.observer
        await supervise(self._lead, name="outlier detection", observer=observer)

    async def _lead(self) -> None:
        self._leadership = _Leadership(self._context, self)
        since_s = self._context.clock.now_s() - UNJUDGED_S
        for heard_s, command in self._unjudged:
            self._leadership.heard(
                command if heard_s >= since_s else self._only_trials(command)
            )
        self._unjudged.clear()
        try:
            await self._leadership.run()
        finally:
            self._leadership = None

    def _only_trials(self, command: Outcomes) -> Outcomes:
        """Return the command with only the calls to half-open instances.

        A new leader uses this filter on reports older than ``UNJUDGED_S``. Ordinary
        calls of that age are ignored, but a trial call still counts until its round of
        trial calls ends.
        """

        def is_trial(item: Heard) -> bool:
            instance = self._context.catalog.shown(item.key)
            breaker = None if instance is None else instance.breaker
            return breaker is not None and breaker.state is BreakerState.HALF_OPEN

        items = tuple(filter(is_trial, command.items))
        return msgspec.structs.replace(command, items=items)


@dataclass(slots=True, eq=False)
class Judged:
    """The leader's state for one instance: its breaker, and when to propose next."""

    key: Key
    breaker: CircuitBreaker
    # Decides which replica gets the first permit for a trial call in the next round. It
    # grows with each round, so that the replicas take turns; see `shared_out`.
    turn: int
    # When connect errors last triggered an early health check of the instance.
    checked_soon_s: float = -math.inf
    not_before_s: float = -math.inf
    # Set to False when the catalog refuses to eject this instance because too many are
    # ejected already. The leader tries again only after new reports, or a change of the
    # breaker or the policy, have set it back to True.
    has_updates: bool = True
    # How many times in a row the catalog has refused to eject this instance, because
    # too many instances of the service are ejected.
    refusals: int = 0

    def resume(self) -> None:
        """End the back-off for proposals, as the breaker or the policy has changed."""
        self.not_before_s, self.has_updates, self.refusals = -math.inf, True, 0

    def refused(self, now_s: float) -> None:
        """Back off after the catalog has refused an ejection.

        The next try waits for both the end of the pause and new reports.
        """
        wait_s = min(LONGEST_WAIT_S, FIRST_WAIT_S * 2 ** min(self.refusals, 3))
        self.not_before_s = now_s + wait_s
        self.has_updates = False
        self.refusals += 1


class JudgedInstances:
    """Instances with reported calls, or with a breaker that is not closed.

    Invariant: ``_closed`` holds at most ``max_closed`` instances with a closed breaker,
    least recently reported first. An instance whose breaker is not closed is never
    dropped for lack of room, because its breaker would then stay open forever. The
    catalog's size bounds the number of such instances.
    """

    def __init__(self, max_closed: int = MAX_CLOSED) -> None:
        self._max_closed = max_closed
        self._all: dict[Key, Judged] = {}
        self._closed: OrderedDict[Key, None] = OrderedDict()

    def __len__(self) -> int:
        return len(self._all)

    def get(self, key: Key) -> Judged | None:
        return self._all.get(key)

    def put(self, judged: Judged) -> Key | None:
        """Add an instance, or mark it as recently used.

        If another instance is evicted to make room, return that instance's key.
        """
        key = judged.key
        self._all[key] = judged
        if judged.breaker.state is not BreakerState.CLOSED:
            self._closed.pop(key, None)
            return None
        self._closed[key] = None
        self._closed.move_to_end(key)
        if len(self._closed) <= self._max_closed:
            return None
        oldest, _none = self._closed.popitem(last=False)
        del self._all[oldest]
        return oldest

    def drop(self, key: Key) -> None:
        self._all.pop(key, None)
        self._closed.pop(key, None)


class _Leadership:
    """The state of outlier detection during one leadership of this replica.

    Invariant: an instance that must be evaluated is in ``_changed``, ``_ready``,
    ``_transitions`` or ``_due``.
    """

    def __init__(self, context: ReplicaContext, detection: OutlierDetection) -> None:
        self._context = context
        self._catalog = context.catalog
        self._clock = context.clock
        self._lane = context.pacer.lane("outlier detection")
        self._detection = detection
        self._instances = JudgedInstances()
        self._changed: dict[Key, None] = {}
        self._heard: deque[Outcomes] = deque(maxlen=MAX_UNREAD)
        self._passed: dict[Key, None] = {}
        self._ready: dict[Key, None] = {}
        self._due: Deadlines[Key] = Deadlines()
        # Instances with a transition to propose.
        self._transitions: WorkQueue[Key, Judged] = WorkQueue()
        self._wake = asyncio.Event()
        self._deals_from_s = self._clock.now_s() + FIRST_DEAL_S
        self._opened_s: Cache[str, float] = Cache(MAX_OPENED, unit_bytes=0)
        self._peers = PeerFinder(self._catalog, self._clock, self._window_of)

    def __len__(self) -> int:
        return len(self._instances)

    def changed(self, keys: Iterable[Key]) -> None:
        # If no instance is tracked and the catalog has no breakers, the change can be
        # ignored: ``_add`` reads the current state when it starts to track an instance.
        if self._instances or self._catalog.breakers:
            self._changed.update(dict.fromkeys(keys))
            self._wake.set()

    def heard(self, command: Outcomes) -> None:
        self._heard.append(command)
        self._wake.set()

    def passed(self, key: Key) -> None:
        judged = self._instances.get(key)
        if judged is not None and judged.breaker.state is BreakerState.OPEN:
            self._passed[key] = None
            self._wake.set()

    async def run(self) -> None:
        """Load the breakers that are not closed, then react to updates and timers."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._transitions.run(self._propose, in_flight=IN_FLIGHT))
            async for key in self._lane.paced(list(self._catalog.breakers)):
                self._follow(key)
            while True:
                self._wake.clear()
                await self._read_updates()
                due = self._due.pop_due(self._clock.now_s(), SLICE)
                self._ready.update(dict.fromkeys(due))
                self._peers.reset()
                for key in list(islice(self._ready, SLICE)):
                    del self._ready[key]
                    self._look(key)
                await self._wait()

    async def _wait(self) -> None:
        next_s = self._due.next_s()
        left_s = math.inf if next_s is None else next_s - self._clock.now_s()
        if self._ready or left_s <= 0:
            await self._lane.pause()
        else:
            await wait_for_event(self._wake, left_s)

    async def _read_updates(self) -> None:
        # A report counts only if it has the breaker's current epoch, which identifies
        # the latest transition. So apply the catalog's changes before reading reports.
        # Apply new changes again after each command, because other tasks may have run
        # meanwhile.
        await self._follow_changed()
        while self._heard:
            async for item in self._lane.paced(self._heard.popleft().items):
                self._hear(item)
            if self._heard:
                await self._lane.pause()
            await self._follow_changed()
        passed, self._passed = self._passed, {}
        async for key in self._lane.paced(passed):
            self._take_passed(key)

    async def _follow_changed(self) -> None:
        changed, self._changed = self._changed, {}
        async for key in self._lane.paced(changed):
            self._follow(key)

    def _follow(self, key: Key) -> None:
        """Update a tracked instance from its breaker record and policy."""
        instance, judged = self._own(key), self._instances.get(key)
        if instance is None:
            self._forget(key)
            return
        record = instance.breaker
        if judged is None:
            if record is not None and record.state is not BreakerState.CLOSED:
                self._add(key)
            return
        settings, breaker = self._settings(key), judged.breaker
        is_same = settings == breaker.settings
        if not is_same:
            breaker.change_settings(settings)
        if breaker.follow(record, self._clock.now_s()) or not is_same:
            if breaker.state is BreakerState.OPEN:
                self._opened_s.put(key[0], self._clock.now_s(), 1)
            judged.resume()
            self._put(judged)
            self._ready[key] = None

    def _own(self, key: Key) -> Instance | None:
        """Return the instance at ``key`` if it is in this datacenter, or else None.

        During a failover, ``key`` may lead to a stand-in from another datacenter,
        because a stand-in may have the address of a local instance that has ended. The
        leader runs no breakers for stand-ins.
        """
        instance = self._catalog.shown(key)
        return (
            None if instance is None or instance.registration.datacenter else instance
        )

    def _add(self, key: Key) -> Judged | None:
        instance = self._own(key)
        if instance is None:
            return None
        now_s, settings = self._clock.now_s(), self._settings(key)
        breaker = CircuitBreaker(settings, instance.breaker, now_s)
        judged = Judged(key, breaker, turn=int(self._context.random() * 1_000))
        self._put(judged)
        self._ready[key] = None
        return judged

    def _put(self, judged: Judged) -> None:
        dropped = self._instances.put(judged)
        if dropped is not None:
            self._forget(dropped)

    def _forget(self, key: Key) -> None:
        self._instances.drop(key)
        self._due.drop(key)
        self._ready.pop(key, None)
        self._transitions.discard(key)

    def _settings(self, key: Key) -> BreakerSettings:
        settings = self._catalog.policies.in_force(key[0]).breaker
        if settings.mode is not None or self._detection.is_enabled:
            return settings
        return msgspec.structs.replace(settings, mode=BreakerMode.DISABLED)

    def _hear(self, heard: Heard) -> None:
        if is_transfer(heard):
            return
        self._detection.heard_total += 1
        judged = self._instances.get(heard.key) or self._add(heard.key)
        if judged is None:
            return
        now_s = self._clock.now_s()
        is_due = now_s >= judged.checked_soon_s + CHECK_EACH_S
        if heard.counts.connect_errors and is_due:
            judged.checked_soon_s = now_s
            self._detection.check_soon(judged.key)
        if judged.breaker.hear(heard.reporter, heard.epoch, heard.counts, now_s):
            judged.has_updates = True
            self._peers.hear(heard, now_s)
            is_closed = judged.breaker.state is BreakerState.CLOSED
            if is_closed and compares(judged.breaker.settings):
                complete_s = judged.breaker.window.first_s + SUCCESSES_S
                judged.not_before_s = max(judged.not_before_s, complete_s)
            self._put(judged)
            self._ready[judged.key] = None

    def _take_passed(self, key: Key) -> None:
        judged = self._instances.get(key)
        if judged is not None:
            judged.breaker.check_passed(self._clock.now_s())
            self._ready[key] = None

    def _look(self, key: Key) -> None:
        """Queue an instance's transition if one is due, or schedule the next check."""
        judged, now_s = self._instances.get(key), self._clock.now_s()
        # An instance with a queued transition can be skipped: ``_propose`` schedules
        # another evaluation when it is done.
        if judged is None or key in self._transitions or not judged.has_updates:
            return
        if now_s < judged.not_before_s:
            self._due.put(key, judged.not_before_s)
            return
        step = self._next_step(judged, now_s)
        if step is not None:
            if step.permits and now_s < self._deals_from_s:
                self._due.put(key, self._deals_from_s)
            else:
                self._transitions.put(key, judged)
            return
        due_s, window = judged.breaker.due_s(), judged.breaker.window
        if window.consecutive and now_s < window.row_began_s + REPORTED_S:
            # Calls have just begun to fail in a row. If the instance is its service's
            # elected leader, it is not judged until REPORTED_S after the first of these
            # failures, because successes are reported later than failures. So evaluate
            # the breaker again at that time.
            due_s = min(due_s or math.inf, window.row_began_s + REPORTED_S)
        if due_s is not None:
            self._due.put(key, due_s)
        elif judged.breaker.is_blank:
            self._forget(key)
        else:
            self._due.drop(key)

    def _next_step(
        self, judged: Judged, now_s: float, *, needs_trial: bool = False
    ) -> Step | None:
        opened_s = self._opened_s.get(judged.key[0], -math.inf)
        is_inherited = judged.breaker.window.first_s < opened_s + HAND_OVER_S
        lead = Lead.INHERITED if is_inherited else Lead.OWN
        instances = self._catalog.instances_at(judged.key)
        return judged.breaker.next_step(
            now_s,
            self._context.random,
            needs_trial=needs_trial,
            peers=lambda: self._peers.of(judged.key, now_s),
            lead=lead if any(one.is_elected for one in instances) else None,
        )

    def _window_of(self, key: Key) -> SlidingWindow | None:
        judged = self._instances.get(key)
        return None if judged is None else judged.breaker.window

    def _command(self, judged: Judged, step: Step) -> SetBreaker | None:
        """Build a transition's command; None if the catalog has changed meanwhile."""
        fence = self._fence(judged.key)
        if fence is None or fence[1] != judged.breaker.epoch:
            return None
        permits: tuple[tuple[str, int], ...] = ()
        if step.permits:
            permits = shared_out(
                step.permits, present(self._context.view()), judged.turn
            )
            judged.turn += step.permits
        return SetBreaker(
            key=judged.key,
            generation=fence[0],
            epoch=fence[1],
            state=step.after,
            cause=step.cause,
            ejections=step.ejections,
            open_ms=step.open_ms,
            permits=permits,
            limit_ms=step.limit_ms,
            at_ms=self._clock.wall_ms(),
        )

    def _fence(self, key: Key) -> tuple[int, int] | None:
        """Return the two log positions that protect a transition against races.

        These are the positions of the instance's registration (generation) and of its
        breaker's last transition (epoch). The catalog refuses a transition if either
        has changed. Returns None if the instance is gone.
        """
        instance = self._own(key)
        if instance is None:
            return None
        return instance.registration.generation, instance.epoch

    def _needs_trial(self, judged: Judged, now_s: float) -> bool:
        """True if the breaker must wait for a trial call, as a failover is in use.

        Closing the breaker without a trial call would end the failover, and send all
        calls to an instance that may still fail. So the breaker stays half open to give
        callers with little traffic time for a trial call. The wait ends at the latest
        ``open_max_ms`` after the most recent opening of any of the service's breakers.
        """
        name, catalog = judged.key[0], self._catalog
        opened_s = self._opened_s.get(name, self._deals_from_s)
        if now_s >= opened_s + judged.breaker.settings.open_max_ms / 1_000:
            return False
        # Check whether the calls currently go to a failover. This check approximates
        # ``reach.is_replaced``, which is too slow here: it would read all instances
        # after each transition.
        others = catalog.policies.in_force(name).failover
        if catalog.is_panic(name) and any(catalog.counts(one)[1] for one in others):
            return True
        return catalog.failovers.get(name) is not None

    async def _propose(self, judged: Judged) -> None:
        try:
            # Decide the step only now: while the instance waited in the queue, calls
            # may have passed, or the policy may have changed.
            now_s = self._clock.now_s()
            needs_trial = self._needs_trial(judged, now_s)
            step = self._next_step(judged, now_s, needs_trial=needs_trial)
            command = None if step is None else self._command(judged, step)
            if step is not None and command is not None:
                await self._propose_once(judged, step, command)
        finally:
            self._changed[judged.key] = None
            self._ready[judged.key] = None
            self._wake.set()

    async def _propose_once(
        self, judged: Judged, step: Step, command: SetBreaker
    ) -> None:
        clock = self._clock
        began_s = clock.now_s()
        try:
            code = (await self._context.propose(command)).code
        except RegistryError:
            judged.not_before_s = clock.now_s() + RETRY_S
            return
        if code is Code.OK:
            self._detection.propagation_s = clock.now_s() - began_s
            self._context.observer.observe_transition(
                step.before.value, step.after.value, step.event.value
            )
        elif code is Code.EJECTION_LIMIT:
            self._detection.limit_refusals += 1
            _log_limit(command, step)
            judged.refused(clock.now_s())
        elif self._fence(judged.key) == (command.generation, command.epoch):
            judged.not_before_s = clock.now_s() + RETRY_S


def _log_limit(command: SetBreaker, step: Step) -> None:
    service, host, port = command.key
    log = _log.warning if step.after is BreakerState.OPEN else _log.info
    log(
        "Breaker not opened: too many instances are cut off",
        service_name=service,
        instance=host_port(host, port),
        before=step.before.value,
        after=step.after.value,
        cause=step.cause,
    )


def present(view: ClusterView) -> list[str]:
    """Return the sorted ids of this replica and of the connected voters.

    Only these replicas get trial permits.
    """
    connected = {m.node_id for m in view.voters if m.connected}
    return sorted(connected | {view.node_id})


def shared_out(
    permits: int, replicas: Sequence[str], turn: int
) -> tuple[tuple[str, int], ...]:
    """Divide ``permits`` among the replicas, omitting replicas that get none.

    ``turn`` is an offset that decides which replica gets the first permit. If
    ``permits`` is added to ``turn`` after each round of trial calls, the permits rotate
    among the replicas, even if a round has only one permit.
    """
    each, more = divmod(permits, len(replicas))
    shares = [
        (replica, each + ((place - turn) % len(replicas) < more))
        for place, replica in enumerate(replicas)
    ]
    return tuple([share for share in shares if share[1]])
