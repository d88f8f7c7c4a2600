"""Datacenters in this process, and links between them that a test drives."""

from contextlib import AsyncExitStack, asynccontextmanager

from bench.fakes.clock import FakeClock
from registry.client.credentials import Authorization
from registry.http.access import token_file
from registry.protocols.consul.frontend import ConsulFrontend
from registry.protocols.eureka.frontend import EurekaFrontend
from registry.sync.datacenter.replicas import Replicas
from registry.sync.datacenter.source import DatacenterSource
from registry.sync.reconciler import Reconciler
from registry.sync.target_registry import TargetRegistry
from tests.support.api.harness import running
from tests.support.api.tokens import TOKENS


def permit(api, **rights):
    """Let the server read a tokens file with ``ops``, and these clients."""
    entries = [
        token_file.entry(name, granted, admin=name == "ops") % TOKENS[name][1]
        for name, granted in {"ops": {}, **rights}.items()
    ]
    api.context.gate.renew(token_file.read("".join(entries)))


def copies(api):
    """Return the status of each remote instance by its id."""
    catalog = api.context.catalog
    views = map(catalog.service, catalog.instances.remote_names.all())
    return {i.registration.service_id: i.status for v in views for i in v.every()}


class Process:
    """One process of a link."""

    def __init__(self, target, name, replicas, *, is_dry_run=False, **options):
        self.clock, self.changes = FakeClock(), []
        self.source = DatacenterSource(
            name, replicas, now_s=self.clock.now_s, **options
        )
        self.reconciler = Reconciler(
            self.source,
            target,
            self.changes.append,
            ttl_s=3600.0,
            is_dry_run=is_dry_run,
        )

    async def read(self):
        while not await self.source.read(waits=False):
            pass

    async def round(self):
        """Read all that is new, report, and write."""
        await self.read()
        await self.reconciler.report()
        await self.reconciler.reconcile()
        return self

    async def stop(self):
        await self.reconciler.report(is_stopping=True)


class Sites:
    def __init__(self, stack):
        self._stack = stack

    async def add(self, cluster_id, **options):
        protocols = [ConsulFrontend, EurekaFrontend]
        server = running(protocols=protocols, **options)
        api = await self._stack.enter_async_context(server)
        api.consensus.refound(cluster_id)
        return api

    def link(self, at, name, *sources, services=(), token_file="", token="", **options):
        target = TargetRegistry([at.url], Authorization([at.url], token), None)
        replicas = Replicas([one.url for one in sources], services, str(token_file))
        self._stack.push_async_callback(target.transport.close)
        self._stack.push_async_callback(replicas.close)
        return Process(target, name, replicas, **options)


@asynccontextmanager
async def datacenters():
    """Yield the sites, the east and the west."""
    async with AsyncExitStack() as stack:
        sites = Sites(stack)
        yield sites, await sites.add("e"), await sites.add("w")
