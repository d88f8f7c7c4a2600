"""A new container has time to pass its first check."""

import asyncio
from itertools import count

import pytest

from registry.model import Check, Copy, Status
from registry.state.catalog.commands import EndCopies, Register, ReportSync, SyncReport
from registry.state.catalog.syncs.syncs import START_S
from tests.support.simulation.virtual import virtually
from tests.unit.registry.health.world import HOST, REFUSED, World


class Engine(World):
    """The container's port is closed at first."""

    def __init__(self, kind="docker", **options):
        super().__init__(**options)
        self._report = SyncReport(kind=kind, holder="1", ttl_seconds=3600.0)
        self._steps = count(1)
        for prober in (self.prober, *self.probers.values()):
            prober.answers[80] = REFUSED

    async def start(self):
        at_ms = self.clock.wall_ms()
        report = ReportSync(name="s", report=self._report, expected=0, at_ms=at_ms)
        self._term = (await self.propose(report)).outcome.generation
        await self.put()

    async def put(self, trouble=""):
        checked = {"check": Check(kind="tcp"), "initial_status": Status.STARTING}
        command = Register(
            "web", HOST, 80, service_id="id-80", ttl_seconds=0.0, is_separate=True,
            copy=Copy("s", "c", trouble, trouble), **self._stamp(),
            **({} if trouble else checked),
        )  # fmt: skip
        await self.propose(command)

    async def crash(self):
        await self.propose(
            EndCopies(name="s", service_ids=("id-80",), crashed="1", **self._stamp())
        )

    def _stamp(self):
        return {"fence": (self._term, next(self._steps)), "at_ms": self.clock.wall_ms()}

    async def after(self, seconds):
        await asyncio.sleep(seconds)
        is_down = "web" in self.machine.catalog.outages.down
        return "down" if is_down else self.instance().status.value


@virtually
async def test_it_is_listed_as_soon_as_it_passes_and_then_fails_as_usual():
    engine = Engine(others=("b", "c"))
    async with engine.leading():
        await engine.start()
        assert await engine.after(70) == "starting"
        assert engine.commands("suspect") == 3
        del engine.prober.answers[80]
        assert await engine.after(1.5) == "healthy"
        engine.prober.answers[80] = REFUSED
        assert await engine.after(35) == "down"


@virtually
async def test_its_time_ends_as_that_of_a_pod_even_under_a_new_leader():
    engine = Engine()
    await engine.start()
    await asyncio.sleep(START_S - 20)
    async with engine.leading():
        assert await engine.after(19) == "starting"
        assert await engine.after(3) == "down"


@virtually
async def test_it_is_listed_if_only_the_leader_cannot_reach_it():
    engine = Engine(others=("b", "c"))
    async with engine.leading():
        await engine.start()
        await asyncio.sleep(10)
        for prober in engine.probers.values():
            prober.answers.clear()
        assert await engine.after(30) == "healthy"


@pytest.mark.parametrize("past", ["crash", "pause", "own registration"])
@virtually
async def test_a_container_that_is_not_new_is_down_at_once(past):
    engine = Engine()
    async with engine.leading():
        await engine.start()
        if past == "own registration":
            await engine.register(name="web", service_id="id-1")
            await engine.deregister(1)
        else:
            await (engine.crash() if past == "crash" else engine.put("paused"))
            await engine.put()
        assert await engine.after(5) == "down"


@virtually
async def test_a_copy_from_a_file_gets_no_time():
    engine = Engine("files")
    async with engine.leading():
        await engine.start()
        assert await engine.after(5) == "down"
