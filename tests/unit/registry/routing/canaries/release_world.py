"""The service `shop`, its releases and the leader's duty, on a clock of the test."""

from registry.model import ServiceName
from registry.routing.canaries.keeper import planner_of
from registry.routing.policies.document import full
from registry.routing.policies.policies import parsed
from registry.selection.destinations import taker
from registry.selection.lookups import callee_in, destinations_in
from registry.selection.shares import shares_of
from registry.state.catalog.commands import SetPolicy
from tests.support.api.use_cases import UseCases

SHOP = ServiceName("shop")
STRATEGY = "round_robin"


class Shop:
    def __init__(self):
        self.cases = UseCases()
        self.catalog = self.cases.context.catalog
        self.clock = self.cases.fake_clock
        self.ids = {}
        self._port = 0

    async def start(self, *versions, **fields):
        for version in versions:
            self._port += 1
            found = await self.cases.register(
                SHOP, self._port, version=version, **fields
            )
            self.ids.setdefault(version, []).append(found)

    async def stop(self, version, count=None):
        for service_id in self.ids[version][:count]:
            self.ids[version].remove(service_id)
            await self.cases.registrar.deregister(
                service_id, deadline_s=self.cases.now_s
            )

    async def write(self, document):
        await self._set(parsed(document, SHOP), None)

    async def share(self, version, pct):
        await self._carry_out(self._planner().share(version, pct, self.clock.wall_ms()))

    async def promote(self, version=None):
        await self._carry_out(self._planner().promote(version, self.clock.wall_ms()))

    async def roll_back(self, version=None, **how):
        await self._carry_out(
            self._planner().roll_back(version, self.clock.wall_ms(), **how)
        )

    async def wait(self, seconds=0):
        """Let the leader look before and after this time."""
        await self.cases.routing.splits.look()
        self.clock.advance(seconds)
        await self.cases.routing.splits.look()

    @property
    def policy(self):
        return self.catalog.policies.in_force(SHOP)

    @property
    def shares(self):
        found = destinations_in(self.catalog, callee_in(self.catalog, SHOP))
        return shares_of(taker(found), STRATEGY)

    def _planner(self):
        return planner_of(self.cases.context, SHOP, STRATEGY)

    async def _carry_out(self, plan):
        if plan is not None:
            # A client must be able to send back what it has read.
            assert parsed(full(plan.policy), SHOP) == plan.policy
            await self._set(*plan)

    async def _set(self, policy, release):
        at_ms = self.clock.wall_ms()
        await self.cases.propose(
            SetPolicy(name=SHOP, policy=policy, at_ms=at_ms, release=release)
        )


async def shop_with(*versions):
    shop = Shop()
    await shop.start(*versions)
    return shop


def split(**pcts):
    shares = [{"subset": {"version": v}, "pct": pct} for v, pct in pcts.items()]
    return {"routes": [{"split": shares}]}
