"""Puts callers and their reported calls into a registry, without waiting for rounds."""

from collections.abc import Iterable
from math import log

from registry.routing.traffic.latencies import BUCKET_FACTOR
from registry.state.catalog.commands import (
    CallCounts,
    Dependency,
    NoteCallers,
    NoteTraffic,
)
from registry.state.catalog.outages.callers import ADDRESS, ITSELF
from tests.support.api.harness import Harness

SPAN_S = 10


async def note_callers(
    harness: Harness, pairs: Iterable[tuple[str, str]], *, ago_s: int = 0
) -> None:
    """Note pairs of caller and service. A caller such as 10.0.0.7 has no name."""
    now_ms = harness.cases.clock.wall_ms()
    for caller, service in pairs:
        is_address = caller.startswith("10.")
        dependency = Dependency(
            key=(service, ADDRESS if is_address else ITSELF, caller),
            address=caller if is_address else "",
            ways=("dns",) if is_address else ("watch",),
            seen_ms=now_ms - 1000 * ago_s,
            is_unknown=harness.cases.context.catalog.state_of(service) == "unknown",
        )
        noted = NoteCallers(
            replica="b",
            expected=0,
            steady_ms=0,
            dependencies=(dependency,),
            at_ms=now_ms,
        )
        await harness.cases.propose(noted)


async def note_traffic(
    harness: Harness,
    caller: str,
    service: str,
    *,
    per_second: int,
    error_ratio: float,
    median_ms: float,
) -> None:
    """Note reported calls, of which a few are slow."""
    calls, bucket = per_second * SPAN_S, round(log(median_ms, BUCKET_FACTOR))
    counts = CallCounts(
        key=(service, ITSELF, caller),
        span_ms=SPAN_S * 1000,
        calls=calls,
        errors=round(calls * error_ratio),
        latencies={
            bucket: 0.9 * calls,
            bucket + 6: 0.08 * calls,
            bucket + 11: 0.02 * calls,
        },
    )
    at_ms = harness.cases.clock.wall_ms()
    await harness.cases.propose(NoteTraffic(items=(counts,), at_ms=at_ms))
