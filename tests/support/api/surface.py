"""The parts that an HTTP server over the use cases needs."""

from collections.abc import Mapping

from registry.http.access.gate import Gate
from registry.http.connections.request_queue import SHARES, Priority
from registry.http.connections.turn_queue import Share
from registry.protocols.native.frontend import ApiDependencies
from tests.support.api.use_cases import UseCases


def dependencies(
    cases: UseCases,
    *,
    request_deadline_s: float = 5.0,
    body_within_s: float = 10.0,
    keep_alive_s: float = 75.0,
    gate: Gate | None = None,
    has_open_metrics: bool = False,
    shares: Mapping[Priority, Share] = SHARES,
) -> ApiDependencies:
    """Return it, as the composition root would for a replica called a."""
    return ApiDependencies(
        node_id="a",
        registrar=cases.registrar,
        drains=cases.drains,
        discovery=cases.discovery,
        routing=cases.routing.picker,
        reports=cases.routing.reports,
        policies=cases.routing.policies,
        breakers=cases.routing.breakers,
        refusals=cases.refusals,
        why=cases.why,
        watch=cases.watch,
        metrics=cases.metrics,
        activity=cases.activity,
        clock=cases.clock,
        view=cases.consensus.view,
        vitals=lambda: cases.vitals,
        membership=cases.consensus,
        consensus=cases.consensus,
        gate=gate or Gate(),
        has_open_metrics=has_open_metrics,
        troubles=lambda: cases.troubles,
        request_deadline_s=request_deadline_s,
        body_within_s=body_within_s,
        keep_alive_s=keep_alive_s,
        shares=shares,
    )
