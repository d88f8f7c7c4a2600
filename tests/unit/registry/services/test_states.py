"""The state of a service after each story of its instances."""

import asyncio
from types import SimpleNamespace

import pytest

from registry.catalog.commands import (
    OUTAGES,
    SCHEMA,
    Dependency,
    Deregister,
    Dismiss,
    Expect,
    Lapse,
    NoteCallers,
    NoteLooks,
    SetMaintenance,
)
from registry.catalog.lapsing import Term
from registry.catalog.limits import Limits
from registry.catalog.outcomes import Code
from registry.catalog.policy import Policy, Route, Share, Subset
from registry.health.leases.apply_times import ApplyTimes
from registry.health.leases.lapses import EACH_S, Lapses
from registry.model import BreakerState, Status
from registry.services.callers.traffic import Calls
from registry.services.states.verdict import verdict_of
from tests.support.catalog_driver import T0_MS, CatalogDriver
from tests.support.oracles import catalog_invariants
from tests.support.simulation.virtual import virtually
from tests.unit.registry.services.callers.world import World

V1, V2 = Subset(version="v1"), Subset(version="v2")


class Story(CatalogDriver):
    """Each step is a method, and takes what follows a colon: mostly an instance."""

    now_ms, calls = T0_MS, Calls()

    def tell(self, story):
        for step in story.split():
            verb, *words = step.split(":")
            getattr(self, f"_{verb}")(*words)
            catalog_invariants.check(self.machine.state)
        return self

    def verdict(self):
        return verdict_of(
            self.catalog, SimpleNamespace(failed=lambda _: self.calls), "web"
        )

    def said(self):
        verdict = self.verdict()
        return " ".join([verdict.health, *(one.code for one in verdict.problems)])

    def _up(self, one="a", **more):
        self.register(one, host=one, at_ms=self.now_ms, **{"version": "v2"} | more)

    def _starting(self, one="a"):
        self._up(one, initial_status=Status.STARTING)

    def _v1(self, one):
        self._up(one, version="v1")

    def _declaring(self, number, one="a"):
        self._up(one, metadata={"registry-expect": number})

    def _leave(self, one="a"):
        self.deregister(one, at_ms=self.now_ms)

    def _expire(self, one="a"):
        self.expire(one, at_ms=self.now_ms)

    def _crash(self, one="a"):
        self.apply(Deregister(service_id=one, crashed="code 3", at_ms=self.now_ms))

    def _fail(self, one="a"):
        self.checked(one, Status.UNHEALTHY, "check_failed: 503", at_ms=self.now_ms)

    def _pass(self, one="a"):
        self.checked(one, Status.HEALTHY, "check_passed", at_ms=self.now_ms)

    def _drain(self, one="a"):
        self.drain(("web", one, 8500))

    def _undrain(self, one="a"):
        self.undrain(("web", one, 8500))

    def _maintain(self, one="a"):
        self.apply(SetMaintenance(service_id=one, is_on=True, reason="disk", at_ms=1))

    def _open(self, one="a"):
        self.set_breaker(("web", one, 8500), BreakerState.OPEN)

    def _force(self, one="a"):
        self.set_breaker(("web", one, 8500), BreakerState.FORCED_OPEN)

    def _look(self, times="1"):
        for _ in range(int(times)):
            self.apply(NoteLooks(looks=(("web", self.index),), at_ms=self.now_ms))

    def _watch(self):
        caller = Dependency(("web", "itself", "proxy"), "", ("watch",), 1)
        self.apply(
            NoteCallers(
                replica="a", expected=0, steady_ms=0, dependencies=(caller,),
                missed=(("web", self.index),), at_ms=1,
            )
        )  # fmt: skip

    def _expect(self, number=None):
        self.apply(Expect(name="web", instances=number and int(number), at_ms=1))

    def dismissal(self):
        outage = self.catalog.outages.get("web")
        last = outage.position if outage else self.catalog.setbacks.last_failure("web")
        return Dismiss(name="web", expected=last, at_ms=1)

    def _dismiss(self):
        self.apply(self.dismissal())

    def _after(self, length):
        self.now_ms += 1000 * Term[length.upper()]
        for term in Term:
            if 0 < term <= Term[length.upper()]:
                self.apply(Lapse(term_seconds=term, before=self.position + 1, at_ms=1))

    def _errors(self, errors, total):
        self.calls = Calls(int(total), int(errors))

    def _policy(self, kind):
        routes = {
            "canary": (Route({"beta": "1"}, V1), Route(subset=V2)),
            "split": (Route(split=(Share(V1, 90), Share(V2, 10))),),
        }.get(kind, (Route(subset=V1),))
        self.set_policy("web", Policy(routes=routes, failover=("spare",)))

    def _spare(self):
        self.register("spare", "spare")

    def _restore(self):
        list(self.machine.restore(iter(self.snapshot())))

    def _old(self):
        self.machine.agreed(OUTAGES)

    def _finalize(self):
        self.machine.agreed(SCHEMA)


CRASHING = "up crash up crash up crash"
STORIES = {
    "": "unknown",
    "up": "healthy",
    "starting": "idle",
    "up starting:b drain:b": "healthy",
    "up leave": "idle",
    "up expire": "down lost",
    "up fail": "down unhealthy",
    "up crash dismiss": "dismissed",
    "up fail dismiss": "dismissed",
    # It keeps crashing.
    "up crash up crash up": "healthy",
    CRASHING: "down crashing",
    f"{CRASHING} up": "down crashing",
    f"{CRASHING} restore up": "down crashing",
    f"{CRASHING} up after:minutes": "healthy",
    f"{CRASHING} after:hour up": "down crashing",
    f"{CRASHING} up dismiss": "healthy",
    f"{CRASHING} up leave": "idle",
    "up crash up after:minutes crash up after:minutes crash up": "healthy",
    "up expire up:b expire:b up:c expire:c up:d": "down crashing",
    "up fail pass fail pass fail pass": "down crashing",
    "up fail leave up fail leave up fail leave up": "healthy",
    f"up:b {CRASHING} up": "degraded crashing",
    f"up:b {CRASHING} up after:minutes": "healthy",
    # It has lost some instances.
    "up up:b expire": "degraded lost",
    "up up:b expire restore after:minutes": "degraded lost",
    "up up:b expire after:hour": "healthy",
    "up up:b expire dismiss": "healthy",
    "up up:b expire up:c": "healthy",
    "up up:b expire up": "healthy",
    "up up:b expire leave:b up:b": "degraded lost",
    "up up:b up:c expire expire:b up:d": "degraded lost",
    "up up:b expire expire:b up": "degraded lost",
    "up up:b leave": "healthy",
    "up up:b fail": "degraded unhealthy",
    "up up:b open": "degraded cut_off",
    "up up:b force": "healthy",
    # A deployment kills the old instances.
    "up up:b after:hour up:c expire up:d expire:b": "healthy",
    "up up:b after:hour up:c up:d expire expire:b": "healthy",
    "up up:b after:hour up:c expire expire:b": "degraded lost",
    "up after:hour up:b after:hour expire": "degraded lost",
    "up up:b after:hour up:b expire": "degraded lost",
    # It is switched off on purpose.
    "up drain expire": "idle",
    "up drain crash": "idle",
    "up maintain expire": "idle",
    "up fail maintain": "idle",
    "up fail watch maintain": "down missed",
    "up up:b fail fail:b maintain": "down unhealthy",
    "up drain fail undrain": "down unhealthy",
    "up drain expire watch": "down missed",
    "up up:b drain expire": "healthy",
    "up up:b drain crash:b": "down lost",
    # Looks.
    "up leave look:3": "idle",
    "up leave look:4": "down missed",
    "up leave look:3 restore look": "down missed",
    "up leave look:3 after:hour look": "idle",
    "up leave look:3 up leave look": "idle",
    "up fail look leave": "idle",
    "up fail look:4 leave": "down missed",
    # Expectations.
    "up expect:2": "degraded too_few",
    "up expect:2 expect": "healthy",
    "up up:b expect:2 drain": "degraded too_few",
    "up up:b expect:2 expire": "degraded lost too_few",
    "up up:b expect:1 expire": "healthy",
    "up up:b expect:1 fail": "healthy",
    "expect:1 restore after:week": "degraded too_few",
    "expect:1 dismiss": "dismissed",
    "expect:1 up expire": "down lost",
    "expect:0 up leave watch look:4": "idle",
    "expect:0 up fail": "idle",
    "expect:0 up fail expire": "idle",
    "expect:0 up fail watch": "degraded unhealthy",
    "expect:0 up fail expect": "down unhealthy",
    "expect:0 up expire up expire up expire up": "healthy",
    f"expect:0 {CRASHING}": "degraded crashing",
    "up expire expect:0": "idle",
    "declaring:2": "degraded too_few",
    "declaring:2 expect:1": "healthy",
    "declaring:2 leave restore": "degraded too_few",
    "declaring:2 leave after:hour": "idle",
    "declaring:2 leave up": "healthy",
    "declaring:many": "healthy",
    "declaring:0 expire after:hour watch": "idle",
    "declaring:0 expire after:week": "idle",
    "declaring:0 expire after:week watch": "down missed",
    # Calls and policies.
    "up errors:6:100": "degraded calls_fail",
    "up errors:4:100": "healthy",
    "up errors:2:2": "healthy",
    "up policy:v1": "down unrouted",
    "up policy:v1 v1:b": "healthy",
    "up policy:v1 v1:b fail:b": "down unrouted",
    "up policy:v1 spare": "degraded unrouted",
    "up policy:canary": "degraded unrouted",
    "up policy:split": "healthy",
    "up policy:v1 leave": "idle",
    # The rules of the last release hold until the upgrade is finalized.
    "old up drain expire": "down lost",
    "old up up:b expire finalize": "healthy",
    "old declaring:0 expire finalize": "down lost",
    "old declaring:2": "healthy",
    "old declaring:2 finalize": "degraded too_few",
}


@pytest.mark.parametrize("story", STORIES)
def test_the_state_of_a_service_follows_its_story(story):
    assert Story().tell(story).said() == STORIES[story]


@pytest.mark.parametrize("end", ["expire", "crash", "leave"])
def test_the_end_of_an_instance_in_maintenance_names_the_maintenance(end):
    verdict = Story().tell(f"up maintain {end}").verdict()

    assert verdict.outage.cause == "drained: maintenance: disk"


def test_a_late_dismissal_does_not_hide_the_next_loss():
    story = Story().tell("up up:b up:c expire")
    late = story.dismissal()

    assert story.tell("expire:b").apply(late).code is Code.STALE_GENERATION
    assert story.verdict().tally.lost == 2


def test_an_orderly_deployment_leaves_nothing_that_must_lapse():
    catalog = (
        Story().tell("up up:b starting:c pass:c fail leave fail:b leave:b").catalog
    )

    assert not any(map(catalog.oldest_of, Term))


def test_expectations_are_bounded():
    driver = CatalogDriver(Limits(expectations=1))
    codes = [driver.apply(Expect(name=n, instances=1, at_ms=1)).code for n in "aba"]

    assert codes == [Code.OK, Code.TOO_MANY_EXPECTATIONS, Code.OK]


@virtually
async def test_the_leader_ends_a_loss_after_an_hour_with_one_command():
    world, times = World(), ApplyTimes()
    await world.start()
    await world.a.context.propose(Deregister(service_id="web", crashed="3", at_ms=1))
    times.note(world.catalog.index, world.clock.now_s())
    duty = asyncio.create_task(Lapses(world.a.context, times, world.clock.now_s).run())
    before = len(world.consensus.proposed)

    async def after(seconds):
        world.clock.advance(seconds)
        world.a.clock.advance(seconds)
        await asyncio.sleep(3 * EACH_S)
        return len(world.catalog.setbacks), len(world.consensus.proposed) - before

    assert await after(Term.HOUR - 1) == (1, 1)  # The failure has lapsed.
    assert await after(2) == (0, 2)
    assert await after(Term.WEEK) == (0, 2)
    duty.cancel()
