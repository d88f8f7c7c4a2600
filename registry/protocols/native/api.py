"""The whole API: all groups of endpoints, and the OpenAPI document built from them."""

import asyncio
from functools import cache
from typing import Any

import orjson
from aiohttp import web

from registry.console.files import file_response
from registry.http.access.rules import KNOWN, OPEN
from registry.http.connections.request_queue import Priority
from registry.protocols.native.endpoints import Endpoint, Endpoints
from registry.protocols.native.endpoints.access import AccessApi
from registry.protocols.native.endpoints.audit import AuditApi
from registry.protocols.native.endpoints.breakers import BreakerApi
from registry.protocols.native.endpoints.canaries import CanaryApi
from registry.protocols.native.endpoints.console import ConsoleApi
from registry.protocols.native.endpoints.drains import DrainingApi
from registry.protocols.native.endpoints.explain import ExplainApi
from registry.protocols.native.endpoints.export import ExportApi
from registry.protocols.native.endpoints.keys import KeysApi
from registry.protocols.native.endpoints.limits import LimitsApi
from registry.protocols.native.endpoints.locks import LocksApi
from registry.protocols.native.endpoints.machines import MachinesApi
from registry.protocols.native.endpoints.members import MembersApi
from registry.protocols.native.endpoints.metrics import MetricsApi
from registry.protocols.native.endpoints.outages import OutagesApi
from registry.protocols.native.endpoints.policies import PolicyApi
from registry.protocols.native.endpoints.prometheus import PrometheusApi
from registry.protocols.native.endpoints.purge import PurgeApi
from registry.protocols.native.endpoints.registrations import RegistrationsApi
from registry.protocols.native.endpoints.report import ReportApi
from registry.protocols.native.endpoints.route import RouteApi
from registry.protocols.native.endpoints.services import ServicesApi
from registry.protocols.native.endpoints.snapshot import SnapshotApi
from registry.protocols.native.endpoints.snapshot_access import SnapshotAccessApi
from registry.protocols.native.endpoints.states import StatesApi
from registry.protocols.native.endpoints.status import StatusApi
from registry.protocols.native.endpoints.syncs import SyncsApi
from registry.protocols.native.endpoints.tokens import TokensApi
from registry.protocols.native.endpoints.traffic import TrafficApi
from registry.protocols.native.endpoints.upgrade import UpgradeApi
from registry.protocols.native.openapi import page
from registry.protocols.native.openapi.document import document
from registry.protocols.native.stream.endpoint import EventsApi


class DocsApi(Endpoints):
    """Serves the OpenAPI document, which is built on the first request and cached."""

    subject = "Running"

    @Endpoint(
        "GET /openapi.json",
        "This document",
        rule=KNOWN,
        priority=Priority.COSTLY,
        answer="application/json",
    )
    async def openapi(self, request: web.Request) -> web.Response:
        # Build the document in a thread, because that takes about 50 ms of CPU time.
        body = await asyncio.to_thread(document_text)
        return file_response(request, body, "application/json")

    @Endpoint(
        "GET /docs",
        "This document as a page",
        rule=OPEN,
        priority=Priority.COSTLY,
        answer="text/html",
    )
    async def docs(self, request: web.Request) -> web.Response:
        return file_response(request, await asyncio.to_thread(_page), "text/html")


# The groups of endpoints, in the order in which the OpenAPI document lists them.
GROUPS: tuple[type[Endpoints], ...] = (
    RegistrationsApi,
    ServicesApi,
    EventsApi,
    PrometheusApi,
    RouteApi,
    ReportApi,
    PolicyApi,
    TrafficApi,
    CanaryApi,
    BreakerApi,
    DrainingApi,
    LocksApi,
    KeysApi,
    MachinesApi,
    StatesApi,
    OutagesApi,
    ExportApi,
    SyncsApi,
    ExplainApi,
    AuditApi,
    LimitsApi,
    PurgeApi,
    TokensApi,
    StatusApi,
    AccessApi,
    MembersApi,
    UpgradeApi,
    SnapshotAccessApi,
    SnapshotApi,
    MetricsApi,
    DocsApi,
    ConsoleApi,
)
ENDPOINTS = {one.operation: one for group in GROUPS for one, _ in group.declared()}


def subjects() -> dict[str, list[Endpoint]]:
    """Return the endpoints under each heading of the OpenAPI document, in order."""
    placed_after = {one.after: one for one in ENDPOINTS.values() if one.after}
    found: dict[str, list[Endpoint]] = {}
    for group in GROUPS:
        listed = found.setdefault(group.subject, [])
        for one, _ in group.declared():
            if not one.after:
                listed += filter(None, (one, placed_after.get(one.operation)))
    return found


@cache
def description() -> dict[str, Any]:
    """Return the OpenAPI document. The calling code must not change it."""
    return document(subjects())


@cache
def document_text() -> bytes:
    """Return the OpenAPI document as JSON."""
    return orjson.dumps(description())


@cache
def _page() -> bytes:
    return page.page(description()).encode()
