"""Wires the parts of our own API: handlers, hints and the console."""

from functools import partial

from aiohttp.typedefs import Handler

from registry.console.files import Console
from registry.http.access.rules import ADMIN, OPEN
from registry.http.connections.request_queue import Priority
from registry.http.mounts import Mount, Route
from registry.http.problems import error_response
from registry.protocols.frontend import Frontend
from registry.protocols.native.endpoints.access import AccessApi
from registry.protocols.native.endpoints.audit import AuditApi
from registry.protocols.native.endpoints.breakers import BreakerApi
from registry.protocols.native.endpoints.canaries import CanaryApi
from registry.protocols.native.endpoints.drains import DrainingApi
from registry.protocols.native.endpoints.explain import ExplainApi
from registry.protocols.native.endpoints.export import ExportApi
from registry.protocols.native.endpoints.keys import KeysApi
from registry.protocols.native.endpoints.limits import LimitsApi
from registry.protocols.native.endpoints.locks import LocksApi
from registry.protocols.native.endpoints.machines import MachinesApi
from registry.protocols.native.endpoints.members import MembersApi
from registry.protocols.native.endpoints.outages import OutagesApi
from registry.protocols.native.endpoints.policies import PolicyApi
from registry.protocols.native.endpoints.prometheus import PrometheusApi
from registry.protocols.native.endpoints.purge import PurgeApi
from registry.protocols.native.endpoints.report import ReportApi
from registry.protocols.native.endpoints.route import RouteApi
from registry.protocols.native.endpoints.services import ServicesApi
from registry.protocols.native.endpoints.snapshot import SnapshotApi
from registry.protocols.native.endpoints.states import StatesApi
from registry.protocols.native.endpoints.status import StatusApi
from registry.protocols.native.endpoints.syncs import SyncsApi
from registry.protocols.native.endpoints.tokens import TokensApi
from registry.protocols.native.endpoints.traffic import TrafficApi
from registry.protocols.native.endpoints.upgrade import UpgradeApi
from registry.protocols.native.hints.advice import advise, needs_hints
from registry.protocols.native.hints.nearly_right import (
    corrected,
    leave_out_wrong_values,
)
from registry.protocols.native.messages import options
from registry.protocols.native.openapi.serving import DocsApi
from registry.protocols.native.rules import (
    FAST,
    METRICS,
    PRIORITIES,
    RULES,
    WITHOUT_HEAD,
)
from registry.protocols.native.stream.endpoint import EventsApi

# The groups of handlers that no other part needs to know.
_GROUPS = (
    AccessApi,
    AuditApi,
    BreakerApi,
    CanaryApi,
    DocsApi,
    DrainingApi,
    ExplainApi,
    ExportApi,
    KeysApi,
    LimitsApi,
    LocksApi,
    MachinesApi,
    MembersApi,
    OutagesApi,
    PolicyApi,
    PrometheusApi,
    PurgeApi,
    ReportApi,
    RouteApi,
    ServicesApi,
    SnapshotApi,
    StatesApi,
    StatusApi,
    SyncsApi,
    TokensApi,
    TrafficApi,
    UpgradeApi,
)


class NativeFrontend(Frontend):
    def mount(self) -> Mount:
        context = self._context
        events = EventsApi(context)
        groups = (events, *(make(context) for make in _GROUPS))
        handlers = [h for group in groups for h in group.handlers().items()]
        handlers += Console(context.config.consul.datacenter).handlers().items()

        def end_watches() -> None:
            events.stop()
            context.watch.close()

        return Mount(
            prefix="",
            routes=[self._route(*handler) for handler in handlers],
            authorization=lambda request: request.headers.get("Authorization"),
            error_response=error_response,
            end_watches=end_watches,
            before_routing=corrected,
            before_guard=leave_out_wrong_values,
            before_handler=partial(advise, context.catalog),
            needs_hints=needs_hints,
            varying=(options.POLICIES.name,),
        )

    def _route(self, operation: str, handler: Handler) -> Route:
        method, path = operation.split()
        rule = RULES.get(operation, ADMIN)
        if rule is METRICS and self._context.config.auth.open_metrics:
            rule = OPEN
        priority = PRIORITIES.get(operation, Priority.FIRST)
        return Route(
            method,
            path,
            handler,
            rule,
            priority,
            operation not in WITHOUT_HEAD,
            operation in FAST,
        )
