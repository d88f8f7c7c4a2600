"""What Consul's clients ask about the cluster. Each replica appears as a server."""

from collections.abc import Callable
from functools import partial
from urllib.parse import urlsplit

from aiohttp import web

from registry.addresses import host_port
from registry.http.access.rules import KNOWN, OPEN
from registry.http.mounts import Route
from registry.ports import ClusterView, MemberView
from registry.protocols.consul.conventions import json_response
from registry.protocols.consul.reading.documents import Document, node_id
from registry.protocols.frontend import Context
from registry.replication.readiness import is_leader_silent
from registry.version import VERSION

# The version of Consul whose API is followed. Some clients choose features by it.
CONSUL_VERSION = "1.21.0"
# The states of a member in Consul's gossip.
_ALIVE, _FAILED = 1, 4


class ClusterPaths:
    """They answer before the replica has caught up, as they show no service."""

    def __init__(self, context: Context) -> None:
        self._view = context.view
        self._datacenter = context.config.consul.datacenter
        self._usual_port = context.config.bind_address.port

    def routes(self) -> list[Route]:
        """Return the paths of these handlers."""
        paths = (
            # Health checks of clients, such as Spring's, send no token with this one.
            ("/v1/status/leader", self._leader, OPEN),
            ("/v1/status/peers", self._peers, KNOWN),
            ("/v1/catalog/datacenters", lambda _: [self._datacenter], KNOWN),
            ("/v1/agent/members", self._members, KNOWN),
            ("/v1/agent/self", self._self, KNOWN),
        )
        return [
            Route("GET", path, partial(self._read, document), rule)
            for path, document, rule in paths
        ]

    async def _read(
        self, document: Callable[[ClusterView], object], request: web.Request
    ) -> web.Response:
        return json_response(request, document(self._view()))

    def _leader(self, view: ClusterView) -> str:
        leaders = (m for m in view.members if m.node_id == view.leader)
        leader = None if is_leader_silent(view) else next(leaders, None)
        return "" if leader is None else host_port(*self._address(leader))

    def _peers(self, view: ClusterView) -> list[str]:
        return [host_port(*self._address(m)) for m in view.members if m.votes]

    def _members(self, view: ClusterView) -> list[Document]:
        return [self._member(member) for member in view.members]

    def _self(self, view: ClusterView) -> Document:
        own = (self._member(m) for m in view.members if m.node_id == view.node_id)
        return {
            "Config": {
                "Datacenter": self._datacenter,
                "PrimaryDatacenter": self._datacenter,
                "NodeName": view.node_id,
                "NodeID": node_id(view.node_id),
                "Revision": "",
                "Server": True,
                "Version": CONSUL_VERSION,
            },
            "DebugConfig": {},
            "Member": next(own, {}),
            "Stats": {},
            "Meta": {"service-registry-version": VERSION},
        }

    def _member(self, member: MemberView) -> Document:
        host, port = self._address(member)
        return {
            "Name": member.node_id,
            "Addr": host,
            "Port": port,
            "Tags": {"role": "consul", "dc": self._datacenter, "build": CONSUL_VERSION},
            "Status": _ALIVE if member.connected else _FAILED,
            "ProtocolMin": 1,
            "ProtocolMax": 5,
            "ProtocolCur": 2,
            "DelegateMin": 2,
            "DelegateMax": 5,
            "DelegateCur": 4,
        }

    def _address(self, member: MemberView) -> tuple[str, int]:
        """Return where a member serves HTTP; a guess if it has not said so."""
        url = urlsplit(member.advertise)
        if not url.hostname:
            return member.node_id, self._usual_port
        return url.hostname, url.port or (443 if url.scheme == "https" else 80)
