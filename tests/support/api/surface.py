"""The parts that an HTTP server over the use cases needs."""

from collections.abc import Sequence
from typing import Any

from aiohttp import web
from aiohttp.typedefs import Middleware
from msgspec.structs import replace

from registry.config.settings import Config
from registry.http.access.gate import Gate
from registry.http.app import create_app
from registry.http.connections.middleware import OnRefused, outermost
from registry.http.mounts import Mounts
from registry.http.problems import error_response
from registry.http.server import ApiServer
from registry.protocols.frontend import Context, Frontend
from registry.protocols.host_addresses import HostAddresses
from registry.protocols.native.frontend import NativeFrontend
from registry.telemetry.counters import Counters
from tests.support.api.use_cases import UseCases


def without_queues(
    counters: Counters, on_refused: OnRefused = lambda _request, _error: None
) -> Middleware:
    """Return the outermost middleware for an application of a few handlers."""
    return outermost(
        counters,
        "a",
        on_refused,
        enter=lambda _request: None,
        on_warned=lambda _request, _texts: None,
        answer=error_response,
    )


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
    usual: dict[str, Any] = {
        "clock": cases.clock,
        "metrics": cases.metrics,
        "discovery": cases.discovery,
        "registrar": cases.registrar,
        "gate": Gate(),
        "refusals": cases.refusals,
        "catalog": cases.machine.catalog,
        "pacer": cases.pacer,
        "watch": cases.watch,
        "hosts": HostAddresses(cases.machine.catalog, cases.pacer),
        "listen": cases.machine.listen,
        "drains": cases.drains,
        "picker": cases.routing.picker,
        "reports": cases.routing.reports,
        "policies": cases.routing.policies,
        "breakers": cases.routing.breakers,
        "why": cases.why,
        "activity": cases.activity,
        "consensus": cases.consensus,
        "membership": cases.consensus,
        "vitals": lambda: cases.vitals,
        "troubles": lambda: cases.troubles,
        "certificates": None,
    }
    given = {name: value for name, value in fields.items() if value is not None}
    return Context(config=config, **usual | given)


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
        assert mount.fast_path is not None
        self.mounts = Mounts([mount])
        self.app: web.Application = create_app(context, self.mounts)
        self.fast_path = mount.fast_path
