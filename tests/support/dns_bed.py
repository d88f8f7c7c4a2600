"""A DNS server on a catalog that a test fills, with a scripted name server."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from types import SimpleNamespace
from typing import Any

import dns.message
import dns.rcode
import msgspec

from bench.fakes.clock import stepping_pacer
from registry.config.settings import Config, ConsulConfig, DnsConfig
from registry.health.probes.causes import NotReached
from registry.model import ServiceId, ServiceName
from registry.protocols.dns.server import DnsServer
from registry.protocols.host_addresses import HostAddresses
from registry.routing.callers.lookups import Lookups
from registry.state.catalog.commands import Key, Register, needing
from registry.state.catalog.machine import CatalogMachine
from registry.state.catalog.outcomes import Code
from tests.support.catalog_driver import T0_MS, CatalogDriver

OWN_ADDRESS = bytes((192, 0, 2, 53))


class ScriptedResolver:
    """A name has addresses, or the cause of a failure. Others wait until they have."""

    def __init__(self) -> None:
        self.names: dict[str, tuple[str, ...] | str] = {}
        self.expired: list[str] = []
        self.under_way = 0

    async def addresses(self, host: str) -> tuple[str, ...]:
        self.under_way += 1
        while host not in self.names:
            await asyncio.sleep(0.002)
        self.under_way -= 1
        if isinstance(found := self.names[host], str):
            raise NotReached(found)
        return found

    def expire(self, host: str) -> None:
        self.expired.append(host)

    async def close(self) -> None:
        pass


class DnsBed:
    def __init__(
        self,
        *,
        zone: str = "consul",
        datacenter: str = "dc1",
        ttl_s: int = 0,
        machine: CatalogMachine | None = None,
    ) -> None:
        """With ``machine``, it serves that empty catalog instead of its driver's."""
        self.driver = CatalogDriver()
        self.machine = machine or self.driver.machine
        self.resolver = ScriptedResolver()
        self.is_caught_up = True
        catalog = self.machine.catalog
        pacer = stepping_pacer()
        self.hosts = HostAddresses(
            catalog, pacer, lambda: self.resolver, refresh_s=0.01
        )
        config = Config(
            dns=DnsConfig(zone=zone, ttl_seconds=ttl_s),
            consul=ConsulConfig(datacenter=datacenter),
        )
        self.lookups = Lookups(catalog)
        context = SimpleNamespace(
            config=config,
            clock=SimpleNamespace(now_s=lambda: 0.0),
            catalog=catalog,
            hosts=self.hosts,
            pacer=pacer,
            lookups=self.lookups,
            view=lambda: SimpleNamespace(caught_up=self.is_caught_up, members=()),
        )
        self.server = DnsServer(context)
        self.machine.listeners += (self.server, self.hosts)

    @asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        tasks = [asyncio.create_task(each.run()) for each in (self.server, self.hosts)]
        try:
            yield
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)
            await self.server.close()
        assert all(task.cancelled() for task in tasks)

    def add(self, host: str, port: int = 80, name: str = "web", **more: Any) -> Key:
        """Register an instance, under the id that ``id_of`` returns."""
        key = (ServiceName(name), host, port)
        command = Register(
            service_id=id_of(key),
            name=key[0],
            host=host,
            port=port,
            at_ms=T0_MS,
            ttl_seconds=300.0,
            **more,
        )
        command = msgspec.structs.replace(command, schema=needing(command))
        assert self.driver.apply(command).code is Code.OK
        return key

    def add_many(self, count: int, name: str = "web") -> None:
        for number in range(count):
            self.add(f"10.0.{number >> 8}.{number & 255}", name=name)

    def restore(self, other: DnsBed) -> None:
        """Install a snapshot of another catalog."""
        for _ in self.machine.restore(iter(other.machine.snapshot())):
            pass

    def ask(
        self, name: str, kind: str = "A", *, tcp: bool = False, **options: Any
    ) -> dns.message.Message:
        return self.send(dns.message.make_query(name, kind, **options), tcp=tcp)

    def send(
        self, query: dns.message.Message, *, tcp: bool = False
    ) -> dns.message.Message:
        responder = self.server.responder
        respond = responder.over_tcp if tcp else responder.over_udp
        wire = respond(query.to_wire(), OWN_ADDRESS)
        assert wire is not None
        assert tcp or len(wire) <= max(512, query.payload)
        answer = dns.message.from_wire(wire, one_rr_per_rrset=True)
        assert query.is_response(answer)
        return answer

    def found(self, name: str, kind: str = "A") -> list[str] | str:
        """Return the records, sorted; without any: NODATA, or the rcode."""
        answer = self.ask(name, kind, tcp=True)
        rcode = dns.rcode.to_text(answer.rcode()).replace("NOERROR", "NODATA")
        return sorted(texts(answer)) or rcode


def id_of(key: Key) -> ServiceId:
    return ServiceId("-".join(map(str, key)))


def texts(answer: dns.message.Message) -> list[str]:
    return [record.to_text() for records in answer.answer for record in records]
