"""A third of 30,000 instances begin to hang at once.

The instances and the limits are divided by ``SCALE``, which leaves all times the same.
"""

import asyncio
from contextlib import asynccontextmanager
from random import Random

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from registry.health import monitor, second_opinion
from registry.health.leases.check_plan import CheckSettings
from registry.health.scheduler import MAX_AT_ONCE
from registry.model import NamedCheck, Status
from registry.node.leader_duties import Duties
from registry.ports import ProbeResult
from registry.state.catalog.machine import Listener
from tests.support.catalog_driver import unlisten
from tests.support.simulation.virtual import virtually
from tests.unit.registry.health.world import World

pytestmark = pytest.mark.slow

SCALE = 128
PORTS = range(1, 1 + 30_000 // SCALE)
ZONE = frozenset(PORTS[::3])
SETTINGS = CheckSettings(interval_s=10.0, timeout_s=2.0)
STRICT = NamedCheck(id="c", path="/", interval_seconds=10.0, failures=1)
TIMED_OUT = ProbeResult(passed=False, cause="timed out after 2 s")

# One instance alone needs up to an interval for each failure, and two time-outs.
each_kind = pytest.mark.parametrize(
    ("fields", "alone_s"),
    [({}, 34.0), ({"checks": (STRICT,)}, 14.0)],
    ids=["plain", "strict"],
)


@pytest.fixture(autouse=True)
def scaled_limits(monkeypatch):
    least_open = second_opinion.LEAST_OPEN // SCALE
    monkeypatch.setattr(second_opinion, "LEAST_OPEN", least_open)
    monkeypatch.setattr(monitor, "BASE_AT_ONCE", monitor.BASE_AT_ONCE // SCALE)


class Platform(World, Listener):
    """Its leader also ends leases."""

    def __init__(self):
        room = MAX_AT_ONCE // SCALE
        super().__init__(
            others=("b", "c"),
            settings=SETTINGS,
            random=Random(1).random,
            max_at_once=room,
        )
        self.duties = Duties(self.context, self.prober, SETTINGS, room)
        self.monitor = self.duties.monitor
        self.unlisted, self.ever_unlisted = set(), set()
        self.max_lag_s = 0.0

    def restored(self):
        pass

    def instances_changed(self, keys):
        for key in keys:
            if self.instance(key[2]).status is Status.HEALTHY:
                self.unlisted.discard(key[2])
            else:
                self.unlisted.add(key[2])
                self.ever_unlisted.add(key[2])

    @asynccontextmanager
    async def running(self, ttl_seconds=300.0, **fields):
        for port in PORTS:
            await self.register(port, ttl_seconds=ttl_seconds, **fields)
        self.context.listen(self)
        self._duties, self._leading = {}, []
        self.duties.add_to(self._duties.__setitem__)
        parts = (self.duties, *self.givers.values())
        self._tasks = [asyncio.create_task(part.run()) for part in parts]
        await self.elect()
        await self.watch(11.0)
        yield self
        assert not self.observer.task_failures

    async def elect(self):
        """Begin a leadership that knows nothing of the former one."""
        for task in self._leading:
            task.cancel()
        await asyncio.sleep(1.0)
        runs = (self._duties["health"], self._duties["leases"])
        self._leading = [asyncio.create_task(run()) for run in runs]

    def hang(self, at="abc"):
        for name in at:
            prober = self.probers.get(name, self.prober)
            prober.answers = dict.fromkeys(ZONE, TIMED_OUT)
            prober.delays_s = dict.fromkeys(ZONE, SETTINGS.timeout_s)

    def recover(self):
        for prober in (self.prober, *self.probers.values()):
            prober.answers, prober.delays_s = {}, {}

    async def watch(self, seconds):
        for _ in range(round(4 * seconds)):
            await asyncio.sleep(0.25)
            lag_s = self.monitor.counters()["registry_health_check_lag_seconds"]
            self.max_lag_s = max(self.max_lag_s, lag_s)
            assert self.duties.problems() == ()

    def probed_by(self, name):
        return {port for _, port in self.probers[name].asked}


@each_kind
@virtually
async def test_zone_leaves_and_returns_without_delaying_any_check(fields, alone_s):
    async with Platform().running(**fields) as p:
        p.hang()
        await p.watch(alone_s + 1.0)
        assert p.unlisted == p.probed_by("b") == p.probed_by("c") == ZONE
        await p.watch(10.0)
        p.recover()
        await p.watch(10.5)

    assert (p.unlisted, p.ever_unlisted) == (set(), ZONE)
    assert p.max_lag_s < 0.5


@each_kind
@virtually
async def test_new_leader_unlists_the_zone_in_twice_the_time(fields, alone_s):
    async with Platform().running(**fields) as p:
        p.hang()
        await p.watch(alone_s - 10.0)  # Until just before the first verdict.
        p.members = ("a", "b")
        await p.elect()
        await p.watch(alone_s + 5.0)

    assert p.unlisted == p.ever_unlisted == p.probed_by("b") == ZONE


@each_kind
@virtually
async def test_short_leases_outlast_leaders_that_are_cut_off(fields, alone_s):
    async with Platform().running(ttl_seconds=1.0, **fields) as p:
        p.hang(at="a")
        await p.watch(alone_s - 12.0)  # The others have not been asked yet.
        await p.elect()
        await p.watch(50.0)

    assert p.ever_unlisted == set()


@virtually
async def test_short_pause_of_the_leader_costs_a_time_out_and_no_interval():
    async with Platform().running() as p:
        p.hang()
        await p.watch(11.0)
        missed = replace(TIMED_OUT, is_inconclusive=True, stood_still=True)
        p.prober.answers = dict.fromkeys(ZONE, missed)
        await p.watch(0.5)
        p.hang()
        await p.watch(25.0)

    assert p.unlisted == ZONE


@virtually
async def test_short_leases_of_a_lost_zone_are_no_mass_expiry():
    async with Platform().running(ttl_seconds=1.0) as p:
        p.hang()
        await p.watch(50.0)

    assert p.unlisted == p.ever_unlisted == ZONE
    assert all(p.machine.catalog.lease(f"id-{port}").expired for port in ZONE)


@pytest.mark.parametrize("is_older", [False, True])
@virtually
async def test_replica_with_little_room_is_asked_no_more_than_it_answers(is_older):
    p = Platform()
    unlisten(p.machine, p.givers["c"])
    p.givers["c"] = p.giver("c", max_probes=1)
    if is_older:
        opined = p.monitor.opined
        p.monitor.opined = lambda at, one: opined(
            at, replace(one, max_open=UNSET) if one.replica == "c" else one
        )
    async with p.running(checks=(STRICT,)):
        p.hang()
        await p.watch(90.0)

    assert p.unlisted == p.probed_by("c") == ZONE


@virtually
async def test_little_spare_memory_means_fewer_probes_at_once_but_all_opinions():
    async with Platform().running() as p:
        p.duties.limit_memory(1)
        p.givers["b"].limit_memory(1)
        p.hang()
        await asyncio.sleep(150.0)

    assert p.prober.max_under_way == monitor.BASE_AT_ONCE + 1
    assert p.probers["b"].max_under_way == second_opinion.LEAST_OPEN + 1
    assert p.unlisted == p.probed_by("b") == ZONE
