"""After random events, each status becomes what most replicas see."""

import asyncio
from random import Random

import pytest

from registry.model import Check, ServiceId, ServiceName, Status
from registry.ports import ProbeResult
from registry.state.catalog.commands import (
    Deregister,
    Expire,
    Expiry,
    Key,
    Register,
    Renew,
)
from tests.support.examples import examples
from tests.support.oracles import catalog_invariants
from tests.support.simulation.virtual import virtually
from tests.unit.registry.health.world import BROKEN, HOST, PASSED, REFUSED, World

TIMED_OUT = ProbeResult(passed=False, cause="timed out")
KEY: Key = (ServiceName("web"), HOST, 80)
IDS = tuple(map(ServiceId, ("x", "y", "z")))
CHECKS = (
    None,
    Check(path="/"),
    Check(path="/", interval_seconds=1.0, successes=3),
    Check(path="/", interval_seconds=600.0),
)
GAPS_S = (0.0, 0.01, 0.5, 3.0, 40.0, 400.0)
SEEDS = examples(12)
# Six of the longest intervals, and some questions to the others.
SETTLED_S = 3_700.0


class Life:
    """Three registrations behind one address, and three replicas that probe it."""

    def __init__(self, random: Random) -> None:
        self.world = World(others=("b", "c"), random=random.random)
        self._random = random

    def answer(self, result: ProbeResult, *replicas: str) -> None:
        """Have the address answer these replicas like this, or all."""
        probers = {"a": self.world.prober, **self.world.probers}
        for name in replicas or probers:
            probers[name].answers[80] = result

    async def befall(self) -> None:
        """Let one thing happen."""
        world, choice = self.world, self._random.choice
        service_id, at_ms = choice(IDS), world.clock.wall_ms()
        what = choice(("register", "deregister", "expire", "renew", "all", "one"))
        lease = world.machine.catalog.lease(service_id)
        if what == "register":
            check = choice(CHECKS)
            starts = check is not None and choice((True, False))
            command = Register(
                service_id=service_id,
                name=KEY[0],
                host=HOST,
                port=80,
                at_ms=at_ms,
                ttl_seconds=300.0,
                check=check,
                initial_status=Status.STARTING if starts else Status.HEALTHY,
            )
            await world.propose(command)
        elif what == "deregister":
            await world.propose(Deregister(service_id=service_id, at_ms=at_ms))
        elif what == "renew":
            await world.propose(Renew(service_ids=(service_id,), at_ms=at_ms))
        elif what == "expire" and lease is not None:
            generation = lease.registration.generation
            item = Expiry(service_id, generation, lease.renewed_at, 300.0)
            await world.propose(Expire(items=(item,), at_ms=at_ms))
        else:
            some = () if what == "all" else (choice(world.members),)
            self.answer(choice((PASSED, REFUSED, BROKEN, TIMED_OUT)), *some)
        catalog_invariants.check(world.machine.state)


async def _settled(life: Life, random: Random, end: str) -> Life:
    """Live for a while under some leaders, then come to rest under one more."""
    for _ in range(random.randint(1, 4)):
        async with life.world.leading():
            for _ in range(random.randint(1, 8)):
                await asyncio.sleep(random.choice(GAPS_S))
                await life.befall()
    life.answer(REFUSED if end == "all fail" else PASSED)
    if end == "the leader alone fails":
        life.answer(TIMED_OUT, "a")
    async with life.world.leading():
        await asyncio.sleep(SETTLED_S)
    return life


@pytest.mark.parametrize("end", ["all pass", "all fail", "the leader alone fails"])
def test_status_converges_to_what_most_replicas_see(end: str) -> None:
    @virtually
    async def live() -> None:
        life = await _settled(Life(random), random, end)
        catalog = life.world.machine.catalog
        slot = catalog.instances.slot(KEY)
        newest = None if slot is None else catalog.registration(slot.ids[-1])
        if slot is not None and newest is not None:
            is_down = end == "all fail" and newest.probed is not None
            expected = Status.UNHEALTHY if is_down else Status.HEALTHY
            assert slot.status is expected, (seed, slot)

    for seed in range(SEEDS):
        random = Random(seed)
        live()
