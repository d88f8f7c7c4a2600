"""A replica's counters, kept as plain numbers.

Only the event loop changes them (invariant I3 in architecture.md), so counting is one
addition without a lock. `metrics.py` turns the numbers into metrics when Prometheus
scrapes them.

Every label has a bounded number of values. HTTP paths are counted by their templates,
and causes, results and codes are constants of this project.
"""

from bisect import bisect_left
from collections import deque
from collections.abc import Callable
from math import inf
from time import perf_counter

from registry.telemetry.metric_table import KNOWN_VALUES, labels_of

METHODS = frozenset(
    ("GET", "HEAD", "POST", "PUT", "DELETE", "PATCH", "OPTIONS", "TRACE", "CONNECT")
)
OTHER_METHOD = "other"

# Picks are counted by name only for the first MAX_SERVICES services. The others are
# counted together, under a name that no service can have.
MAX_SERVICES = 1_000
OTHERS = "(others)"

# A background task counts as failing for this long after a failure. The time is long
# because a task that keeps failing may run for a whole health check interval between
# two failures.
TASK_FAILING_S = 300.0

LATENCY_BOUNDS_S = (
    0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005,
    0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 5.0,
)  # fmt: skip


class Latencies:
    """A histogram with the buckets of LATENCY_BOUNDS_S."""

    def __init__(self) -> None:
        self._counts = [0] * (len(LATENCY_BOUNDS_S) + 1)
        self.sum_s = 0.0

    @property
    def counts(self) -> tuple[int, ...]:
        """The number of latencies in each bucket. The last bucket is unbounded."""
        return tuple(self._counts)

    def observe(self, latency_s: float, count: int = 1) -> None:
        """Count a latency, ``count`` times."""
        self._counts[bisect_left(LATENCY_BOUNDS_S, latency_s)] += count
        self.sum_s += latency_s * count

    def add(self, other: Latencies) -> None:
        """Count all latencies of another histogram."""
        self._counts = [a + b for a, b in zip(self._counts, other.counts, strict=True)]
        self.sum_s += other.sum_s

    def buckets(self) -> list[tuple[str, float]]:
        """Return each upper bound with the number of latencies up to it."""
        found: list[tuple[str, float]] = []
        below = 0
        for bound_s, count in zip(LATENCY_BOUNDS_S, self._counts[:-1], strict=True):
            below += count
            found.append((str(bound_s), below))
        return [*found, ("+Inf", below + self._counts[-1])]


# Maps each combination of a metric's label values to its count.
Counts = dict[tuple[str, ...], int]
Histogram = dict[tuple[str, ...], Latencies]


class Counters:
    """Counts what other parts of the replica observe. No method blocks or raises."""

    def __init__(self) -> None:
        # The counters and the histograms, each by the name of its metric.
        self.counts: dict[str, Counts] = {}
        self.histograms: dict[str, Histogram] = {}

        self._requests = self._count("registry_requests_total")
        self._request_latencies = self._time("registry_request_duration_seconds")
        self._fast = self._count("registry_fast_answers_total")
        self._fast_latencies = self._time("registry_fast_duration_seconds")
        self._shed = self._count("registry_requests_shed_total")
        self._refused = self._count("registry_connections_refused_total")
        self._cut_off = self._count("registry_connections_cut_off_total")
        self._recycled = self._count("registry_connections_recycled_total")
        self._refusals = self._count("registry_refusals_total")
        self._proposals = self._count("registry_proposals_total")
        self._proposal_latencies = self._time("registry_proposal_duration_seconds")
        self._checks = self._count("registry_health_checks_total")
        self._check_failures = self._count("registry_health_check_failures_total")
        self._check_latencies = self._time("registry_health_check_duration_seconds")
        self._evictions = self._count("registry_evictions_total")
        self._eviction_holds = self._count("registry_eviction_holds_total")
        self._opinions = self._count("registry_opinions_total")
        self._revivals = self._count("registry_revivals_total")
        self._picks = self._count("registry_route_picks_total")
        self._no_instance = self._count("registry_route_no_instance_total")
        self._panic_picks = self._count("registry_route_panic_picks_total")
        self._reports = self._count("registry_reported_calls_total")
        self._transitions = self._count("registry_breaker_transitions_total")
        self._task_failures = self._count("registry_task_failures_total")
        self._task_failed_s = -inf

    def _count(self, name: str) -> Counts:
        # Create a counter with its known series at 0.
        #
        # Without the zeros, Prometheus would miss the first increase of each series.
        known = [(value,) for value in KNOWN_VALUES.get(name, ())]
        keys = known if labels_of(name) else [()]
        counts = self.counts[name] = dict.fromkeys(keys, 0)
        return counts

    def _time(self, name: str) -> Histogram:
        found = self.histograms[name] = {} if labels_of(name) else {(): Latencies()}
        return found

    def observe_request(
        self, method: str, route: str, status: int, count: int = 1
    ) -> None:
        """Count answered requests.

        ``route`` is the template of the request's path, so that the label has a bounded
        number of values.
        """
        if method not in METHODS:
            method = OTHER_METHOD
        _add(self._requests, method, route, _STATUS_CLASSES[status // 100], count=count)

    def observe_latency(self, method: str, route: str, latency_s: float) -> None:
        """Record how long a request took. ``route`` is the template of its path."""
        key = (method if method in METHODS else OTHER_METHOD, route)
        _observe(self._request_latencies, key, latency_s)

    def observe_fast(
        self, method: str, route: str, statuses: dict[int, int], latencies: Latencies
    ) -> None:
        """Count requests that the fast path has answered, by their status."""
        for status, count in statuses.items():
            if count:
                self.observe_request(method, route, status, count)
                _add(self._fast, count=count)
        if any(latencies.counts):
            for histogram in (self._request_latencies, self._fast_latencies):
                histogram.setdefault((method, route), Latencies()).add(latencies)

    def observe_proposal(self, result: str, latency_s: float, count: int = 1) -> None:
        """Count writes that were proposed to Raft, and record how long they took.

        ``result`` says how they ended: an outcome such as "committed", or an error's
        ``code``.
        """
        _add(self._proposals, result, count=count)
        _observe(self._proposal_latencies, (), latency_s, count)

    def observe_check(self, *, kind: str, passed: bool, latency_s: float) -> None:
        """Count one health check of an instance."""
        _add(self._checks)
        if not passed:
            _add(self._check_failures)
        _observe(self._check_latencies, (kind,), latency_s)

    def observe_connection_refused(self) -> None:
        """Count one connection closed at once because too many were open."""
        _add(self._refused)

    def observe_recycled(self, cause: str) -> None:
        """Count one connection that is ended so that its client may go elsewhere."""
        _add(self._recycled, cause)

    def observe_cut_off(self) -> None:
        """Count one connection closed because its client sent or read nothing."""
        _add(self._cut_off)

    def observe_shed(self, kind: str) -> None:
        """Count one request refused because it waited too long in the queue."""
        _add(self._shed, kind)

    def observe_evictions(self, cause: str, count: int) -> None:
        """Count registrations that this leader ended."""
        _add(self._evictions, cause, count=count)

    def observe_task_failure(self, task: str) -> None:
        """Count one failure of a background task. Such a task is started again."""
        _add(self._task_failures, task)
        self._task_failed_s = perf_counter()

    @property
    def is_task_failing(self) -> bool:
        """True if a background task has failed in the last minutes."""
        return perf_counter() - self._task_failed_s < TASK_FAILING_S

    def observe_hold(self) -> None:
        """Count one time that the leader put evictions on hold.

        During a hold, the leader does not remove registrations whose leases have
        expired. This happens, for example, if many leases expire at once.
        """
        _add(self._eviction_holds)

    def observe_opinion(self, result: str) -> None:
        """Count one second opinion, whether this replica gave it or received it.

        When an instance fails its check, the leader asks the other replicas to probe
        the instance, too. Their results are the second opinions.
        """
        _add(self._opinions, result)

    def observe_revivals(self, count: int) -> None:
        """Count registrations revived by heartbeats that this replica received."""
        _add(self._revivals, count=count)

    def observe_refusal(self, code: str) -> None:
        """Count one write that this replica answered with an error."""
        _add(self._refusals, code)

    def observe_pick(self, service: str, policy: str, count: int = 1) -> None:
        """Count picked instances of a service."""
        picks = self._picks
        if len(picks) >= MAX_SERVICES and (service, policy) not in picks:
            service = OTHERS
        _add(picks, service, policy, count=count)

    def observe_no_instance(self, reason: str) -> None:
        """Count one pick that found no available instance."""
        _add(self._no_instance, reason)

    def observe_panic(self) -> None:
        """Count one pick that chose an ejected instance because no other was left."""
        _add(self._panic_picks)

    def observe_report(self, outcome: str, count: int) -> None:
        """Count calls reported to this replica."""
        _add(self._reports, outcome, count=count)

    def observe_transition(self, before: str, after: str, reason: str) -> None:
        """Count one change of a breaker's state, made by this replica as the leader."""
        _add(self._transitions, before, after, reason)


_STATUS_CLASSES = tuple(f"{first}xx" for first in range(10))


def _add(counts: Counts, *labels: str, count: int = 1) -> None:
    counts[labels] = counts.get(labels, 0) + count


def _observe(
    histogram: Histogram, labels: tuple[str, ...], latency_s: float, count: int = 1
) -> None:
    latencies = histogram.get(labels)
    if latencies is None:
        latencies = histogram[labels] = Latencies()
    latencies.observe(latency_s, count)


RECENT_S = 300.0
# How many of the newest fsyncs are remembered.
MAX_RECENT = 1_000


class SyncTimes:
    """Records how long the Raft log's fsyncs take. Use it only on the event loop."""

    def __init__(self, now_s: Callable[[], float]) -> None:
        self._now_s = now_s
        # The end time and the duration of each recent fsync.
        self._recent: deque[tuple[float, float]] = deque(maxlen=MAX_RECENT)
        self.latencies = Latencies()

    def observe(self, took_s: float) -> None:
        """Count one fsync."""
        self.latencies.observe(took_s)
        self._recent.append((self._now_s(), took_s))

    def p99_s(self) -> float | None:
        """Return the 99th percentile of recent fsyncs, or None if there were none.

        With fewer than a hundred fsyncs, this returns the second longest and not the
        longest. A single slow fsync, which can happen on a busy machine at startup,
        says nothing about the disk.
        """
        since_s = self._now_s() - RECENT_S
        took = sorted(took_s for at_s, took_s in self._recent if at_s >= since_s)
        if not took:
            return None
        return took[min((len(took) * 99 - 1) // 100, max(0, len(took) - 2))]
