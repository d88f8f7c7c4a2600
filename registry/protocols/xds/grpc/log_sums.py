"""Turns logged calls into reports. Good calls are summed, which costs far less.

Any other call is reported at once, after the sum of its instance. So a breaker sees
failures in a row only if there were some.
"""

import asyncio
import random
from collections import Counter, defaultdict

from msgspec.structs import asdict

from registry.budgets.pacer import Lane
from registry.names.addresses import NO_INSTANCE
from registry.protocols.frontend import Context
from registry.protocols.xds.grpc.log_entries import HANGING, LoggedCall
from registry.routing.outcomes.reports import Report
from registry.selection.results import FIRST_ERROR_STATUS, meaning_of
from registry.traffic.first_tries import Tries

ROUND_S = 2.0
# A sum has at most so many latencies and calls.
SAMPLE, MAX_CALLS = 16, 1_000
_GOOD = ("ok", "client_error")

# Its own name (None: it is no caller), its token's name, and its address.
Envoy = tuple[str | None, str, str]


class LogSums:
    def __init__(self, context: Context, lane: Lane) -> None:
        self._context = context
        self._lane = lane
        self._good: dict[tuple[Envoy, str, str], list[LoggedCall]] = defaultdict(list)

    async def add(self, envoy: Envoy, service: str, calls: list[LoggedCall]) -> None:
        """Take calls to one service, in the order of their ends."""
        settings = self._context.catalog.policies.in_force(service).breaker
        meanings = {
            status: meaning_of("success", status, 0, settings)
            for status in {call.status for call in calls}
        }
        for call in calls:
            key = envoy, service, call.instance
            meaning = meanings[call.status] if call.outcome == "success" else ""
            is_good = meaning in _GOOD and call.latency_ms <= settings.slow_ms
            if is_good and not call.retry and len(kept := self._good[key]) < MAX_CALLS:
                kept.append(call)
                continue
            await self._lane.pause()
            if good := self._good.pop(key, None):
                self._report(envoy, _sum(good))
            outcome = "error" if meaning == "failed" else call.outcome
            self._report(envoy, _single(call, outcome))

    async def run(self) -> None:
        """Report the sums, until cancelled."""
        while True:
            await asyncio.sleep(ROUND_S)
            async for key in self._lane.paced(list(self._good)):
                if good := self._good.pop(key, None):
                    self._report(key[0], _sum(good))

    def _report(self, envoy: Envoy, report: Report) -> None:
        context, (said, token, address) = self._context, envoy
        add = None if said is None else context.traffic_of((said, token, address))
        context.reports.report([report], reporter=address, add_traffic=add)


def _sum(calls: list[LoggedCall]) -> Report:
    sample = random.sample(calls, SAMPLE) if len(calls) > SAMPLE else calls
    by_key: dict[int, list[float]] = defaultdict(list)
    for call in sample:
        by_key[call.key_hash].append(call.latency_ms)
    bad = Counter([c.key_hash for c in calls if c.status >= FIRST_ERROR_STATUS])
    return Report(
        service=calls[0].service,
        instance=calls[0].instance,
        ok=len(calls),
        sample_ms=tuple(call.latency_ms for call in sample),
        first_tries=[
            Tries(
                n,
                client_errors=bad.get(key, 0),
                key_hash=key or None,
                sample_ms=by_key[key],
            )
            for key, n in Counter([call.key_hash for call in calls]).items()
        ],
    )


def _single(call: LoggedCall, outcome: str) -> Report:
    if call.instance == NO_INSTANCE:
        return Report(service=call.service, instance=NO_INSTANCE, error=1)
    if outcome == HANGING:
        first = Tries(1, given_up=1, key_hash=call.key_hash or None)
        return Report(service=call.service, instance=call.instance, first_tries=[first])
    return Report(**asdict(call) | {"outcome": outcome})
