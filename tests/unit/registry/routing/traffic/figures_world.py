"""Three replicas that share one catalog and one log, and count the calls of `shop`."""

from dataclasses import replace
from functools import partial

from bench.fakes.catalog import AgreedMachine
from bench.fakes.clock import FakeClock
from bench.fakes.consensus import LEADING, FakeConsensus
from bench.fakes.context import replica_context
from registry.diagnosis.service_states.charts.last_hour import LastHour
from registry.routing.canaries.versions import Versions
from registry.routing.outcomes.gatherer import OutcomeGatherer
from registry.routing.outcomes.reports import Reports
from registry.routing.picks.leases import PickLeases
from registry.routing.traffic.counter import CallCounter
from registry.routing.traffic.meter import TrafficMeter
from registry.state.catalog.commands import Deregister, NoteVersions, SetPolicy, decode
from registry.state.catalog.policies.policy import Policy, Route, Share, Subset
from registry.state.catalog.policies.policy_history import Release, ReleasePhase
from tests.support.registrations import register_command


class _Observer:
    def __getattr__(self, _name):
        return lambda *_: None


async def _no_rest(_seconds):
    pass


class Replica:
    def __init__(self, world, node_id):
        view = partial(replace, LEADING, node_id=node_id)
        self.context = context = replica_context(
            world.machine, world.consensus, world.clock, _Observer(), view=view
        )
        self.counter = CallCounter(context, _no_rest)
        self.leases = PickLeases(node_id, "1")
        gatherer = OutcomeGatherer(context, self.leases, is_enabled=True)
        self.traffic = TrafficMeter(context)
        self.reports = Reports(
            context, self.leases, gatherer, self.counter, self.traffic
        )
        self.versions = Versions(context, self.traffic, "round_robin")
        self.last_hour = LastHour(context, self.versions)

    def count(self, version, calls, errors=0, ms=10.0, name="shop", host="h"):
        self.counter.add((name, host, 80), version, calls, errors, [ms])

    def report(self, *reports):
        return self.reports.report(
            reports, reporter="r", add_traffic=lambda *_, **__: None
        )

    async def hour(self, name="shop"):
        return await self.last_hour.of(name, str)

    async def instances(self, name="shop", limit=5_000):
        return await self.versions.last_minute.of_instances(name, limit)

    def rates(self, name="shop"):
        found = self.versions.versions(name)
        return {v.version: v.traffic.calls_per_second for v in found if v.traffic}


class World:
    """The clock begins at a full minute. The replicas' rounds are 3 s apart."""

    def __init__(self, replicas="abc"):
        self.clock, self.machine = FakeClock(), AgreedMachine()
        self.catalog = self.machine.catalog
        self.consensus = FakeConsensus(self.machine, self.clock)
        self.replicas = [Replica(self, name) for name in replicas]
        self.a, self.last = self.replicas[0], self.replicas[-1]

    def join(self):
        self.replicas.append(Replica(self, "d"))
        return self.replicas[-1]

    async def propose(self, command):
        await self.a.context.propose(command)

    async def start(self, host, version, name="shop", service_id="", **more):
        fields = {"at_ms": self.clock.wall_ms(), "version": version} | more
        await self.propose(
            register_command(service_id or f"{name}-{host}", name, host, 80, **fields)
        )

    async def end(self, host, name="shop", **more):
        at_ms = self.clock.wall_ms()
        await self.propose(Deregister(service_id=f"{name}-{host}", at_ms=at_ms, **more))

    async def set_policy(self, policy, name="shop", **more):
        at_ms = self.clock.wall_ms()
        await self.propose(SetPolicy(name=name, policy=policy, at_ms=at_ms, **more))

    async def release(self, version, pct, phase="running", name="shop", **more):
        shares = (
            Share(Subset(version="v1"), 100 - pct),
            Share(Subset(version=version), pct),
        )
        now_ms = self.clock.wall_ms()
        release = Release(version, ReleasePhase(phase), now_ms, now_ms)
        policy = Policy(routes=(Route(split=shares),))
        await self.set_policy(policy, name, release=release, **more)

    async def run(self, seconds, each_second=lambda: None, step_s=1):
        for _ in range(seconds // step_s):
            each_second()
            self.clock.advance(step_s)
            now_ms = self.clock.wall_ms()
            for place, replica in enumerate(self.replicas):
                if step_s >= 10 or now_ms % 10_000 == 3_000 * place:
                    await replica.counter.report()
                if now_ms % 10_000 == 0:
                    await replica.last_hour.look(now_ms)
                    await replica.versions.last_minute.forget_old()

    def written(self):
        """Return the commands with counts since the last call, with their sizes."""
        found = [(decode(one), len(one)) for one in self.consensus.proposed]
        self.consensus.proposed.clear()
        return [one for one in found if isinstance(one[0], NoteVersions)]
