"""Builds the fast path of our API, and gives its counts to the metrics."""

from functools import partial

from registry.http.connections.turn_queue import TurnQueue
from registry.http.fast.cache_period import CachePeriods
from registry.http.fast.fast_path import SHARE, FastPath
from registry.http.fast.tokens import KnownTokens
from registry.protocols.frontend import Context
from registry.protocols.native.endpoints.route import RouteApi
from registry.protocols.native.endpoints.services import ServicesApi
from registry.protocols.native.fast.picks import FastPicks
from registry.protocols.native.fast.reads import FastReads
from registry.protocols.native.fast.reports import REPORT_ROUTE, FastReports
from registry.protocols.native.fast.writes import FastWrites
from registry.routing.picks.pools import ROUND_ROBIN
from registry.telemetry.counters import Latencies
from registry.telemetry.metrics import Metrics

READ_ROUTE = "/services/{service_name}"
PICK_ROUTE = "/route/{service_name}"


def fast_path(context: Context, services: ServicesApi, route: RouteApi) -> FastPath:
    """Build the fast path, and let the ordinary handlers teach it their targets."""
    metrics, periods = context.metrics, CachePeriods(context.discovery, context.clock)
    reads = FastReads(context, services, periods)
    picks = FastPicks(context, route, periods)
    services.learn, route.learn = reads.learn, picks.learn
    reports = FastReports(context, periods)
    writes = FastWrites(context)
    gate = context.gate
    tokens = None if gate.is_open else KnownTokens(gate, writes.is_permitted)
    queue = TurnQueue(SHARE, context.clock, on_refused=lambda: None)
    built = FastPath((reads, picks), reports, writes, tokens, queue)
    latencies: dict[tuple[str, ...], Latencies] = {
        ("GET", READ_ROUTE): reads.latencies,
        ("GET", PICK_ROUTE): picks.latencies,
        ("POST", REPORT_ROUTE): reports.latencies,
        **{("POST", path): taken for path, taken in writes.latencies.items()},
    }
    metrics.register_histogram("registry_fast_duration_seconds", lambda: latencies)
    metrics.register_source(lambda: {"registry_fast_answers_total": built.answers})
    metrics.register_settling(partial(_flush_counts, metrics, reads, picks, reports))
    return built


def _flush_counts(
    metrics: Metrics, reads: FastReads, picks: FastPicks, reports: FastReports
) -> None:
    """Add the requests since the last scrape. Plain integers count them (I3)."""
    listed, reads.listed = reads.listed, 0
    unchanged, reads.unchanged = reads.unchanged, 0
    reads.latencies.answered += listed + unchanged
    for status, count in ((200, listed), (304, unchanged)):
        if count:
            metrics.observe_request("GET", READ_ROUTE, status, count)
    if count := reports.take_count():
        metrics.observe_request("POST", REPORT_ROUTE, 202, count)
        reports.latencies.answered += count
    for service, count in picks.take_counts():
        metrics.observe_request("GET", PICK_ROUTE, 200, count)
        metrics.observe_pick(service, ROUND_ROBIN, count)
        picks.latencies.answered += count
