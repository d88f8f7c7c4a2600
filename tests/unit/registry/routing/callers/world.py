"""Three replicas that share one catalog and one log, each with its own wall clock."""

from dataclasses import replace
from functools import partial

from bench.fakes.catalog import AgreedMachine
from bench.fakes.clock import FakeClock
from bench.fakes.consensus import LEADING, FakeConsensus
from bench.fakes.context import replica_context
from registry.routing.callers.lookups import READ, Lookups
from registry.routing.callers.reporter import CallerReporter
from registry.routing.traffic.meter import TrafficMeter
from registry.state.catalog.commands import Deregister, Register
from registry.state.catalog.limits import Limits
from tests.unit.registry.health.world import Observer


class Replica:
    def __init__(self, world, node_id):
        self.clock, view = FakeClock(), partial(replace, LEADING, node_id=node_id)
        self.on_rest = lambda seconds: None
        self.context = replica_context(
            world.machine, world.consensus, self.clock, Observer(), view=view
        )
        self.traffic = TrafficMeter(self.context, self.sleep)
        self.restart()

    def restart(self):
        self.lookups = Lookups(self.context.catalog)
        self.reporter = CallerReporter(self.context, self.lookups, self.sleep)

    async def sleep(self, seconds):
        self.on_rest(seconds)

    def ask(self, *callers, name="web", way=READ):
        for caller in callers:
            self.lookups.note((name, way, caller, ""), "10.0.1.1")


class World:
    def __init__(self, **limits):
        self.clock, self.machine = FakeClock(), AgreedMachine(Limits(**limits))
        self.catalog = self.machine.catalog
        self.consensus = FakeConsensus(self.machine, self.clock)
        self.replicas = self.a, self.b, self.c = [Replica(self, n) for n in "abc"]

    async def start(self, name="web", host="10.0.0.1"):
        command = Register(name, host, 80, service_id=name, at_ms=1, ttl_seconds=0.0)
        await self.a.context.propose(command)

    async def end(self, name="web"):
        at_ms = self.clock.wall_ms()
        await self.a.context.propose(Deregister(service_id=name, at_ms=at_ms))

    async def run(self, seconds, ask=lambda: None, step_s=1):
        """Call ``ask`` before each step. Return the commands that were proposed."""
        before = len(self.consensus.proposed)
        for _ in range(seconds // step_s):
            ask()
            self.clock.advance(step_s)
            for replica in self.replicas:
                replica.clock.advance(step_s)
                await replica.reporter.report()
        return self.consensus.proposed[before:]

    def ages_s(self, name="web"):
        """Return how long ago each caller was last seen. "" stands for further ones."""
        callers, now_ms = self.catalog.callers, self.clock.wall_ms()
        return {
            key[2]: (now_ms - callers.seen_ms(callers.entries[key])) / 1000
            for key in callers.of_service.get(name, ())
        }
