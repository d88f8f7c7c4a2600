"""Turns logged calls into reports. Most calls are aggregated, which costs far less.

An aggregate ("sum") of an instance's calls is reported every ``ROUND_S``, and loses the
order of those calls. Circuit breakers need failures promptly and in order. A failure is
therefore reported on its own and at once, right after the sum of the instance's earlier
calls.

A failure goes into the sum instead if it is excused, if it is an isolated failure among
many successes, or if many of the instance's failures have just been reported.
"""

import asyncio
import random
from collections import Counter, defaultdict

from registry.limits.budgets.cache import Cache
from registry.limits.budgets.pacer import Lane
from registry.protocols.frontend import Context
from registry.protocols.xds.grpc.log_blame import INSTANCE_BYTES, MAX_INSTANCES, Blame
from registry.protocols.xds.grpc.log_entries import SUSPECT, LoggedCall
from registry.routing.outcomes.reports import Report
from registry.routing.traffic.first_tries import Tries
from registry.selection.outliers import compares
from registry.selection.results import (
    FIRST_ERROR_STATUS,
    GIVEN_UP_MS,
    PASSED,
    meaning_of,
)
from registry.support.names.addresses import NO_INSTANCE

ROUND_S = 2.0
# An aggregate keeps at most SAMPLE latencies, and is reported early once it has
# MAX_CALLS calls.
SAMPLE, MAX_CALLS = 16, 1_000
# The most failures of one instance that are reported individually within ROUND_S.
# Further failures are aggregated.
MAX_SINGLES = 16
_HUNG = "hung"
MAX_BLAME_BYTES = 16 * 1024**2

# Identifies an Envoy: the name that it declares, its token's name, and its address. The
# declared name is None for a client that must not be recorded as a caller.
Envoy = tuple[str | None, str, str]
# The Envoy, the service and the instance.
_Key = tuple[Envoy, str, str]


class LogSums:
    def __init__(self, context: Context, lane: Lane) -> None:
        self._context = context
        self._lane = lane
        self._kept: dict[_Key, list[LoggedCall]] = defaultdict(list)
        self._singles: Counter[_Key] = Counter()
        self._blames: Cache[str, Blame] = Cache(
            MAX_BLAME_BYTES, overhead=INSTANCE_BYTES, unit_bytes=0
        )

    async def add(self, envoy: Envoy, service: str, calls: list[LoggedCall]) -> None:
        """Record one service's calls, in the order in which they ended."""
        context = self._context
        policy = context.catalog.policies.in_force(service)
        now_s = context.clock.now_s()
        settings, blame = policy.breaker, self._blames.get(service) or Blame()
        self._blames.put(service, blame, blame.memory_bytes)
        strategy = policy.balancing.policy or context.config.load_balancing.strategy
        excuses = compares(settings)
        excuses_keys = excuses and strategy == "consistent_hash"
        is_split = any(0 < s.pct < 100 for route in policy.routes for s in route.split)
        if excuses and blame.needs_traffic(now_s):
            seen = await context.versions.last_minute.of_instances(
                service, MAX_INSTANCES
            )
            blame.learn(seen.shown, now_s)
        usual = meaning_of("success", 200, 0, settings)
        for call in calls:
            kept = self._kept[key := (envoy, service, call.instance)]
            is_usual = call.status == 200 and call.outcome == "success"
            meaning = (
                usual
                if is_usual
                else meaning_of(call.outcome, call.status, 0, settings)
            )
            is_chosen, can_wait = excuses_keys and call.key_hash > 0, False
            if call.is_sticky and is_split and excuses:
                # The routing key chose the version, and that version may have only one
                # instance. So treat the call as if the routing key had chosen the
                # instance.
                is_chosen = True
                blame.apply_quota(call, now_s)
            if call.is_unfinished and blame.has_hung(call, now_s):
                call.outcome = _HUNG
                call.is_excused = excuses and blame.works_elsewhere()
                call.is_excused |= is_chosen and blame.serves_others(call, now_s)
            elif meaning == "failed":
                call.outcome = "error" if call.outcome == "success" else call.outcome
                if excuses and call.path and call.outcome != "connect_error":
                    blame.failed(call, now_s)
                    call.is_excused |= is_chosen and blame.serves_others(call, now_s)
                is_enough = call.is_excused or self._singles[key] >= MAX_SINGLES
                can_wait = is_enough or _recent_all_passed(kept)
            elif meaning in PASSED:
                is_slow = call.latency_ms > settings.slow_ms
                # Report a slow call on its own, because an aggregate cannot mark one of
                # its calls as slow. But if a routing key chose the instance, and the
                # instance has recently responded quickly, the slow call goes into the
                # aggregate.
                can_wait = not is_slow or (is_chosen and blame.is_quick(call, now_s))
                if not call.is_unfinished:
                    blame.passed(call, now_s, is_slow=is_slow)
            call.path = ""
            if can_wait:
                kept.append(call)
                if len(kept) < MAX_CALLS:
                    continue
            await self._lane.pause()
            self._flush(key)
            if not can_wait:
                self._singles[key] += meaning == "failed"
                self._report(envoy, _single(call))

    async def run(self) -> None:
        """Report the aggregated calls every ``ROUND_S``, until cancelled."""
        while True:
            await asyncio.sleep(ROUND_S)
            self._singles.clear()
            async for key in self._lane.paced(list(self._kept)):
                self._flush(key)

    def _flush(self, key: _Key) -> None:
        calls, in_a_row = self._kept.pop(key, []), []
        while calls and calls[-1].outcome != "success":
            in_a_row.append(calls.pop())
        # Report the calls that exceed their client's quota in a separate aggregate. We
        # do not sample their latencies. In a shared aggregate, the latencies sampled
        # from the other calls would count for these calls too.
        surplus = [call for call in calls if call.is_surplus]
        others = [call for call in calls if not call.is_surplus]
        for some in filter(None, (surplus, others, in_a_row)):
            self._report(key[0], _sum(some))

    def _report(self, envoy: Envoy, report: Report) -> None:
        context, (said, token, address) = self._context, envoy
        add = None if said is None else context.traffic_of((said, token, address))
        context.reports.report(
            [report], reporter=f"{address} {said or token}".rstrip(), add_traffic=add
        )


def _recent_all_passed(calls: list[LoggedCall]) -> bool:
    return [call.outcome for call in calls[-SAMPLE:]].count("success") == SAMPLE


def _sum(calls: list[LoggedCall]) -> Report:
    timed = [call for call in calls if call.latency_ms and not call.is_surplus]
    sample = random.sample(timed, SAMPLE) if len(timed) > SAMPLE else timed
    by_key: dict[int, list[float]] = defaultdict(list)
    for call in sample:
        by_key[call.key_hash].append(call.latency_ms)
    failed = [call for call in calls if call.outcome != "success"]
    outcomes = Counter([call.outcome for call in failed])
    errors = outcomes["error"] + outcomes["reset"]
    with_5xx = [c for c in failed if c.outcome == "error" and c.status >= 500]
    first = [call for call in calls if not call.retry]
    bad = Counter([call.key_hash for call in failed if not call.retry])
    refused = Counter(
        [
            c.key_hash
            for c in first
            if c.status >= FIRST_ERROR_STATUS and c.outcome == "success"
        ]
    )
    return Report(
        service=calls[0].service,
        instance=calls[0].instance,
        ok=len(calls) - len(failed),
        error=errors,
        unanswered=errors - sum(not call.is_clients_fault for call in with_5xx),
        excused=sum(call.is_excused for call in failed),
        failed_with=failed[-1].status if failed else 0,
        timeout=outcomes["timeout"],
        connect_error=outcomes["connect_error"],
        sample_ms=tuple(call.latency_ms for call in sample),
        first_tries=[
            Tries(n, bad.get(key, 0), 0, refused.get(key, 0), key or None, by_key[key])
            for key, n in Counter([call.key_hash for call in first]).items()
        ],
    )


def _single(call: LoggedCall) -> Report:
    if call.instance == NO_INSTANCE:
        return Report(service=call.service, instance=NO_INSTANCE, error=1)
    if call.is_clients_fault:
        return _sum([call])
    if call.outcome not in (SUSPECT, _HUNG, "cancelled"):
        return Report(
            service=call.service,
            instance=call.instance,
            outcome=call.outcome,
            status=call.status,
            latency_ms=call.latency_ms,
            retry=call.retry,
            key_hash=call.key_hash,
        )
    is_given_up = call.outcome == "cancelled"
    is_early = is_given_up and max(call.latency_ms, 1_000 * call.waited_s) < GIVEN_UP_MS
    first = Tries(1, given_up=1, key_hash=call.key_hash or None)
    return Report(
        service=call.service,
        instance=call.instance,
        ok=int(call.outcome == SUSPECT and 0 < call.status < FIRST_ERROR_STATUS),
        given_up=int(is_given_up),
        hung=int(call.outcome == _HUNG),
        excused=int(call.is_excused),
        first_tries=[] if call.retry or is_early else [first],
    )
