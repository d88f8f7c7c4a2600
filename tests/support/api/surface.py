"""The parts that an HTTP server over the use cases needs."""

import dataclasses
from collections.abc import Sequence
from typing import Any

from aiohttp import web
from msgspec.structs import replace

from registry.config.settings import Config
from registry.diagnosis.service_states.charts.last_hour import LastHour
from registry.http.access.gate import Gate
from registry.http.access.rules import OPEN
from registry.http.app import create_app
from registry.http.connections.request_queue import Priority
from registry.http.guard import Guard, user_of
from registry.http.mounts import Mount, Mounts
from registry.http.problems import error_response
from registry.http.server import ApiServer
from registry.protocols.frontend import Context, Frontend
from registry.protocols.host_addresses import HostAddresses
from registry.protocols.native.endpoints import Endpoints
from registry.protocols.native.frontend import NativeFrontend
from registry.routing.canaries.versions import Versions
from registry.routing.traffic.meter import TrafficMeter
from tests.support.api.use_cases import UseCases


def context_of(
    cases: UseCases,
    config: Config | None = None,
    *,
    request_deadline_s: float | None = None,
    has_open_metrics: bool = False,
    **fields: Any,
) -> Context:
    """Return the context of a replica called a; ``fields`` replace its parts."""
    config = config or Config()
    config = replace(
        config,
        cluster=replace(config.cluster, node_id="a"),
        auth=replace(config.auth, open_metrics=has_open_metrics),
    )
    if request_deadline_s is not None:
        config = replace(config, request_deadline_seconds=request_deadline_s)
    traffic = TrafficMeter(cases.context)
    versions = Versions(cases.context, traffic, config.load_balancing.strategy)
    usual: dict[str, Any] = vars(cases.context) | {
        "metrics": cases.metrics,
        "discovery": cases.discovery,
        "registrar": cases.registrar,
        "gate": Gate(),
        "refusals": cases.refusals,
        "watch": cases.watch,
        "hosts": HostAddresses(cases.machine.catalog, cases.pacer),
        "drains": cases.drains,
        "picker": cases.routing.picker,
        "slow_start": cases.routing.slow_start,
        "reports": cases.routing.reports,
        "policies": cases.routing.policies,
        "breakers": cases.routing.breakers,
        "traffic": traffic,
        "versions": versions,
        "last_hour": LastHour(cases.context, versions),
        "why": cases.why,
        "activity": cases.activity,
        "consensus": cases.consensus,
        "vitals": lambda: cases.vitals,
        "problems": lambda: cases.problems,
        "certificates": None,
    }
    given = {name: value for name, value in fields.items() if value is not None}
    context = Context(config=config, **usual | given)
    context.gate.follow(context)
    return context


def server_of(
    context: Context, others: Sequence[Frontend] = (), **options: Any
) -> ApiServer:
    """Return a server with our own API, and with these other protocols."""
    mounts = [frontend.mount() for frontend in (NativeFrontend(context), *others)]
    return ApiServer(context, mounts, **options)


class Api:
    """Our own API without sockets."""

    def __init__(self, context: Context) -> None:
        mount = NativeFrontend(context).mount()
        self.mounts = Mounts([mount])
        self.app: web.Application = create_app(context, self.mounts, Guard(context))


def app_of(context: Context, *groups: Endpoints) -> web.Application:
    """Return an application with only these handlers, without hints and fast path."""
    routes = [
        dataclasses.replace(route, rule=OPEN, priority=Priority.FIRST, is_fast=False)
        for group in groups
        for route in group.routes()
    ]
    mount = Mount("", routes, lambda _: None, error_response)
    app = create_app(context, Mounts([mount]), Guard(context))
    context.watchers.claim = user_of  # aiohttp's own connections are not counted.
    return app
