"""The final state after all faults are over and services stay as they are.

Some instances fail at every call, the rest are fine: the bad ones must be cut off, as
many as the policy allows, and stay so. If the first round has no trial call, an
instance returns on probation, and must be cut off again. Then all are fine: all must
come back, and soon nothing more is written. Then a single caller of one replica must
close a breaker early in its first round. In the end there are no calls, and nothing is
in flight.
"""

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial
from random import Random
from typing import TYPE_CHECKING

from cluster.config import Timing
from registry.model import CUT_OFF, Breaker, BreakerState, Status
from registry.routing.outcomes.reports import Report
from registry.state.catalog.causes.cause_texts import BreakerCause
from registry.state.catalog.commands import AnyCommand, SetPolicy, Undrain
from registry.state.catalog.outcomes import Code
from registry.state.catalog.policies.policy import BreakerSettings, Policy
from registry.support.names.addresses import canonical_host
from tests.programs.simulation.call_judge import BY_HAND
from tests.programs.simulation.call_replica import CallReplica
from tests.programs.simulation.call_targets import TRIPS, Mood, Target, draw_calm_policy
from tests.programs.simulation.spellings import stored
from tests.support.simulation.node import SimNode

if TYPE_CHECKING:
    from tests.programs.simulation.call_clients import CallWorkload

RETRY_S, POLL_S = 0.2, 0.1
# By then each instance was called often enough.
CALLS_S = 2.5
# A report is in the log, and what follows from it is applied everywhere.
TOLD_S = 1.5
# So late it is asked for again, what was refused for the limit.
REFUSED_S = 8.0
# Of all policies.
WINDOW_S = 2.0
# Calls to those that fail at every call.
UNDER_WAY_S = 0.5
# Deals are repeated so much later than their time is over.
LATE_S = 1.0
STAYS_S, QUIET_S = 1.0, 2.0
LONGEST_LEASE_S = 3.0
# The round of the single caller is long, so that only the first one can be in time.
LONG_ROUND_MS = 60_000


class CallCalm:
    """Judges all replicas in calm weather."""

    def __init__(
        self, workload: CallWorkload, nodes: list[SimNode], random: Random
    ) -> None:
        self._workload = workload
        self._nodes = nodes
        self._random = random
        self._judge = workload.caller.judge
        self._policies: dict[str, Policy] = {}
        timing = workload.caller.conditions.timing
        slowness = timing.append_period_s / Timing().append_period_s
        self._told_s = TOLD_S * slowness

    async def check(self) -> None:
        """Go through all of it, up to the first violation."""
        await self._begin()
        for step in (self._bad_ones_go, self._all_return, self._all_is_quiet):
            if self._judge.violation is None:
                await step()
        self._workload.calls = False
        await asyncio.sleep(LONGEST_LEASE_S + self._told_s)
        if self._judge.violation is None:
            await self._one_caller_closes()
        self._demand_nothing_in_flight()

    async def _begin(self) -> None:
        """Let operators put all in order: no word of theirs is in force any more."""
        await self._workload.operators.finish()
        for name in self._workload.names:
            policy = self._policies[name] = draw_calm_policy(self._random)
            command = SetPolicy(name=name, policy=policy, at_ms=0)
            await self._surely(partial(self._write, command))
        for target in self._workload.targets:
            target.change(Mood.FINE)
            await self._surely(partial(self._write, target.registration()))
            undrain = Undrain(keys=(target.key,), cause="calm", at_ms=0)
            await self._surely(partial(self._write, undrain))
            await self._surely(partial(self._say_healthy, target))
            await self._surely(partial(self._reset, target))

    async def _write(self, command: AnyCommand, node: SimNode) -> Code | None:
        return await self._workload.ways.write(node, command)

    async def _say_healthy(self, target: Target, node: SimNode) -> Code | None:
        operators = self._workload.operators
        return await operators.say_status(node, target, Status.HEALTHY)

    async def _reset(self, target: Target, node: SimNode) -> Code | None:
        closed, cause = BreakerState.CLOSED, f"{BY_HAND}: calm"
        ways = self._workload.ways
        return await ways.set_breaker(node, target.key, closed, cause, 0)

    async def _surely(self, ask: Callable[[SimNode], Awaitable[Code | None]]) -> None:
        done = (Code.OK, Code.UNCHANGED)
        while await ask(self._workload.caller.some_node()) not in done:
            await asyncio.sleep(RETRY_S)

    # -- the bad ones

    async def _bad_ones_go(self) -> None:
        bad = []
        for name in self._workload.names:
            bad += self._random.sample(self._of(name), self._random.choice((1, 1, 2)))
        for target in bad:
            target.change(self._random.choice(TRIPS))
        # What failed before may keep their places until it was tried.
        within_s = CALLS_S + self._told_s + REFUSED_S + self._returns_s()
        untried: set[Target] = set()
        while what := await self._settles(lambda: self._still_in(bad), within_s):
            # Replicas with a slow disk sit a round out. Each instance is excused once.
            returned = set(filter(self._is_on_probation, bad)) - untried
            if not returned:
                self._judge.violated(what)
                return
            untried |= returned
            self._judge.counts["bad instances on probation"] += len(returned)

    def _is_on_probation(self, target: Target) -> bool:
        breakers = (_breaker(_replica_of(node), target) for node in self._nodes)
        return any(one and one.cause == BreakerCause.NOT_TRIED for one in breakers)

    def _returns_s(self) -> float:
        """How long until what is fine is in again: open, then deals until one passes.

        A call that never was reported makes a deal that must be repeated.
        """
        settings = [policy.breaker for policy in self._policies.values()]
        open_s = max(s.open_max_ms * (1 + s.jitter_pct / 100) for s in settings) / 1000
        deal_s = max(s.half_open_timeout_ms for s in settings) / 1000 + LATE_S
        return open_s + 4 * (deal_s + self._told_s)

    def _still_in(self, bad: list[Target]) -> str:
        for node in self._nodes:
            for name in self._workload.names:
                these = [t for t in bad if t.key[0] == name]
                if what := self._still_in_at(node, name, these):
                    return what
        return ""

    def _still_in_at(self, node: SimNode, name: str, bad: list[Target]) -> str:
        replica, all_of = _replica_of(node), self._of(name)
        settings = self._policies[name].breaker
        cut_off = [t for t in bad if _state(replica, t) in CUT_OFF]
        if len(cut_off) < min(len(bad), _most(len(all_of), settings)):
            told = ", ".join(f"{t.address} {_state(replica, t).value}" for t in all_of)
            return (
                f"NOT CUT OFF: {node.node_id}: of {[t.address for t in bad]}, which "
                f"fail at every call, only {len(cut_off)} are: {told}; {settings}"
            )
        view = replica.catalog.service(name)
        listed = () if view is None or view.is_panic else view.listed
        hosts = {canonical_host(instance.registration.host) for instance in listed}
        if hosts & {target.key[1] for target in cut_off}:
            return f"{node.node_id} lists what is cut off: {sorted(hosts)}"
        return ""

    # -- all are fine

    async def _all_return(self) -> None:
        for target in self._workload.targets:
            target.change(Mood.FINE)
        # Until then what failed before may yet cut off instances that had to stay in.
        await asyncio.sleep(UNDER_WAY_S + WINDOW_S + self._told_s)
        if what := await self._settles(self._still_out, self._returns_s()):
            self._judge.violated(what)

    def _still_out(self) -> str:
        for node in self._nodes:
            for target in self._workload.targets:
                state = _state(_replica_of(node), target)
                if state is not BreakerState.CLOSED:
                    return (
                        f"NOT BACK: {node.node_id} shows {target.address} as "
                        f"{state.value}; {self._policies[target.key[0]].breaker}"
                    )
        return ""

    async def _all_is_quiet(self) -> None:
        """Healthy traffic writes nothing."""
        # The last failures left their windows long ago.
        since_s = self._workload.caller.now_s()
        await asyncio.sleep(QUIET_S)
        self._workload.ways.call_judge.demand_quiet(since_s)

    async def _one_caller_closes(self) -> None:
        """The caller's replica may have got no permit, or fewer than must pass."""
        random, ways = self._random, self._workload.ways
        target, permits = random.choice(self._workload.targets), random.randint(1, 3)
        name, home = target.key[0], random.choice(self._nodes)
        settings = BreakerSettings(
            half_open_permits=permits,
            half_open_successes=permits,
            half_open_timeout_ms=LONG_ROUND_MS,
        )
        command = SetPolicy(name=name, policy=Policy(breaker=settings), at_ms=0)
        await self._surely(partial(self._write, command))
        now_s = self._workload.caller.now_s
        opened_s = now_s()
        await self._surely(partial(self._open, target))
        await asyncio.sleep(self._told_s)
        # A replica that has just missed its leader sits the round out with its permits.
        unsteady = {
            node.node_id
            for node in self._nodes
            if _replica_of(node).duties.steady_s() < now_s() - opened_s + LATE_S
        }
        breaker = _breaker(_replica_of(home), target)
        holders = dict(breaker.permits).keys() if breaker else ()
        if home.node_id in unsteady or (holders and unsteady.issuperset(holders)):
            return
        due_s = now_s() + 3 * self._told_s
        while (what := self._still_out()) and now_s() < due_s:
            if pick := await ways.pick(home, name, 0):
                passed = Report(pick=pick.pick, outcome="success")
                await ways.report(home, passed, "the only caller", pick)
            await asyncio.sleep(POLL_S)
        if what:
            self._judge.violated(f"SLOW RETURN: {home.node_id} has a caller; {what}")

    async def _open(self, target: Target, node: SimNode) -> Code | None:
        opened, cause = BreakerState.OPEN, f"{BY_HAND}: for one caller"
        return await self._workload.ways.set_breaker(node, target.key, opened, cause, 0)

    def _demand_nothing_in_flight(self) -> None:
        for node in self._nodes:
            in_flight = _replica_of(node).routing.leases.in_flight
            if in_flight:
                self._judge.violated(
                    f"{node.node_id} counts {in_flight} calls in flight, there are none"
                )

    async def _settles(self, wrong: Callable[[], str], within_s: float) -> str:
        """Wait until nothing is wrong, and it stays so; or return what is wrong."""
        now_s = self._workload.caller.now_s
        began_s, due_s = now_s(), now_s() + within_s
        while (what := wrong()) and now_s() < due_s:
            await asyncio.sleep(POLL_S)
        stays_s = now_s() + STAYS_S
        while not what and now_s() < stays_s:
            await asyncio.sleep(POLL_S)
            what = wrong()
        return what and f"{what}; after {now_s() - began_s:.1f} s of calm"

    def _of(self, name: str) -> list[Target]:
        return [t for t in self._workload.targets if t.key[0] == name]


def _most(healthy: int, settings: BreakerSettings) -> int:
    share = max(1, healthy * settings.max_ejection_pct // 100)
    return max(0, min(share, healthy - settings.min_healthy))


def _replica_of(node: SimNode) -> CallReplica:
    assert isinstance(node.replica, CallReplica)
    return node.replica


def _breaker(replica: CallReplica, target: Target) -> Breaker | None:
    shown = replica.catalog.shown(stored(replica.catalog, target.key))
    return None if shown is None else shown.breaker


def _state(replica: CallReplica, target: Target) -> BreakerState:
    breaker = _breaker(replica, target)
    return BreakerState.CLOSED if breaker is None else breaker.state
