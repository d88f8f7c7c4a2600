"""Consul's endpoints about the cluster. Each replica appears as a Consul server."""

from collections.abc import Callable
from functools import partial

from aiohttp import web

from registry.http.access.rules import KNOWN, OPEN
from registry.http.mounts import Route
from registry.ports import ClusterView, MemberView
from registry.protocols.consul import agents
from registry.protocols.consul.conventions import json_response
from registry.protocols.consul.reading.documents import Document, node_id
from registry.protocols.consul.writing.origin import client_of
from registry.protocols.frontend import Context
from registry.replication.readiness import is_leader_silent
from registry.support.names.addresses import host_port
from registry.version import VERSION

# The version of Consul whose API we implement. Some clients select features by it.
CONSUL_VERSION = "1.21.0"
# The states of a member in Consul's gossip.
_ALIVE, _FAILED = 1, 4


class ClusterPaths:
    """Handles the reads about the cluster and its members.

    These reads show no services, so they do not wait for the replica to catch up.
    """

    def __init__(self, context: Context) -> None:
        self._view = context.view
        self._context = context
        self._datacenter = context.config.consul.datacenter
        self._address = partial(agents.address_of, context=context)

    def routes(self) -> list[Route]:
        paths = (
            # Clients' health checks, such as Spring's, send no token to this path.
            ("/v1/status/leader", self._leader, OPEN),
            ("/v1/status/peers", self._peers, KNOWN),
        )
        return [
            Route("GET", path, partial(self._read, document), rule)
            for path, document, rule in paths
        ] + [
            Route("GET", "/v1/agent/members", self._members, KNOWN),
            Route("GET", "/v1/agent/self", self._self, KNOWN),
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

    async def _members(self, request: web.Request) -> web.Response:
        members = [self._member(member) for member in self._view().members]
        if request.query.get("wan"):
            for member in members:
                member["Name"] += f".{self._datacenter}"
        return json_response(request, members)

    async def _self(self, request: web.Request) -> web.Response:
        """Handle ``agent/self``, by which a client asks about its local Consul agent.

        The response describes this replica, but with the node name that
        ``agents.node_of`` chooses for the client. If that is not the replica's own
        name, the address is replaced too, by that of the client's machine.
        """
        view, client = self._view(), client_of(request, self._context.config)
        replicas = (*view.members, *view.readers)
        own = (self._member(m) for m in replicas if m.node_id == view.node_id)
        name, member = agents.node_of(client, self._context), next(own, {})
        if client.has_own_agent or name != view.node_id:
            member |= {"Name": name, "Addr": client.machine}
        return json_response(request, self._agent(view, name, member))

    def _agent(self, view: ClusterView, name: str, member: Document) -> Document:
        return {
            "Config": {
                "Datacenter": self._datacenter,
                "PrimaryDatacenter": self._datacenter,
                "NodeName": name,
                "NodeID": node_id(name),
                "Revision": "",
                "Server": True,
                "Version": CONSUL_VERSION,
            },
            # Nomad logs a warning unless these fields say that there is no mesh.
            "DebugConfig": {"ConnectEnabled": False, "GRPCPort": -1, "GRPCTLSPort": -1},
            "Member": member,
            "Coord": {},
            "xDS": {},
            "Stats": {
                "consul": {
                    "leader": "true" if view.leader == view.node_id else "false",
                    "leader_addr": self._leader(view),
                    "server": "true",
                }
            },
            "Meta": {"service-registry-version": VERSION},
        }

    def _member(self, member: MemberView) -> Document:
        host, port = self._address(member)
        return {
            "Name": member.node_id,
            "Addr": host,
            "Port": port,
            "Tags": {
                "role": "consul",
                "dc": self._datacenter,
                "segment": "",
                # In Consul, a colon and the git revision follow the version. Nomad
                # cannot parse the version without the colon.
                "build": f"{CONSUL_VERSION}:",
            },
            "Status": _ALIVE if member.connected else _FAILED,
            "ProtocolMin": 1,
            "ProtocolMax": 5,
            "ProtocolCur": 2,
            "DelegateMin": 2,
            "DelegateMax": 5,
            "DelegateCur": 4,
        }
