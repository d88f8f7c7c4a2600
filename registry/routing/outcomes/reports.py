"""Handles the reports in which clients tell how their calls ended.

A report identifies one call by the id of its pick, or any number of calls by their
service and instance. This table shows how a report reaches the circuit breakers:

    What the report names                     What this replica does
    ----------------------------------------  ------------------------------------------
    its own pick, still in flight             ends the pick's lease; records the call
    its own pick, already reported            ignores the report as a duplicate
    another replica's pick                    forwards it if a breaker may need it
    a service and an instance                 records the calls

Handling a report takes O(1) time, uses only data in memory, and waits for nothing. The
leader decides later whether a breaker changes, from the reports that all replicas have
received.

The replica that gets a report adds the call to the service's traffic metrics (rate,
errors, latency), whatever has become of the call's instance, lease or breaker. It also
adds the call to the metrics of its version and its instance, if ``attribution`` finds
them. A call to another datacenter affects only the traffic metrics, and this replica's
own decision to skip an unreachable instance (``local_skips``).

The most common report, one success of a named instance, has a fast path. Each such
report wakes up the replica while its CPU caches are cold. So the replica responds at
once, and records many successes together later. Successes in a list of reports take the
fast path too, and are recorded at the end of the list. All code that reads or changes
the call counts first calls ``settle``, which records the buffered successes. So a
success is always recorded before any later failure. A buffered success is recorded with
its report's arrival time, and with the breaker state and policy of that moment.
"""

import asyncio
from collections import Counter, OrderedDict, defaultdict
from collections.abc import Callable, Hashable, Sequence

from msgspec import UNSET, Struct
from msgspec.structs import replace

from registry.limits.budgets.cache import Cache
from registry.model import Breaker, BreakerState, Instance, ServiceName, Status
from registry.replication.context import ReplicaContext
from registry.routing.outcomes.attribution import Attribution, Called
from registry.routing.outcomes.counting import (
    NOTHING,
    UNREPORTED,
    CallOutcome,
    aggregated,
    counts_of,
    fails,
)
from registry.routing.outcomes.deferrals import Deferrals
from registry.routing.outcomes.gatherer import ON_TRIAL, OutcomeGatherer, Target
from registry.routing.outcomes.stand_ins import StandIns
from registry.routing.picks.leases import ENDED_KEPT, REMOTE_EPOCH, PickLeases, epoch_of
from registry.routing.traffic.counter import CallCounter
from registry.routing.traffic.first_tries import Tries
from registry.routing.traffic.meter import TrafficMeter
from registry.selection.bad_keys import BadKeys, ServiceKeys
from registry.selection.hung_calls import ALONE_S, LONG_POLL_S, overdue_after_s
from registry.selection.outliers import compares
from registry.selection.pools import address_of
from registry.selection.results import (
    FIRST_ERROR_STATUS,
    OK,
    Meaning,
    for_balancers,
    meaning_of,
)
from registry.state.catalog.commands import Counts, InstanceKey, Key, PickReport
from registry.state.catalog.limits import MAX_DEPENDENCIES
from registry.state.catalog.machine import Listener
from registry.state.catalog.policies.policy import BreakerSettings, WindowType
from registry.state.catalog.records import key_of
from registry.support.names.addresses import (
    NO_INSTANCE,
    canonical_host,
    split_host_port,
)
from registry.support.names.remote_names import plain_name
from registry.wire.routing import ReportAnswer

# Reports are ignored while the instance's breaker is in one of these states. The trial
# calls of a half-open breaker do count.
_OPEN = frozenset((BreakerState.OPEN, BreakerState.FORCED_OPEN))
# The time window of the traffic metrics. If a report covers a longer time, its counts
# are scaled down to this length.
TRAFFIC_WINDOW_MS = 60_000
# The fast path buffers successes for at most SETTLE_S, and holds at most MAX_WAITING of
# them.
SETTLE_S, MAX_WAITING = 0.05, 128
# The fast path clears its cache of instances after this many additions.
MAX_TARGETS = 20_000
# The most instances whose latest routing keys are remembered.
MAX_KEYED = 10_000

# A function that adds calls to the traffic metrics. It takes a service, and the keyword
# arguments of ``TrafficMeter.add``.
AddTraffic = Callable[..., None]
# A buffered success: the time when its report arrived, the instance's state at that
# time, the reporter, the function that adds the call to the traffic metrics, the
# latency in ms, and the status.
_Success = tuple[float, Target, str, AddTraffic | None, float, int]
# Aliases for speed: looking up an enum member is slow.
_SUCCESS, _CLOSED = CallOutcome.SUCCESS.value, BreakerState.CLOSED
_ERROR = CallOutcome.ERROR.value
_RESULTS = {"timeout": "timeout", "reset": "reset", "connect_error": "refused"}


class Report(Struct, frozen=True, gc=False):
    """A client's report of one call (``outcome``), or of many (the counts).

    A report of one call names a ``pick``, or ``service`` and ``instance``. A report of
    many calls always names ``service`` and ``instance``.
    """

    pick: str = ""
    service: str = ""
    # A service_id, or ``host:port``.
    instance: str = ""
    # A CallOutcome; empty if the report gives counts of several calls instead.
    outcome: str = ""
    status: int = 0
    latency_ms: float = 0.0
    retry: bool = False
    # The hash of the routing key. It is 0 if the call had no routing key, or the
    # counted calls had different ones.
    key_hash: int = 0
    ok: int = 0
    error: int = 0
    timeout: int = 0
    connect_error: int = 0
    # How many of the ``ok`` calls were slow.
    slow: int = 0
    # How many of the ``error`` calls failed without a 5xx response.
    unanswered: int = 0
    # The number of calls whose HTTP status the policy ignores. They are not in ``ok``
    # or ``error``, and count only as traffic.
    ignored: int = 0
    # The calls that the caller gave up on. They are not included in the counts above.
    # If such a call had hung, it is counted in ``hung``, and breakers treat it as a
    # failure. Otherwise it is counted in ``given_up``.
    given_up: int = 0
    hung: int = 0
    # How many of the ``timeout`` calls also count as hung. A call has hung if it waited
    # so long that this counts against its instance (see ``selection.hung_calls``).
    hung_timeouts: int = 0
    # A call is *overdue* if it is still running after an unusually long time. The
    # client reports such a call without waiting for its end. ``overdue`` counts the
    # calls that have just become overdue, and ``waiting`` counts all overdue calls that
    # are still running. When an overdue call ends, it is reported again. That second
    # report also counts it in ``excused``, so that breakers do not count the call
    # twice.
    overdue: int = 0
    waiting: int = 0
    # The longest wait of any call that has ended.
    longest_ms: float = 0.0
    # The status of one of the ``error`` calls.
    failed_with: int = 0
    # Breakers must ignore this many of the ``error``, ``timeout`` and ``hung`` calls.
    excused: int = 0
    # The calls ended within this many ms before the report. 0 means that they have just
    # ended.
    window_ms: int = 0
    # A busy replica may allow a caller to delay its reports of successes (see
    # ``deferrals``). ``deferred_ms`` is how much longer than usual the caller has held
    # back this report. ``are_old`` is True if all successes in the report, even the
    # newest, happened longer ago than a report normally takes to arrive.
    deferred_ms: int = 0
    are_old: bool = False
    # The latencies of some of the counted calls.
    sample_ms: tuple[float, ...] = ()
    # The statistics of first attempts, without retries. None if the client does not
    # distinguish the two.
    first_tries: Sequence[Tries] | None = None

    @property
    def took_ms(self) -> float:
        """An estimate of how long before this report its first call began.

        This includes the time for which the caller held back the report.
        """
        longest_ms = max(self.sample_ms, default=self.latency_ms)
        return self.window_ms + self.deferred_ms + longest_ms

    @property
    def server_errors(self) -> int:
        """How many of the calls got a 5xx response."""
        if self.outcome:
            return int(self.status >= 500 and self.outcome in (_SUCCESS, _ERROR))
        is_made = self.instance != NO_INSTANCE
        return max(0, self.error - self.unanswered) if is_made else 0

    @property
    def results(self) -> dict[str, int]:
        """The number of calls for each kind of error. Use it only if calls failed."""
        if self.instance == NO_INSTANCE:
            return {"no_instance": self.error or 1}
        status = self.status or self.failed_with
        if self.outcome:
            return {_RESULTS.get(self.outcome) or str(status or "5xx"): 1}
        found = {
            str(status) if status >= 500 else "5xx": self.server_errors,
            str(status) if 0 < status < 500 else "reset": self.unanswered,
            "timeout": self.timeout,
            "refused": self.connect_error,
        }
        return {result: count for result, count in found.items() if count}

    @property
    def timeouts(self) -> int:
        """How many calls timed out, not counting very short timeouts or long polls."""
        count = self.timeout - self.excused + (self.outcome == CallOutcome.TIMEOUT)
        waited_s = max(self.sample_ms, default=self.latency_ms) / 1_000
        hung = min(self.timeout, self.hung_timeouts)
        if waited_s >= 0.95 * LONG_POLL_S:
            return hung
        return max(hung, count) if waited_s >= ALONE_S else 0


class Reports(Listener):
    """Takes the reports that clients send to this replica."""

    def __init__(
        self,
        context: ReplicaContext,
        leases: PickLeases,
        gatherer: OutcomeGatherer,
        counter: CallCounter,
        traffic: TrafficMeter,
    ) -> None:
        self._context = context
        self._catalog = context.catalog
        self._leases = leases
        self._gatherer = gatherer
        self._counter = counter
        self._traffic = traffic
        self._attribution = Attribution(context.catalog, context.clock)
        self.deferrals = Deferrals(context, counter)
        self._stand_ins = StandIns(context.catalog, context.clock)
        # The ids of the latest picks that were counted as traffic, so that a repeated
        # report does not count twice. ``PickLeases`` cannot detect a repeated report if
        # the pick's lease has expired, or if another replica made the pick.
        self._in_traffic: OrderedDict[str, None] = OrderedDict()
        # Each (service, client) pair where the client has reported a successful call to
        # the service. Only the pair's hash is stored, so that no names stay in memory.
        self._with_successes: OrderedDict[int, None] = OrderedDict()
        self._now_s = context.clock.now_s
        self._waiting: list[_Success] = []
        self._timer: asyncio.TimerHandle | None = None
        # The fast path's cache of instances: first by service, and then by the id or
        # address with which a report names the instance.
        self._targets: dict[str, dict[str, Target]] = {}
        self._targets_room = 0
        self._keys: Cache[Key, BadKeys] = Cache(MAX_KEYED, unit_bytes=0)
        self._service_keys: Cache[str, ServiceKeys] = Cache(MAX_KEYED, unit_bytes=0)
        # Called for each report of a single call, to pass its latency and result to the
        # adaptive load balancers (``Pools.measured``).
        self.measured: Callable[[Key, float, float, Meaning], None] = lambda *_: None
        gatherer.settle = self.settle
        context.listen(self)
        context.listen(self._stand_ins)

    def report(
        self,
        reports: Sequence[Report],
        *,
        reporter: str,
        add_traffic: AddTraffic | None = None,
        may_defer: bool = False,
        are_calm: bool = False,
    ) -> ReportAnswer:
        """Process the reports of one client.

        ``reporter`` identifies the client, as breakers limit how much one client's
        reports can weigh. ``may_defer`` is True if the client reads the response, and
        is able to delay its next reports. ``are_calm`` is True if all reports are
        counts of fast successes without routing keys.
        """
        answers: Counter[str] = Counter()
        ended: Counter[str] = Counter()
        others: frozenset[str] = frozenset()
        if any(report.pick for report in reports):
            view = self._context.view()
            replicas = (*view.members, *view.readers)
            others = frozenset(one.node_id for one in replicas) - {view.node_id}
        defer_ms = self._defer_ms(reports) if may_defer else {}
        for report in reports:
            # The code that calculates call rates treats a ``deferred_ms`` above 0 as a
            # sign that the client's reports may arrive late. So if our response allows
            # the client to defer its next reports, use at least 1, even if this report
            # was not deferred.
            deferred_ms = report.deferred_ms or int(report.service in defer_ms)
            if are_calm and self._add_calm(report, deferred_ms, reporter, add_traffic):
                answers["accepted"] += 1
                ended[_SUCCESS] += report.ok
                continue
            pick = report.pick
            is_plain = not (pick or report.retry or report.key_hash)
            if len(reports) > 1 and report.outcome == _SUCCESS and is_plain:
                call = (
                    report.service,
                    report.instance,
                    report.status,
                    report.latency_ms,
                )
                if self._add_success(*call, reporter, add_traffic):
                    answers["accepted"] += 1
                    continue
            named = (
                None
                if pick
                else self._instance(report.service, report.instance, report)
            )
            judged = self._judged(report, named)
            # Count the traffic first, because the next step ends the pick's lease.
            if add_traffic is not None and not self._leases.was_ended(pick):
                self._count_traffic(judged, add_traffic, named, deferred_ms)
            answer = (
                self._of_pick(judged, reporter, others)
                if pick
                else self._of_instance(judged, named, reporter)
            )
            answers[answer] += 1
            if answer not in ("unknown", "duplicates"):
                _count(report, ended)
        if len(reports) > 1:
            self.settle()
        for outcome, count in ended.items():
            self._context.observer.observe_report(outcome, count)
        return ReportAnswer(**answers, overdue_ms=UNSET, defer_ms=defer_ms or UNSET)

    def _defer_ms(self, reports: Sequence[Report]) -> dict[str, int]:
        if not (sums := [one for one in reports if not one.outcome]):
            return {}
        self.deferrals.add_load(len(sums), sum([one.deferred_ms for one in sums]))
        names = {one.service for one in sums}
        names -= {one.service for one in sums if not one.ok or one.slow or one.error}
        return {name: ms for name in names if (ms := self.deferrals.defer_ms(name))}

    def _add_calm(
        self, report: Report, deferred_ms: int, reporter: str, add: AddTraffic | None
    ) -> bool:
        """Try to count a report on the fast path.

        The report must contain nothing but successes. Return True if it was counted,
        and False if it must be handled the normal way.
        """
        service, name, ok = report.service, report.instance, report.ok
        known = self._targets.get(service)
        target = (known and known.get(name)) or self._find_target(service, name)
        if target is None or self._stand_ins or self._keys.get(target.key):
            return False
        self.settle()
        counts = Counts(ok, are_old=report.are_old)
        self._gatherer.add_at(self._now_s(), target, reporter, counts)
        if add is not None:
            sample_ms, first = report.sample_ms, report.first_tries
            add(
                service,
                calls=ok,
                errors=0,
                latencies_ms=sample_ms,
                deferred_ms=deferred_ms,
            )
            called = target.key, target.version
            self._counter.add(*called, ok, 0, sample_ms, first, 0, deferred_ms)
        return True

    def _judged(self, report: Report, instance: Instance | None) -> Report:
        """Adjust a report so that harmless long waits do not count as failures.

        For example, a timeout within the policy's ``may_wait_ms`` counts as given up,
        and not as a failure.
        """
        service = self.service_of(report) or report.service
        if report.overdue or report.waiting or report.longest_ms:
            is_down, has_hung = self._is_down(service), report.hung or report.timeout
            if not self._catalog.rules.overdue_calls:
                report = replace(report, overdue=0, waiting=0, longest_ms=0)
            elif not _is_listed(instance) or (
                is_down and (has_hung or report.given_up)
            ):
                report = replace(report, longest_ms=0)
        if may_wait_ms := self._catalog.policies.in_force(service).may_wait_ms:
            waited_ms = max((report.latency_ms, *report.sample_ms))
            is_allowed = waited_ms < 1_000 * overdue_after_s(may_wait_ms / 1_000)
            if report.outcome == CallOutcome.TIMEOUT and is_allowed:
                return replace(report, outcome=CallOutcome.CANCELLED.value)
            allowed = report.timeout * is_allowed
            report = replace(
                report,
                given_up=report.given_up + report.hung + allowed,
                hung=0,
                timeout=report.timeout - allowed,
                excused=max(0, report.excused - report.hung - allowed),
            )
        return report

    def _is_down(self, service: str) -> bool:
        return bool(
            self._traffic.failing.since_ms(service, self._context.clock.wall_ms())
        )

    def take_success(
        self,
        service: str,
        name: str,
        status: int,
        latency_ms: float,
        reporter: str,
        add_traffic: AddTraffic | None,
    ) -> bool:
        """Accept one success on the fast path.

        Return False if the fast path does not apply, so that ``report`` must be used.
        """
        if not self._add_success(
            service, name, status, latency_ms, reporter, add_traffic
        ):
            return False
        if self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(SETTLE_S, self.settle)
        elif len(self._waiting) >= MAX_WAITING:
            self.settle()
        return True

    def _add_success(
        self,
        service: str,
        name: str,
        status: int,
        latency_ms: float,
        reporter: str,
        add_traffic: AddTraffic | None,
    ) -> bool:
        known = self._targets.get(service)
        target = (known and known.get(name)) or self._find_target(service, name)
        if target is None or status >= FIRST_ERROR_STATUS:
            return False
        settings = target.settings
        if (status or latency_ms > settings.slow_ms) and OK is not counts_of(
            _SUCCESS, status=status, latency_ms=latency_ms, settings=settings
        ):
            return False
        self._waiting.append(
            (self._now_s(), target, reporter, add_traffic, latency_ms, status)
        )
        return True

    def _find_target(self, service: str, name: str) -> Target | None:
        """Look up an instance for the fast path, and cache the result.

        Returns None unless the instance is in this datacenter and its breaker is
        closed.
        """
        instance = self._instance(service, name)
        if instance is None or instance.registration.datacenter:
            return None
        if instance.breaker and instance.breaker.state != _CLOSED:
            return None
        if not self._targets or not self._targets_room:
            self._targets, self._targets_room = {}, MAX_TARGETS
        self._targets_room -= 1
        target = self._gatherer.target(instance)
        self._targets.setdefault(service, {})[name] = target
        return target

    def instances_changed(self, keys: list[InstanceKey]) -> None:
        if self._targets:
            for key in keys:
                self._targets.pop(key[0], None)

    def restored(self) -> None:
        self._targets = {}

    def settle(self) -> None:
        """Count the successes that the fast path has buffered.

        This reads nothing from the catalog except its log index, so it is safe to call
        after the instances have changed.
        """
        if not self._waiting:
            return
        if self._timer is not None:
            self._timer.cancel()
        waiting, self._waiting, self._timer = self._waiting, [], None
        # The traffic metrics treat a list of latencies as a sample of all the calls
        # that are added with it. So calls without a latency are added as a separate
        # group.
        groups: dict[tuple[AddTraffic, str, bool], list[float]] = defaultdict(list)
        count = self._counter.add_success
        for at_s, target, reporter, add, latency_ms, status in waiting:
            self._gatherer.add_at(at_s, target, reporter, OK)
            self.measured(target.key, latency_ms, at_s, "ok")
            if add is not None:
                groups[add, target.key[0], latency_ms > 0].append(latency_ms)
                count(target.key, target.version, latency_ms, status > 0)
        for (add, name, is_timed), latencies_ms in groups.items():
            sample_ms = latencies_ms if is_timed else ()
            add(name, calls=len(latencies_ms), errors=0, latencies_ms=sample_ms)
        self._context.observer.observe_report(_SUCCESS, len(waiting))

    def service_of(self, report: Report) -> str | None:
        """Return the service that a report is about.

        The result is "" if the report's pick id is not valid. It is None if a replica
        of an older version made the pick, because then only that replica knows the
        service.
        """
        return self._leases.service_of(report.pick) if report.pick else report.service

    def note_success(self, service: str, client: Hashable) -> None:
        """Remember that this client reports its successful calls to a service."""
        self._with_successes[hash((service, client))] = None
        if len(self._with_successes) > MAX_DEPENDENCIES:
            self._with_successes.popitem(last=False)

    def has_successes(self, service: str, client: Hashable) -> bool:
        """True if this client has reported a successful call to the service.

        Only the reports that this replica has received are considered.
        """
        self.settle()
        return hash((service, client)) in self._with_successes

    def _called(
        self, report: Report, service: str, named: Instance | None
    ) -> Called | None:
        """Return the address and version that a reported call went to, if known.

        Only the replica that made a pick can find the instance from the pick's id. On
        other replicas, the call counts for a version only if the report also names the
        instance.
        """
        if report.pick:
            if (lease := self._leases.lease_of(report.pick)) is not None:
                return self._attribution.of_id(service, lease.service_id)
            named = self._instance(service, report.instance, report)
        latency_ms = report.latency_ms
        return self._attribution.of_name(service, report.instance, named, latency_ms)

    def _count_traffic(
        self, report: Report, add: AddTraffic, named: Instance | None, deferred_ms: int
    ) -> None:
        service = self.service_of(report)
        if service is None:
            service = report.service
        is_known = self._catalog.counts(service)[0] or self._catalog.history.of(service)
        if not is_known or report.pick in self._in_traffic:
            return
        if report.pick:
            self._in_traffic[report.pick] = None
            if len(self._in_traffic) > ENDED_KEPT:
                self._in_traffic.popitem(last=False)
        called = self._called(report, service, named)
        is_telling, share, first = True, 1.0, report.first_tries
        has_given_up = self._catalog.rules.given_up_calls
        if report.outcome:
            settings, latency_ms = self._gatherer.settings(service), report.latency_ms
            meaning = meaning_of(report.outcome, report.status, latency_ms, settings)
            is_telling = meaning in ("ok", "client_error", "failed")
            errors, hung = int(meaning == "failed"), 0
            given_up = int(has_given_up and meaning == "given_up")
            total = 1 - given_up
            sample_ms: Sequence[float] = (latency_ms,) if latency_ms else ()
            first = self._first_try(report, meaning, sample_ms if is_telling else ())
            if called and meaning != "ok":
                self._leases.retries.add(address_of(called[0]))
        else:
            share = TRAFFIC_WINDOW_MS / max(TRAFFIC_WINDOW_MS, report.window_ms)
            failed = report.error + report.timeout + report.connect_error
            total, errors = round((report.ok + failed) * share), round(failed * share)
            hung = round(report.hung * share) * has_given_up
            given_up = round(report.given_up * share) * has_given_up + hung
            sample_ms = report.sample_ms
            if share < 1:
                # ``first_tries`` covers the report's whole time, so it does not match
                # the counts that were scaled down. Omit it.
                first = None
        # Calls that are overdue and still waiting are a sign that the service is down.
        # Count them if their instance is listed. If it is no longer listed, count them
        # only if the service is down already. They can then prolong that outage, but
        # cannot start one.
        is_in_use = (
            report.waiting and named and (_is_listed(named) or self._is_down(service))
        )
        add(
            service,
            calls=total + given_up + round(report.ignored * share),
            errors=errors,
            latencies_ms=sample_ms,
            server_errors=errors and round(report.server_errors * share),
            given_up=given_up,
            hung=hung,
            timeouts=errors and round(report.timeouts * share) * has_given_up,
            overdue=report.overdue,
            waiting=report.waiting if is_in_use else 0,
            longest_ms=int(report.longest_ms),
            results=report.results if errors else None,
            deferred_ms=deferred_ms,
        )
        if called and total and is_telling:
            self._counter.add(
                *called, total, errors, sample_ms, first, given_up, deferred_ms
            )
        elif called and (first or given_up):
            self._counter.add(*called, 0, 0, (), first or (), given_up)

    def _first_try(
        self, report: Report, meaning: Meaning, sample_ms: Sequence[float]
    ) -> Sequence[Tries]:
        lease = self._leases.lease_of(report.pick) if report.pick else None
        if meaning == "ignored" or report.retry or (lease and lease.is_retry):
            return ()
        one = Tries(
            calls=1,
            errors=int(meaning == "failed"),
            given_up=int(meaning == "given_up"),
            client_errors=int(meaning in ("client_error", "rejected")),
            key_hash=report.key_hash or (lease.key_hash if lease else 0) or None,
            sample_ms=sample_ms,
            has_status=report.status > 0 or meaning == "rejected",
        )
        return (one,)

    def _of_pick(self, report: Report, reporter: str, others: frozenset[str]) -> str:
        lease = self._leases.end(report.pick)
        if lease is None:
            return self._without_lease(report, others)
        counts = self._take(lease.key, report, report.key_hash or lease.key_hash)
        instance = self._catalog.shown(lease.key)
        if instance is None or lease.epoch != epoch_of(instance):
            return "accepted" if lease.epoch == REMOTE_EPOCH else "ignored"
        self._gatherer.add_leased(lease, reporter, counts)
        return "ignored" if _has_open_breaker(instance) else "accepted"

    def _without_lease(self, report: Report, others: frozenset[str]) -> str:
        pick = report.pick
        if self._leases.was_ended(pick):
            return "duplicates"
        if self._leases.issuer(pick) not in others:
            return "unknown"
        if not self._matters(report):
            return "accepted"
        self._gatherer.forward(
            PickReport(pick, report.outcome, report.latency_ms, report.status)
        )
        return "forwarded"

    def _matters(self, report: Report) -> bool:
        """True if this report must be forwarded to the replica that made the pick.

        That replica needs the report if the call failed, or if the instance's breaker
        is half open or in the state ``monitor``. If a report is not forwarded, the
        pick's lease simply expires.

        A pick's id does not tell this replica which instance was called. So unless the
        report also names the instance, it is forwarded whenever any breaker is in one
        of those two states.
        """
        service = self.service_of(report) or report.service
        settings = self._gatherer.settings(service)
        if fails(self._counts(report, settings)):
            return True
        if not service and report.status >= FIRST_ERROR_STATUS:
            return True
        if service and report.instance:
            instance = self._instance(service, report.instance)
            return instance is not None and _is_on_trial(instance.breaker)
        states = self._catalog.breaker_states()
        return any(states[state] for state in ON_TRIAL)

    def _of_instance(
        self, report: Report, instance: Instance | None, reporter: str
    ) -> str:
        if instance is None:
            return "unknown"
        if _has_open_breaker(instance):
            return "ignored"
        key = key_of(instance.registration)
        if report.waiting and self._is_down(key[0]):
            # The service is down, and its callers are stuck in calls that hang. They
            # make no new calls that could show the breakers which instances are at
            # fault. So each time a call is reported as still waiting, count it as
            # another failure.
            report = replace(report, overdue=report.waiting)
        if report.are_old and _is_on_trial(instance.breaker):
            report = replace(report, ok=0, slow=0)
        counts = self._take(key, report, report.key_hash)
        if report.waiting and counts is NOTHING and _is_on_trial(instance.breaker):
            # A trial call is still waiting. Tell the breaker, which would otherwise
            # close because it sees no trial calls.
            counts = UNREPORTED
        self._gatherer.add(key, epoch_of(instance), reporter, counts)
        return "accepted"

    def _instance(
        self, service: str, name: str, report: Report | None = None
    ) -> Instance | None:
        """Return the instance whose id or address is ``name``, or None.

        For an address, this may be a stand-in that has ended since the call was made.
        """
        if (shown := self._catalog.instance(name)) is not None:
            one = shown.registration
            if one.name == service:
                return shown
            if plain_name(one.name) == service:
                key = (ServiceName(service), one.host, one.port, one.service_id)
                return self._catalog.instance_at(key) or shown
        if (place := split_host_port(name)) is None:
            return None
        if self._stand_ins:
            address = (ServiceName(service), canonical_host(place[0]), place[1])
            took_ms = report.took_ms if report else 0.0
            if stand_in := self._stand_ins.called_at(address, took_ms):
                return stand_in
        keys = self._catalog.instances.keys_of(service, *place)
        return self._catalog.shown(keys[0]) if keys else None

    def _take(self, key: Key, report: Report, key_hash: int) -> Counts:
        """Return the counts that a report adds to an instance's breaker.

        This also updates the adaptive load balancers and the record of failing routing
        keys. Errors that are blamed on the routing key do not count for the breaker.
        """
        settings, now_s = self._gatherer.settings(key[0]), self._now_s()
        counts = self._counts(report, settings)
        if report.outcome:
            latency_ms = report.latency_ms
            meaning = meaning_of(report.outcome, report.status, latency_ms, settings)
            self.measured(key, latency_ms, now_s, for_balancers(meaning, report.status))
        if (keys := self._keys.get(key)) is None and key_hash:
            if (shared := self._service_keys.get(key[0])) is None:
                self._service_keys.put(key[0], shared := ServiceKeys(), 1)
            self._keys.put(key, keys := BadKeys(shared), 1)
        if keys and counts.ok:
            keys.passed(key_hash, now_s)
        elif (
            keys and counts.errors and not counts.connect_errors and compares(settings)
        ):
            return NOTHING if keys.excuses(key_hash, now_s) else counts
        return counts

    def _counts(self, report: Report, settings: BreakerSettings) -> Counts:
        if report.outcome:
            return counts_of(
                report.outcome,
                status=report.status,
                latency_ms=report.latency_ms,
                settings=settings,
            )
        share = 1.0
        window = settings.window
        if window.type is WindowType.TIME and report.window_ms > window.size:
            # Calls that ended before the window began must not count.
            share = window.size / report.window_ms
        ok = int(report.ok * share)
        # Count hung calls as failures only once the cluster's schema supports them.
        # Until then, the leader may run version 0.5.0. That version could eject an
        # instance for its hung calls without first comparing it with the service's
        # other instances.
        hung = report.hung * self._catalog.rules.given_up_calls
        failed = report.error + report.timeout + hung - report.excused
        errors = int(max(0, failed) * share) + report.overdue
        connect_errors = int(report.connect_error * share)
        if not (ok or errors or connect_errors):
            return NOTHING
        counts = aggregated(
            ok=ok,
            errors=errors,
            connect_errors=connect_errors,
            slow=min(ok, int(report.slow * share)),
            settings=settings,
        )
        return replace(counts, are_old=True) if report.are_old and ok else counts


def _count(report: Report, ended: Counter[str]) -> None:
    """Count the calls of a report by their outcome."""
    if report.outcome:
        ended[report.outcome] += 1
        return
    for outcome, count in (
        (CallOutcome.SUCCESS, report.ok),
        (CallOutcome.ERROR, report.error),
        (CallOutcome.TIMEOUT, report.timeout),
        (CallOutcome.CONNECT_ERROR, report.connect_error),
        (CallOutcome.CANCELLED, report.given_up + report.hung),
    ):
        if count:
            ended[outcome.value] += count


def _is_listed(instance: Instance | None) -> bool:
    return bool(
        instance and instance.status is Status.HEALTHY and not instance.is_ejected
    )


def _is_on_trial(breaker: Breaker | None) -> bool:
    return breaker is not None and breaker.state in ON_TRIAL


def _has_open_breaker(instance: Instance) -> bool:
    return instance.breaker is not None and instance.breaker.state in _OPEN
