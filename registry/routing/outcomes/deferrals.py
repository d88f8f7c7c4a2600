"""Lets callers delay their reports of successes while a replica is busy.

If the response to a report has ``defer_ms``, the caller may delay reporting its fast
successes for that long. This is a *deferral*. When a failed call to the service appears
in the log, the replica sends the caller the event "report". The caller then sends the
delayed successes, and stops deferring.

Breakers and alerts rely on timely reports: if they see failures but no successes, they
conclude that no call succeeds. Three rules keep deferrals from misleading them:

1. **A deferral is shorter than the breaker's sliding window, and covers only the
   instances in the caller's last report.** So when an instance first fails, the
   replicas already have recent successes from each of its callers. The leader need not
   wait for more.
2. **The first failure at any replica ends all deferrals for that service.** The
   deferred successes then arrive within the normal reporting delay, and breakers and
   alerts wait for that long anyway. The event "report" is sent on a watch stream, so a
   caller may defer only while it watches the service.
3. **Deferred successes count when rates are calculated.** But they do not end a streak
   of failures, and do not count as trial calls.

To decide whether it is busy, a replica estimates how many reports it would get without
deferrals. It does not look at its CPU use, because the deferrals themselves reduce the
CPU use.
"""

from math import inf

from registry.replication.context import ReplicaContext
from registry.routing.outcomes.counting import fails
from registry.routing.traffic.counter import CallCounter
from registry.selection.report_times import DEFER_S, SUCCESS_S
from registry.state.catalog.commands import NoteTraffic, Outcomes
from registry.state.catalog.machine import Listener
from registry.state.catalog.policies.policy import WindowType
from registry.support.bounded_map import BoundedMap

# A replica counts as busy if the reports that it gets cover at least this many
# instances per second, on average over PERIOD_S.
BUSY_PER_S = 200.0
# After a failed call to a service, its callers may not defer reports for this long. A
# replica also measures its load for this long before it allows deferrals. That wait
# ensures that a newly started replica has seen all failures of the last PERIOD_S.
PERIOD_S = 30.0
MAX_FAILING = 50_000


class Deferrals(Listener):
    """Tracks this replica's load of reports, and which services have failed lately."""

    def __init__(self, context: ReplicaContext, counter: CallCounter) -> None:
        self._context, self._counter = context, counter
        self._now_s = context.clock.now_s
        self.busy_per_s = BUSY_PER_S
        self._failed_s = BoundedMap[str, float](MAX_FAILING)
        # The services whose calls have just begun to fail, so that their callers must
        # stop deferring reports. The task that broadcasts events to the watch streams
        # tells those callers, and removes the entries.
        self.ended = BoundedMap[str, None](MAX_FAILING)
        self.restored()
        context.listen(self)

    def restored(self) -> None:
        """Let no caller defer its reports during the next PERIOD_S.

        A replica that restores a snapshot may have missed reports of failures.
        """
        self._since_s, self._load, self.is_busy = self._now_s(), 0.0, False

    def heard(self, position: int, command: Outcomes) -> None:
        for item in command.items:
            if fails(item.counts):
                self._fail(item.key[0])

    def counted(self, command: NoteTraffic) -> None:
        """Note the failures in a ``NoteTraffic`` command.

        These commands arrive later than ``Outcomes``, but also cover the calls that no
        breaker judges.
        """
        for counts in command.items:
            if counts.errors or counts.hung or counts.overdue or counts.waiting:
                self._fail(counts.key[0])

    def _fail(self, service: str) -> None:
        # A call to the service has failed, so its callers must stop deferring their
        # reports. If the previous failure was less than PERIOD_S ago, they have
        # normally stopped already, and need not be told again. The exception is the
        # last SUCCESS_S of that time: by then, another replica may already have allowed
        # them to defer again.
        if self._calm_s(service) > PERIOD_S - SUCCESS_S:
            self.ended.put(service, None)
        self._failed_s.put(service, self._now_s())

    def _calm_s(self, service: str) -> float:
        return self._now_s() - self._failed_s.get(service, -inf)

    def add_load(self, instances: int, deferred_ms: int) -> None:
        """Add one request with reports to this replica's load.

        ``instances`` is the number of instances that the request reports on. The caller
        may have deferred the counts of each of them, and ``deferred_ms`` is the sum of
        these delays. Without deferrals, the caller would have sent one more report for
        every SUCCESS_S of delay, so these reports are added to the load too.
        """
        self._load += instances + deferred_ms / 1_000 / SUCCESS_S
        if (took_s := self._now_s() - self._since_s) >= PERIOD_S:
            self.is_busy = self._load >= self.busy_per_s * took_s
            self._since_s, self._load = self._now_s(), 0.0

    def defer_ms(self, service: str) -> int:
        """Return how long a caller may delay reporting successes; 0 allows no delay."""
        catalog = self._context.catalog
        if not (self.is_busy and catalog.rules.deferred_reports):
            return 0
        window = catalog.policies.in_force(service).breaker.window
        shortest_s = (window.size - window.size / window.buckets) / 1_000
        is_calm = (
            window.type is WindowType.TIME
            and shortest_s >= DEFER_S + SUCCESS_S
            and self._calm_s(service) > PERIOD_S
            and not self._counter.is_compared(service)
        )
        return int(1_000 * DEFER_S) * is_calm
