"""Every protocol of a whole replica follows the catalog, in any order of listeners."""

import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing
from pathlib import Path
from typing import Any

import dns.asyncquery
import dns.message
import pytest
from aiohttp import ClientSession

from bench.launchers.ports import ReservedPorts
from registry.config.settings import Address, ClusterSettings, Config, DnsConfig
from registry.model import BreakerState, ServiceName
from registry.node.node import RegistryNode
from tests.support.catalog_driver import CatalogDriver
from tests.support.until import until

LOOPBACK = "127.0.0.1"
FIRST, SECOND = "127.0.0.11", "127.0.0.12"
# The tests apply their entries behind those of the replica's own log.
FIRST_INDEX = 1_000
PROTOCOLS = ("native", "consul", "eureka", "xds", "dns")

pytestmark = [pytest.mark.slow, pytest.mark.parametrize("is_reversed", [False, True])]


class Readers:
    def __init__(self, node: RegistryNode, session: ClientSession, dns_port: int):
        self._session = session
        self._dns_port = dns_port
        self.log = CatalogDriver()
        self.log.machine = node.replication.machine
        self.log.catalog, self.log.index = self.log.machine.catalog, FIRST_INDEX

    async def listed(self) -> dict[str, set[str]]:
        """Return the hosts of ``Web`` that each protocol sends callers to."""
        eureka = await self._json("GET", "/eureka/apps/WEB")
        asked = {"node": {"id": "e"}, "resource_names": ["Web"]}
        question = dns.message.make_query("web.service.consul", "A")
        answers = (
            await self._json("GET", "/services/Web"),
            await self._json("GET", "/v1/health/service/Web?passing"),
            [
                instance
                for instance in eureka.get("application", {}).get("instance", ())
                if instance["status"] == "UP"
            ],
            await self._json("POST", "/v3/discovery:endpoints", asked),
            await dns.asyncquery.tcp(question, LOOPBACK, 10.0, self._dns_port),
        )
        hosts = [set(re.findall(f"{FIRST}|{SECOND}", str(a))) for a in answers]
        return dict(zip(PROTOCOLS, hosts, strict=True))

    async def _json(self, method: str, path: str, body: object = None) -> Any:
        async with self._session.request(method, path, json=body) as response:
            assert response.status in (200, 404), await response.text()
            return await response.json() if response.ok else {}


@asynccontextmanager
async def replica(folder: Path, is_reversed: bool) -> AsyncIterator[Readers]:
    with closing(ReservedPorts()) as ports:
        dns_port = ports.take_with_udp()
        config = Config(
            bind_address=Address(LOOPBACK, 0),
            cluster=ClusterSettings(node_id="a", data_dir=str(folder), single=True),
            dns=DnsConfig(bind_address=Address(LOOPBACK, dns_port)),
        )
        node = RegistryNode(config)
        if is_reversed:
            machine = node.replication.machine
            machine.listeners = machine.listeners[::-1]
        await node.start()
        try:
            await until(lambda: node.consensus.view().caught_up)
            url, accept = f"http://{LOOPBACK}:{node.api.port}", "application/json"
            async with ClientSession(url, headers={"Accept": accept}) as session:
                yield Readers(node, session, dns_port)
        finally:
            await node.stop()


def everywhere(*hosts: str) -> dict[str, set[str]]:
    return {protocol: set(hosts) for protocol in PROTOCOLS}


async def test_all_protocols_follow_a_panic(tmp_path: Path, is_reversed: bool) -> None:
    async with replica(tmp_path, is_reversed) as readers:
        log = readers.log
        log.register("a", "Web", FIRST)
        log.register("b", "Web", SECOND)
        assert await readers.listed() == everywhere(FIRST, SECOND)

        log.set_breaker((ServiceName("Web"), FIRST, 8500), BreakerState.OPEN)
        assert await readers.listed() == everywhere(SECOND)
        log.deregister("b")
        assert await readers.listed() == everywhere(FIRST)
        log.register("b", "Web", SECOND)
        assert await readers.listed() == everywhere(SECOND)


async def test_all_protocols_follow_a_snapshot(
    tmp_path: Path, is_reversed: bool
) -> None:
    async with replica(tmp_path, is_reversed) as readers:
        leader = CatalogDriver()
        leader.index = FIRST_INDEX
        assert await readers.listed() == everywhere()

        for host in (FIRST, SECOND):
            leader.register("a", "Web", host)
            list(readers.log.machine.restore(iter(leader.snapshot())))
            assert await readers.listed() == everywhere(host)
