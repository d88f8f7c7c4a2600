"""Puts the calls of versions and instances into a registry, as a replica's round."""

from math import log
from typing import NamedTuple

from registry.routing.traffic.instance_rows import packed
from registry.routing.traffic.latencies import BUCKET_FACTOR, add_latencies
from registry.state.catalog.commands import (
    InstanceCounts,
    NoteVersions,
    ServiceCounts,
    VersionCounts,
)
from tests.support.api.harness import Harness
from tests.support.api.noted_callers import SPAN_S


class Called(NamedTuple):
    """The calls of one instance, which all took the same time."""

    address: str
    version: str
    calls: int
    errors: int = 0
    latency_ms: float = 10.0


async def note_round(harness: Harness, service: str, *called: Called) -> None:
    """Note the calls of a round that has just ended."""
    versions: dict[str, VersionCounts] = {}
    rows, span_ms = [], SPAN_S * 1000
    for address, version, calls, errors, latency_ms in called:
        latencies = {round(log(latency_ms, BUCKET_FACTOR)): calls}
        counts = VersionCounts(version, calls, errors, latencies, squares=calls)
        total = versions.setdefault(version, VersionCounts(version))
        total.calls, total.errors = total.calls + calls, total.errors + errors
        total.squares += calls
        add_latencies(total.latencies, latencies)
        row = packed(version, [(address, counts)])
        rows.append(InstanceCounts(service, span_ms, row))
    release = harness.cases.context.catalog.policies.release(service)
    step_ms = release.step_ms if release else 0
    noted = NoteVersions(
        versions=(ServiceCounts(service, span_ms, step_ms, tuple(versions.values())),),
        instances=tuple(rows),
        at_ms=harness.cases.clock.wall_ms(),
    )
    await harness.cases.propose(noted)
