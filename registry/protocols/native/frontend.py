"""Builds the HTTP API: all handlers behind two middlewares, and the fast path."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from random import Random
from typing import Protocol

from aiohttp import web

from registry.console.files import PageApi
from registry.http.access.gate import Gate
from registry.http.access.guard import Guard
from registry.http.connections.middleware import outermost
from registry.http.connections.request_queue import SHARES, Priority, RequestQueues
from registry.http.connections.turn_queue import Share, TurnQueue
from registry.http.fast.cache_period import CachePeriods
from registry.http.fast.fast_path import SHARE, FastPath
from registry.http.fast.tokens import KnownTokens
from registry.http.mounts import Hold, Mount, Mounts
from registry.http.problems import MAX_BODY_BYTES
from registry.http.watchers import WATCHERS_SHARE, BlockingQueries, Watchers
from registry.ports import Clock, ClusterView, Operated, Vitals
from registry.protocols.native.endpoints.access import AccessApi
from registry.protocols.native.endpoints.breakers import BreakerApi, BreakerDependencies
from registry.protocols.native.endpoints.drains import DrainingApi, DrainingDependencies
from registry.protocols.native.endpoints.explain import ExplainApi
from registry.protocols.native.endpoints.members import MembersApi, MembersDependencies
from registry.protocols.native.endpoints.policies import PolicyApi, PolicyDependencies
from registry.protocols.native.endpoints.prometheus import PrometheusApi
from registry.protocols.native.endpoints.refusals import RefusalsApi
from registry.protocols.native.endpoints.report import ReportApi, ReportDependencies
from registry.protocols.native.endpoints.route import RouteApi, RouteDependencies
from registry.protocols.native.endpoints.services import NativeApi, NativeDependencies
from registry.protocols.native.endpoints.snapshot import (
    SnapshotApi,
    SnapshotDependencies,
)
from registry.protocols.native.endpoints.status import AdminApi
from registry.protocols.native.endpoints.upgrade import UpgradeApi, UpgradeDependencies
from registry.protocols.native.fast.picks import FastPicks
from registry.protocols.native.fast.reads import FastReads
from registry.protocols.native.fast.reports import FastReports
from registry.protocols.native.fast.writes import FastWrites
from registry.protocols.native.hints.advice import advise
from registry.protocols.native.hints.nearly_right import leave_out_wrong_values
from registry.protocols.native.openapi.serving import DocsApi
from registry.protocols.native.stream.endpoint import EventsApi, EventsDependencies
from registry.replication.membership import Membership
from registry.routing.breakers.control import BreakerControl
from registry.routing.outcomes.reports import Reports
from registry.routing.picks.picker import Picker
from registry.routing.policies.policies import Policies
from registry.services.discovery import Discovery
from registry.services.drains import Drains
from registry.services.refusals import Refusals
from registry.services.registration import Registrar
from registry.services.watch import Watch
from registry.services.why import Why
from registry.telemetry.activity import Activity
from registry.telemetry.metrics import Metrics


@dataclass(frozen=True, slots=True)
class ApiDependencies:
    """Everything that the HTTP API uses."""

    node_id: str
    registrar: Registrar
    drains: Drains
    discovery: Discovery
    routing: Picker
    reports: Reports
    policies: Policies
    breakers: BreakerControl
    refusals: Refusals
    why: Why
    watch: Watch
    metrics: Metrics
    activity: Activity
    clock: Clock
    view: Callable[[], ClusterView]
    vitals: Callable[[], Vitals]
    membership: Membership
    consensus: Operated
    gate: Gate = field(default_factory=Gate)
    has_open_metrics: bool = False
    # Codes of problems outside of the cluster, for ``degraded``.
    troubles: Callable[[], tuple[str, ...]] = tuple
    request_deadline_s: float = 5.0
    body_within_s: float = 10.0
    # Longer than proxies keep idle connections (usually 60 s), so that they close
    # first.
    keep_alive_s: float = 75.0
    shares: Mapping[Priority, Share] = field(default_factory=lambda: SHARES)
    # Each returns the paths of another protocol, if that has some.
    mounts: Sequence[Callable[[Hold], Mount | None]] = ()


class Part(Protocol):
    """A group of handlers."""

    def routes(self) -> list[web.RouteDef]:
        """Return their paths."""


@dataclass(frozen=True, slots=True)
class HttpApi:
    """The aiohttp application of one replica, and the fast path beside it."""

    app: web.Application
    fast_path: FastPath
    # Ends streams and blocking queries, as this replica stops.
    end_watches: Callable[[], None]
    mounts: Mounts


def create_api(deps: ApiDependencies, *, max_connections: int = 1_000) -> HttpApi:
    """Build both. Clients may have ``max_connections`` open at once."""
    refused = RefusalsApi(deps.refusals, deps.metrics, deps.clock)
    gate = deps.gate
    tokens = KnownTokens(gate, deps.discovery.name_of)
    queues = RequestQueues(deps.shares, deps.clock, deps.metrics)
    watchers = Watchers(int(max_connections * WATCHERS_SHARE))
    blocking = BlockingQueries(
        deps.watch,
        watchers,
        deps.discovery,
        deps.clock,
        queues[Priority.WATCH],
        deps.request_deadline_s,
    )
    mounts = Mounts(mount(blocking.hold) for mount in deps.mounts)
    queues.add_paths(mounts.priorities)
    guard = Guard(
        gate,
        deps.discovery,
        deps.clock,
        others=mounts,
        request_deadline_s=deps.request_deadline_s,
        has_open_metrics=deps.has_open_metrics,
        learn=tokens.learn,
    )
    app = web.Application(
        middlewares=[
            outermost(
                deps.metrics,
                deps.node_id,
                refused.note,
                queues.enter,
                refused.note_warnings,
                mounts.error_response,
            ),
            leave_out_wrong_values,
            guard.middleware(),
            mounts.instead_of(advise),
        ],
        client_max_size=MAX_BODY_BYTES,
    )
    native = NativeApi(
        NativeDependencies(
            node_id=deps.node_id,
            registrar=deps.registrar,
            discovery=deps.discovery,
            clock=deps.clock,
            wait_for_change=blocking.wait,
            request_deadline_s=deps.request_deadline_s,
            body_within_s=deps.body_within_s,
        )
    )
    draining = DrainingApi(
        DrainingDependencies(
            drains=deps.drains,
            discovery=deps.discovery,
            clock=deps.clock,
            request_deadline_s=deps.request_deadline_s,
            body_within_s=deps.body_within_s,
        )
    )
    admin = AdminApi(
        view=deps.view,
        vitals=deps.vitals,
        discovery=deps.discovery,
        metrics=deps.metrics,
        activity=deps.activity,
        troubles=deps.troubles,
    )
    explain = ExplainApi(
        why=deps.why,
        discovery=deps.discovery,
        clock=deps.clock,
        request_deadline_s=deps.request_deadline_s,
    )
    route = _route(deps)
    events = _events(deps, watchers)
    parts: tuple[Part, ...] = (
        native,
        draining,
        *_calling(deps, route),
        explain,
        refused,
        admin,
        AccessApi(gate, deps.discovery),
        PrometheusApi(deps.discovery, deps.clock, deps.request_deadline_s),
        MembersApi(
            MembersDependencies(deps.membership, deps.clock, deps.request_deadline_s)
        ),
        *_operating(deps),
        events,
        PageApi(),
        DocsApi(),
        mounts,
    )
    for part in parts:
        app.add_routes(part.routes())
    fast_path = _fast_path(
        deps, native, route, refused, queues, None if gate.is_open else tokens
    )
    deps.metrics.register_settling(lambda: fast_path.flush_counts(deps.metrics))
    deps.metrics.register_source(fast_path.counters, queues.counters)
    deps.metrics.register_histogram(
        "registry_fast_duration_seconds", fast_path.latencies
    )

    def end_watches() -> None:
        events.stop()
        deps.watch.close()
        mounts.end_watches()

    return HttpApi(app, fast_path, end_watches, mounts)


def _fast_path(
    deps: ApiDependencies,
    native: NativeApi,
    route: RouteApi,
    refused: RefusalsApi,
    queues: RequestQueues,
    tokens: KnownTokens | None,
) -> FastPath:
    """Build it, and let the ordinary handlers teach it their targets."""
    periods = CachePeriods(deps.discovery, deps.clock)
    reads = FastReads(
        deps.discovery,
        native.bodies,
        periods,
        node_id=deps.node_id,
        headers=native.service_headers,
    )
    native.learn = reads.learn
    writes = FastWrites(
        deps.registrar,
        refused,
        deps.metrics,
        deps.clock,
        node_id=deps.node_id,
        request_deadline_s=deps.request_deadline_s,
        queue=queues[Priority.REGISTRATION],
    )
    picks = FastPicks(
        service_index=deps.discovery.service_index,
        pool=deps.routing.plain,
        body=route.plain_body,
        headers=route.headers,
        periods=periods,
        node_id=deps.node_id,
    )
    route.learn = picks.learn
    reports = FastReports(deps.reports, periods, node_id=deps.node_id)
    queue = TurnQueue(SHARE, deps.clock, on_refused=lambda: None)
    return FastPath(reads, picks, reports, writes, tokens, queue)


def _events(deps: ApiDependencies, watchers: Watchers) -> EventsApi:
    events = EventsApi(
        EventsDependencies(
            node_id=deps.node_id,
            watch=deps.watch,
            watchers=watchers,
            discovery=deps.discovery,
            clock=deps.clock,
            random=Random().random,
            request_deadline_s=deps.request_deadline_s,
            sees=lambda _name: deps.gate.is_open,
        )
    )

    deps.metrics.register_source(watchers.counters)
    deps.metrics.register_source(events.counters)
    return events


def _route(deps: ApiDependencies) -> RouteApi:
    return RouteApi(
        RouteDependencies(
            routing=deps.routing,
            discovery=deps.discovery,
            clock=deps.clock,
            report_to=lambda: _own_address(deps.view()),
            request_deadline_s=deps.request_deadline_s,
            body_within_s=deps.body_within_s,
        )
    )


def _calling(deps: ApiDependencies, route: RouteApi) -> tuple[Part, ...]:
    """Return the handlers for picks, reports, policies and breakers."""
    discovery, clock = deps.discovery, deps.clock
    deadline_s, within_s = deps.request_deadline_s, deps.body_within_s
    return (
        route,
        ReportApi(
            ReportDependencies(deps.reports, discovery, clock, deadline_s, within_s)
        ),
        PolicyApi(
            PolicyDependencies(deps.policies, discovery, clock, deadline_s, within_s)
        ),
        BreakerApi(
            BreakerDependencies(deps.breakers, discovery, clock, deadline_s, within_s)
        ),
    )


def _operating(deps: ApiDependencies) -> tuple[Part, ...]:
    """Return the handlers for operators."""
    clock, deadline_s = deps.clock, deps.request_deadline_s
    snapshots = SnapshotApi(
        SnapshotDependencies(
            deps.node_id, deps.consensus, deps.discovery, clock, deadline_s
        )
    )
    deps.metrics.register_source(snapshots.counters)
    return (
        snapshots,
        UpgradeApi(UpgradeDependencies(deps.consensus, clock, deadline_s)),
    )


def _own_address(view: ClusterView) -> str:
    """Return the advertised address of this replica; empty if it has none."""
    own = (m.advertise for m in view.members if m.node_id == view.node_id)
    return next(own, "")
