"""The fourth workload: failing calls, picks and breakers.

Clients pick an instance at some replica, call it, and report to the same replica or to
another, once, twice or never; some know no picks and report in sums. Operators change
policies, force and reset breakers, drain. What is decided is judged as it is applied
(``call_judge``), each pick as it is made (``call_flights``), and when all is calm what
must have come of it (``call_calm``). One more service has releases (``call_releases``).
"""

import asyncio
from collections.abc import Callable, Mapping
from random import Random

from registry.model import ServiceName
from registry.node.routing import Routing
from registry.routing.outcomes.reports import Report
from registry.state.catalog.instances.merging import canonical
from registry.state.catalog.outcomes import Code
from tests.programs.simulation.call_calm import CallCalm
from tests.programs.simulation.call_flights import Pick
from tests.programs.simulation.call_operators import Operators
from tests.programs.simulation.call_releases import Releases
from tests.programs.simulation.call_replica import CallReplica
from tests.programs.simulation.call_targets import Fate, Target, draw_targets
from tests.programs.simulation.call_trap import DealTrap
from tests.programs.simulation.call_ways import CallWays
from tests.programs.simulation.clients import Ask, Caller
from tests.programs.simulation.lease_calm import replica_of
from tests.programs.simulation.spellings import demand_one_spelling, stored
from tests.programs.simulation.watchers import Watchers
from tests.support.simulation.node import SimNode

CLIENTS = 8
GAP_S = 0.1
LEASES_MS = (0, 1_500, 1_500, 3_000)
RETRY_S = 0.2
CHECKS_EACH_S = 0.5
# Of the calls: by clients that read lists.
BY_SUM = 0.15
# The share of picks by clients that fetch the permit for a trial call ahead.
AHEAD = 0.15
# Of the reports.
ELSEWHERE, NEVER, TWICE = 0.3, 0.1, 0.05


class CallWorkload:
    """Implements ``Workload``."""

    def __init__(self, caller: Caller, make_routing: Callable[..., Routing]) -> None:
        self.caller = caller
        self.ways = CallWays(caller, make_routing)
        self._random = Random(caller.random.getrandbits(64))
        self.targets = draw_targets(self._random, caller.now_s, caller.judge.say)
        self._by_key = {target.key: target for target in self.targets}
        self.names = list(dict.fromkeys(target.key[0] for target in self.targets))
        self.operators = Operators(self.ways, self.targets, self._random)
        self._trap = DealTrap(caller, Random(self._random.getrandbits(64)))
        self.ways.call_judge.on_deal = self._trap.dealt
        self._releases = Releases(self.ways, Random(self._random.getrandbits(64)))
        self._watchers = Watchers(caller, self.ways.truth, [*self.names])
        # Where clients mostly call just now.
        self._homes = caller.nodes
        self._is_calm = False
        # Whether clients call.
        self.calls = True

    @property
    def kinds(self) -> Mapping[Ask, float]:
        """See Workload."""
        return self.operators.kinds

    @property
    def rests(self) -> bool:
        """See Workload."""
        return False

    async def probe(self, node: SimNode) -> bool:
        """See Workload."""
        return await self.ways.canary(node)

    async def live(self, *, ends_s: float) -> None:
        """Let instances be registered, called, and be of changing moods."""
        for name in self.names:
            self.ways.go_on(self.operators.set_first_policy(name))
        for target in self.targets:
            self.ways.go_on(self._live(target))
        for number in range(CLIENTS):
            self.ways.go_on(self._call_on(f"client-{number}"))
        self.ways.go_on(self._check())
        self.ways.go_on(self._releases.run())
        for watcher in self._watchers.all:
            self.ways.go_on(watcher.run())
        while self.caller.now_s() < ends_s:
            # The permits of a replica without callers must go to the others.
            count = self._random.randint(1, len(self.caller.nodes))
            self._homes = self._random.sample(self.caller.nodes, count)
            await asyncio.sleep(self._random.uniform(0.3, 4.0))
        self._homes, self._is_calm = self.caller.nodes, True
        self._trap.is_set = False

    async def calm(self, nodes: list[SimNode]) -> None:
        """See Workload."""
        self._is_calm = True
        self._watchers.calm_down()
        self._releases.calm_down()
        await CallCalm(self, nodes, self._random).check()
        await self._releases.check(nodes)
        await self._watchers.check()
        self.ways.end_all()

    def check_end(self, nodes: list[SimNode]) -> None:
        """All was judged when it happened; the catalogs must be sound."""
        for node in nodes:
            self.operators.demand_sound(replica_of(node))
            demand_one_spelling(replica_of(node).catalog, self.caller.judge)

    # -- instances

    async def _live(self, target: Target) -> None:
        command = target.registration()
        while await self.ways.write(self.caller.some_node(), command) is not Code.OK:
            await asyncio.sleep(RETRY_S)
        while not self._is_calm:
            await asyncio.sleep(target.spell_s())
            if not self._is_calm:
                target.change(target.next_mood())

    async def _check(self) -> None:
        """Let leaders hear of passed checks, as their health monitors would."""
        while True:
            await asyncio.sleep(CHECKS_EACH_S)
            target = self._random.choice(self.targets)
            for node in self.caller.nodes:
                if node.serving and target.call().outcome == "success":
                    await self.ways.ask(node, self._passed(target))

    def _passed(self, target: Target):  # type: ignore[no-untyped-def]
        async def ask(replica: CallReplica, deadline_s: float) -> None:
            if replica.is_leading:
                self.ways.call_judge.check_passed(target.key)
                replica.routing.outliers.passed(stored(replica.catalog, target.key))

        return ask

    # -- clients

    async def _call_on(self, reporter: str) -> None:
        while True:
            await asyncio.sleep(self._random.expovariate(1 / GAP_S))
            if not self.calls:
                continue
            name, node = self._random.choice(self.names), self._some_home()
            if self._random.random() < BY_SUM:
                await self._call_by_list(node, name, reporter)
            else:
                await self._call_by_pick(node, name, reporter)

    def _some_home(self) -> SimNode:
        node = self._random.choice(self._homes)
        return node if node.serving else self.caller.some_node()

    async def _call_by_pick(
        self, node: SimNode, name: ServiceName, reporter: str
    ) -> None:
        random = self._random
        if random.random() < AHEAD:
            wanted = random.choice([t for t in self.targets if t.key[0] == name])
            pick = await self.ways.permit_ahead(node, name, wanted.address)
        else:
            pick = await self.ways.pick(node, name, random.choice(LEASES_MS))
        if pick is None:
            return
        target = self._by_key[canonical(pick.key)]
        fate = target.call()
        await asyncio.sleep(fate.takes_s)
        if random.random() < NEVER:
            return
        report = _report_of(fate, pick.pick, target)
        for _ in range(2 if random.random() < TWICE else 1):
            told = self.caller.some_node() if random.random() < ELSEWHERE else node
            await self.ways.report(told, report, reporter, pick)

    async def _call_by_list(
        self, node: SimNode, name: ServiceName, reporter: str
    ) -> None:
        """Call one that is listed a few times, and report the sum."""

        async def look(replica: CallReplica, deadline_s: float) -> list[Target]:
            view = replica.catalog.service(name)
            listed = () if view is None else view.listed
            keys = [
                (i.registration.name, i.registration.host, i.registration.port)
                for i in listed
            ]
            return [self._by_key[canonical(key)] for key in keys]

        listed = await self.ways.ask(node, look)
        if not listed:
            return
        target = self._random.choice(listed)
        fates = [target.call() for _ in range(self._random.randint(1, 4))]
        takes_s = max(fate.takes_s for fate in fates)
        await asyncio.sleep(takes_s)
        report = _sum_of(fates, target, takes_s)
        await self.ways.report(
            self.caller.some_node(), report, reporter, _by_list(target)
        )


def _by_list(target: Target) -> Pick:
    """Return what a call without a pick is."""
    return Pick("", "", target.key, 0, False, False, 0.0)


def _report_of(fate: Fate, pick: str, target: Target) -> Report:
    """Tell of one call: by its pick, if it had a lease."""
    service, instance = ("", "") if pick else (target.key[0], target.address)
    return Report(
        pick=pick,
        service=service,
        instance=instance,
        outcome=fate.outcome,
        status=fate.status,
        latency_ms=fate.takes_s * 1000,
    )


def _sum_of(fates: list[Fate], target: Target, takes_s: float) -> Report:
    def count(outcome: str) -> int:
        return sum(fate.outcome == outcome for fate in fates)

    return Report(
        service=target.key[0],
        instance=target.address,
        ok=count("success"),
        error=count("error"),
        timeout=count("timeout"),
        connect_error=count("connect_error"),
        slow=sum(f.failed for f in fates if f.outcome == "success"),
        window_ms=int(takes_s * 1000),
    )
