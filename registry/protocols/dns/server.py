"""Wires the parts of DNS, and opens its port."""

import asyncio
import socket
from contextlib import ExitStack

from registry.config.settings import Address
from registry.protocols import listening
from registry.protocols.dns.caller_notes import CallerNotes
from registry.protocols.dns.listings import Listings
from registry.protocols.dns.node_names import NodeNames
from registry.protocols.dns.own_hosts import OwnHosts
from registry.protocols.dns.records import Renderer
from registry.protocols.dns.responder import Responder
from registry.protocols.dns.service_names import ServiceNames
from registry.protocols.dns.tcp import TcpServer
from registry.protocols.dns.udp import UdpServer
from registry.protocols.dns.zone import Zone
from registry.protocols.frontend import Context
from registry.state.catalog.commands import InstanceKey, Key
from registry.state.catalog.machine import Listener

_BACKLOG = 512
MEMBERS_EACH_S = 1.0


class DnsServer(Listener):
    """The DNS server.

    It learns about services and nodes by listening to the catalog's changes. So add it
    to the catalog's listeners while the catalog is still empty.
    """

    def __init__(self, context: Context) -> None:
        config, catalog, hosts = context.config, context.catalog, context.hosts
        renderer = Renderer(config.dns.zone, config.dns.ttl_seconds)
        self._services = services = ServiceNames(
            catalog, context.pacer, context.clock.now_s
        )
        self._nodes = nodes = NodeNames(catalog, hosts, context.pacer)
        self._listings = Listings(catalog, hosts, renderer)
        zone = Zone(
            name=config.dns.zone,
            datacenter=config.consul.datacenter,
            services=services,
            nodes=nodes,
            listings=self._listings,
            renderer=renderer,
        )

        self._names = zone.names
        nodes.on_change.append(self._names.changed)

        def knows_services() -> bool:
            return context.view().caught_up and services.scan.is_done

        def knows_all_names() -> bool:
            return knows_services() and nodes.scan.is_done

        self._own_hosts = OwnHosts(zone, hosts, context.pacer, knows_all_names)
        nodes.on_change.append(self._own_hosts.changed)
        hosts.own_zone = self._own_hosts
        hosts.use()
        self._view = context.view
        callers = CallerNotes(zone, context.lookups, context.clock.now_s)
        self.responder = Responder(zone, renderer.soa, knows_services, callers)
        self._udp: UdpServer | None = None
        self._tcp: TcpServer | None = None

    async def listen(self, where: Address, *, max_connections: int) -> None:
        """Open the UDP and TCP ports, and start answering. Raises CannotListen."""
        udp, tcp = await open_sockets(where)
        self._udp = UdpServer(udp, self.responder.over_udp)
        self._tcp = TcpServer(
            tcp, self.responder.over_tcp, max_connections=max_connections
        )

    async def run(self) -> None:
        """Follow the catalog, until cancelled."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._services.scan.run())
            group.create_task(self._nodes.scan.run())
            group.create_task(self._own_hosts.run())
            while True:
                self._nodes.follow_replicas(self._view().members)
                await asyncio.sleep(MEMBERS_EACH_S)

    def changed(self, keys: list[Key]) -> None:
        for key in keys:
            self._services.follow(key[0])
            self._names.changed(key[0].lower())
            self._own_hosts.changed(key[0])

    def instances_changed(self, keys: list[InstanceKey]) -> None:
        for key in keys:
            self._nodes.follow(key)

    def restored(self) -> None:
        self._names.clear()
        self._services.restored()
        self._nodes.restored()
        self._listings.restored()
        self._own_hosts.restored()

    async def close(self) -> None:
        udp, tcp, self._udp, self._tcp = self._udp, self._tcp, None, None
        if udp is not None:
            udp.close()
        if tcp is not None:
            await tcp.close()

    def families(self) -> dict[str, dict[str, int]]:
        """Return the metrics that have a label."""
        return {"registry_dns_questions_total": self.responder.answers_by_rcode()}

    def counters(self) -> dict[str, float]:
        """Return the metrics that have no label."""
        tcp = self._tcp
        cache_bytes = self._names.size_bytes + self._listings.size_bytes
        return {
            "registry_dns_truncated_total": self.responder.truncated,
            "registry_dns_malformed_total": self.responder.malformed,
            "registry_dns_connections": 0 if tcp is None else tcp.connections,
            "registry_dns_connections_cut_off_total": 0 if tcp is None else tcp.cut_off,
            "registry_dns_cache_bytes": cache_bytes,
        }


async def open_sockets(where: Address) -> tuple[socket.socket, socket.socket]:
    """Return a socket for UDP and one for TCP. Raises CannotListen.

    A socket that is bound to ``[::]`` also accepts IPv4.
    """
    with listening.explained(where, "SERVICE_REGISTRY_DNS_BIND", usual_port=8600):
        family, address = await listening.look_up(where)
        with ExitStack() as opened:
            udp = opened.enter_context(socket.socket(family, socket.SOCK_DGRAM))
            tcp = opened.enter_context(socket.socket(family, socket.SOCK_STREAM))
            # Set SO_REUSEADDR only for TCP. With UDP, it would let two replicas share
            # the port.
            tcp.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            for sock in (udp, tcp):
                if family == socket.AF_INET6:
                    sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
                sock.setblocking(False)
                sock.bind(address)
            tcp.listen(_BACKLOG)
            opened.pop_all()
    return udp, tcp
