"""Decides whose successes a busy replica can wait for.

    response to a report: defer_ms ----> the caller keeps its quick successes that long
    a failure in the log: event report -> it sends them, and is prompt again

Breakers and alerts take silence for evidence. Three rules keep that true:

1. **A deferral is shorter than the breaker's window, and covers only the instances in
   the caller's last report.** So at a first failure, the replicas have successes of
   every caller of that instance, and the leader need not wait for more.
2. **The first failure at any replica ends all deferrals of its service.** The successes
   then arrive within the time that prompt callers take, and for which the judges wait
   anyway. So a caller may defer only while it follows the service by a stream.
3. **Old successes count in rates, but end no row of failures and pass no trial.**

A replica is busy by the reports that prompt callers would send. Its CPU would be no
measure, as deferrals lower it.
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

# A replica is busy from so many reported instances a second, on average over a period.
BUSY_PER_S = 200.0
# Callers stay prompt for this time after a failure. The load is measured over the same
# time, so a replica that has just started knows all failures before it defers.
PERIOD_S = 30.0
MAX_FAILING = 50_000


class Deferrals(Listener):
    """Knows this replica's load of reports, and the services that fail anywhere."""

    def __init__(self, context: ReplicaContext, counter: CallCounter) -> None:
        self._context, self._counter = context, counter
        self._now_s = context.clock.now_s
        self.busy_per_s = BUSY_PER_S
        self._failed_s = BoundedMap[str, float](MAX_FAILING)
        # The services that have begun to fail. The streams' broadcast removes them.
        self.ended = BoundedMap[str, None](MAX_FAILING)
        self.restored()
        context.listen(self)

    def restored(self) -> None:
        """Failures may have been skipped, so a new period begins."""
        self._since_s, self._load, self.is_busy = self._now_s(), 0.0, False

    def heard(self, position: int, command: Outcomes) -> None:
        for item in command.items:
            if fails(item.counts):
                self._fail(item.key[0])

    def counted(self, command: NoteTraffic) -> None:
        """These counts come later, but also have the calls that no breaker judges."""
        for counts in command.items:
            if counts.errors or counts.hung or counts.overdue or counts.waiting:
                self._fail(counts.key[0])

    def _fail(self, service: str) -> None:
        # Another replica's period may have ended a little sooner.
        if self._calm_s(service) > PERIOD_S - SUCCESS_S:
            self.ended.put(service, None)
        self._failed_s.put(service, self._now_s())

    def _calm_s(self, service: str) -> float:
        return self._now_s() - self._failed_s.get(service, -inf)

    def add_load(self, instances: int, deferred_ms: int) -> None:
        """Note a report with the counts of instances, and their delays together."""
        self._load += instances + deferred_ms / 1_000 / SUCCESS_S
        if (took_s := self._now_s() - self._since_s) >= PERIOD_S:
            self.is_busy = self._load >= self.busy_per_s * took_s
            self._since_s, self._load = self._now_s(), 0.0

    def defer_ms(self, service: str) -> int:
        """Return for how long a caller may keep its successes; 0: it is prompt."""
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
