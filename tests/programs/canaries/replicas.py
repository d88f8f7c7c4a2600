"""The real parts of one or three replicas, over one catalog and a log without Raft."""

import asyncio
from collections.abc import Callable, Coroutine
from dataclasses import replace
from functools import partial
from math import inf
from random import Random
from urllib.parse import parse_qs

import msgspec

from bench.fakes.catalog import AgreedMachine
from bench.fakes.clock import START_WALL_MS
from bench.fakes.consensus import FakeConsensus
from bench.fakes.context import replica_context
from registry.client.listing import Listing, RoutingAnswer
from registry.diagnosis.service_states.verdict import ServiceVerdict, verdict_of
from registry.discovery.reads import Discovery
from registry.discovery.watch import Watch
from registry.health.leases.apply_times import ApplyTimes
from registry.health.leases.record_expiry import EACH_S, RecordExpiry
from registry.node.routing import Routing
from registry.protocols.native.messages import report_rules
from registry.protocols.native.stream.broadcast import CHECK_EVERY_S
from registry.protocols.native.stream.catch_up import Feed
from registry.routing.canaries.keeper import planner_of
from registry.routing.canaries.versions import Versions
from registry.routing.policies.policies import WHATEVER
from registry.state.catalog.commands import Deregister
from registry.state.catalog.machine import Listener
from registry.wire.routing import TrialPermit
from registry.wire.traffic import ServiceTraffic
from tests.programs.canaries.scenario import NEW, SERVICE, Process
from tests.support.registrations import register_command

STRATEGY = "round_robin"


class _Clock:
    def __init__(self) -> None:
        self.now_s = asyncio.get_running_loop().time

    def wall_ms(self) -> int:
        return START_WALL_MS + int(self.now_s() * 1000)


class _Observer:
    def __init__(self, say: Callable[[str], None]) -> None:
        self._say = say

    def observe_transition(self, before: str, after: str, reason: str = "") -> None:
        self._say(f"a breaker goes from {before} to {after}: {reason}")

    def __getattr__(self, _name: str) -> Callable[..., None]:
        return _ignore


class Replicas(Listener):
    """The first replica leads, and answers the command."""

    def __init__(self, count: int, random: Random, say: Callable[[str], None]) -> None:
        self._clock, machine = _Clock(), AgreedMachine()
        consensus = FakeConsensus(machine, self._clock)
        consensus.elect_all()
        consensus.see(members=consensus.view().members[:count])
        self._context = context = replica_context(
            machine, consensus, self._clock, _Observer(say), random=random.random
        )
        views = [replace(consensus.view(), node_id=name) for name in "abc"[:count]]
        self.each = [
            Routing(
                replace(context, view=lambda view=view: view),
                incarnation="1",
                strategy=STRATEGY,
                has_breakers=True,
                check_soon=_ignore,
                steady_s=lambda: inf,
            )
            for view in views
        ]
        for replica in self.each:
            replica.callers = []
        self._versions = Versions(context, self.each[0].traffic, STRATEGY)
        discovery = Discovery(consensus=consensus, machine=machine)
        self._feed = Feed(context, Watch(machine, consensus, self._clock), discovery)
        self.catalog = context.catalog
        self.has_changed = asyncio.Event()
        machine.listen(self)

    def restored(self) -> None:
        pass

    def changed(self, keys: object) -> None:
        self.has_changed.set()

    async def start(
        self, spawn: Callable[[Coroutine], object], *, has_states: bool = False
    ) -> None:
        """Start the background tasks, each replica's at another time.

        ``has_states``: the calls also count for the state of the service.
        """
        spawn(self._end_old_records())
        await asyncio.sleep(3_600)  # The old instances have run for long.
        spawn(self.each[0].outliers.run())
        for replica in self.each:
            spawn(replica.run())
            spawn(replica.counter.run())
            if has_states:
                spawn(replica.traffic.run())
            await asyncio.sleep(10 * self._context.random())

    def make_busy(self, spawn: Callable[[Coroutine], object]) -> None:
        """Let callers defer their successes. Call it before ``start``."""
        for replica in self.each:
            replica.reports.deferrals.busy_per_s = 0
            spawn(self._ask_for_reports(replica))

    async def _ask_for_reports(self, replica: Routing) -> None:
        """Stand in for the streams of events."""
        await asyncio.sleep(3_600 + self._context.random())
        ended = replica.reports.deferrals.ended
        while True:
            await asyncio.sleep(CHECK_EVERY_S)
            for caller in replica.callers if ended else ():
                caller.reporter.hurry(ended)
            ended.clear()

    async def _end_old_records(self) -> None:
        """Without this duty, any three crashes would count as a loop for ever."""
        times = ApplyTimes()
        expiry = RecordExpiry(self._context, times, self._clock.now_s)
        while True:
            times.note(self._context.catalog.index, self._clock.now_s())
            await expiry.end_old()
            await asyncio.sleep(EACH_S)

    async def register(self, process: Process) -> None:
        fields = {"version": process.version, "at_ms": self._clock.wall_ms()}
        await self._context.propose(
            register_command(process.service_id, SERVICE, process.host, 80, **fields)
        )

    async def deregister(self, process: Process, crashed: str = "") -> None:
        at_ms = self._clock.wall_ms()
        await self._context.propose(
            Deregister(service_id=process.service_id, at_ms=at_ms, crashed=crashed)
        )

    async def listing(self) -> Listing:
        """Answer `GET /services/shop/routing`."""
        index, pieces = await self._feed.routing(SERVICE)
        return msgspec.json.decode(b"".join(pieces), type=RoutingAnswer).listing(index)

    async def share(self, pct: float) -> None:
        """Answer `PUT /services/shop/canary`."""
        planner = planner_of(self._context, SERVICE, STRATEGY)
        plan = planner.share(NEW, pct, self._clock.wall_ms())
        await self.each[0].policies.put(
            SERVICE,
            plan.policy,
            expected=WHATEVER,
            deadline_s=self._clock.now_s() + 1,
            release=plan.release,
        )

    def verdict(self) -> ServiceVerdict:
        """Answer `GET /states`."""
        return verdict_of(self.catalog, self._versions, SERVICE, self._clock.wall_ms())

    async def traffic(self) -> ServiceTraffic:
        """Answer `GET /services/shop/traffic`."""
        instances = await self._versions.last_minute.of_instances(SERVICE, 0)
        return self._versions.of(
            SERVICE, instances=instances, callers=([], 0), matched=(), etag=""
        )


def post(replica: Routing, caller: str, path: str, body: object) -> bytes:
    """Answer a report, or a request for a trial call."""
    if path == "/report":
        found = report_rules.documents(sent := msgspec.json.encode(body), "")
        calm = report_rules.successes(sent, "")
        reports = calm or list(report_rules.parsed(found, _refuse_warning))
        add = partial(replica.traffic.add, client=(caller, "", ""))
        answer = replica.reports.report(
            reports,
            reporter=caller,
            add_traffic=add,
            may_defer=True,
            are_calm=bool(calm),
        )
        if overdue_ms := replica.traffic.overdue_ms(SERVICE):
            answer = msgspec.structs.replace(answer, overdue_ms={SERVICE: overdue_ms})
        return msgspec.json.encode(answer)
    instances = parse_qs(path.partition("?")[2])["instance"]
    if (lease := replica.picker.permit_ahead(SERVICE, instances)) is None:
        return b"{}"
    lease_ms = round((lease.ends_s - lease.began_s) * 1000)
    return msgspec.json.encode(TrialPermit(lease.pick, lease_ms, *lease.key[1:]))


def _ignore(*_: object) -> None:
    pass


def _refuse_warning(text: str) -> None:
    raise AssertionError(f"a report got a warning: {text}")
