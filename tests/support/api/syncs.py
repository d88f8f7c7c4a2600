"""A server, and processes of `registry sync` with a source that tests set."""

from contextlib import asynccontextmanager

from registry.client.credentials import Authorization
from registry.http.access import token_file
from registry.http.access.grants import Permission
from registry.protocols.consul.frontend import ConsulFrontend
from registry.sync.reconciler import Reconciler
from registry.sync.source import Source
from registry.sync.source_listing import SourceListing, WantedInstance
from registry.sync.target_registry import TargetRegistry
from tests.support.api.harness import running
from tests.support.api.tokens import TOKENS
from tests.support.oracles import catalog_invariants


def pod(number, trouble="", *, sync="east", **more):
    body = {"name": "shop", "host": f"10.0.0.{number}", "port": 80} | more
    key = (f"web-{number}", body["name"])
    return WantedInstance.of(sync, key, f"pod prod/web-{number}", body, trouble)


def permit(bed, **services):
    """Read a new file of tokens, in which these clients may register these services."""
    entries = [
        token_file.entry(
            name, {Permission.REGISTER: names.split()}, admin=name == "ops"
        )
        % TOKENS[name][1]
        for name, names in {"ops": "", **services}.items()
    ]
    bed.api.context.gate.renew(token_file.read("".join(entries)))


class Process(Source):
    kind = "kubernetes"

    def __init__(self, name, target, **options):
        super().__init__(name)
        self.target, self.changes, self.now = target, [], SourceListing(())
        options = {"ttl_s": 60.0} | options
        self.reconciler = Reconciler(self, target, self.changes.append, **options)

    async def follow(self):
        raise AssertionError("the test sets the list")

    def listing(self):
        return self.now

    async def has(self, *wanted, **more):
        self.now = SourceListing(wanted, **more)
        self.changed()
        await self.round()

    async def round(self):
        await self.reconciler.report()
        await self.reconciler.retry_refused()
        await self.reconciler.reconcile()


class Bed:
    def __init__(self, api):
        self.api, self.targets = api, []
        self.catalog = api.cases.machine.catalog

    def process(self, name="east", client=None, **options):
        urls = [self.api.url]
        token = Authorization(urls, TOKENS[client][0] if client else "")
        self.targets.append(TargetRegistry(urls, token, None))
        return Process(name, self.targets[-1], **options)

    async def once(self, *wanted):
        """Do what `registry sync files --once` does."""
        run = self.process(ttl_s=0.0)
        await run.has(*wanted)
        await run.reconciler.report(is_stopping=True)
        return run

    def listed(self, name="shop"):
        view = self.catalog.service(name)
        hosts = (one.registration.host for one in (view.listed if view else ()))
        return sorted(int(host.rpartition(".")[2]) for host in hosts)

    def later(self, seconds):
        clock = self.api.cases.clock
        before = clock.wall_ms
        clock.wall_ms = lambda: before() + seconds * 1000

    async def findings(self, query="shop", **options):
        answer = await self.api.get(f"/why?q={query}", **options)
        return {one["code"]: one["text"] for one in answer.json["findings"]}


@asynccontextmanager
async def registry(**options):
    async with running(protocols=[ConsulFrontend], **options) as api:
        bed = Bed(api)
        try:
            yield bed
            catalog_invariants.check(api.cases.machine.state)
        finally:
            for target in bed.targets:
                await target.transport.close()
