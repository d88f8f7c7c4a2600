"""How operators list, force and reset breakers."""

import asyncio

import msgspec
import pytest

from bench.fakes.clock import tiny_budget
from registry.errors import (
    BreakerChanged,
    NoLeader,
    OutcomeUnknown,
    UnknownInstance,
    UnknownService,
)
from registry.limits.budgets.pacer import SLICE
from registry.model import Breaker, BreakerState, ServiceId, ServiceName
from registry.routing.breakers.control import (
    TRIES,
    BreakerAction,
    BreakerControl,
    BreakerWanted,
    Order,
    Ordered,
)
from registry.state.catalog.commands import AnyCommand, Deregister, SetBreaker
from tests.support.api.use_cases import UseCases
from tests.support.registrations import register_command

WEB = ServiceName("web")
ADDRESS = "10.0.0.1:80"
OPEN = Order(BreakerAction.FORCE_OPEN, "it burns", 60.0)
CLOSED = Order(BreakerAction.FORCE_CLOSED, "trust me")
RESET = Order(BreakerAction.RESET)


class World:
    """One replica with an instance of web."""

    def __init__(self) -> None:
        self.cases = UseCases()
        self.breakers = BreakerControl(self.cases.context)

    def apply(self, command: AnyCommand) -> None:
        """Apply a command of another replica."""
        position = self.cases.consensus.skip() << 8
        self.cases.machine.apply(position, msgspec.msgpack.encode(command))

    async def order(self, order: Order, instance: str = ADDRESS) -> Ordered:
        now_s = self.cases.now_s
        return await self.breakers.order(WEB, instance, order, deadline_s=now_s)

    def breaker(self, port: int = 80) -> Breaker | None:
        shown = self.cases.machine.catalog.shown((WEB, "10.0.0.1", port))
        assert shown is not None
        return shown.breaker

    def verdict(self, state: BreakerState, port: int = 80) -> SetBreaker:
        """Return a transition that the leader would propose now."""
        shown = self.cases.machine.catalog.shown((WEB, "10.0.0.1", port))
        assert shown is not None
        return SetBreaker(
            key=(WEB, "10.0.0.1", port),
            generation=shown.registration.generation,
            epoch=0 if shown.breaker is None else shown.breaker.epoch,
            state=state,
            cause="failure rate",
            ejections=2,
            open_ms=5_000,
            at_ms=1_000,
        )

    def open_by_judge(self, port: int) -> None:
        """Register an instance, and make its breaker half open."""
        self.apply(register_command(f"by-judge-{port}", port=port, ttl_seconds=0.0))
        self.apply(self.verdict(BreakerState.HALF_OPEN, port))


def a_world() -> World:
    """Return a world with one instance, id-1."""
    made = World()
    made.apply(register_command("id-1", port=80, ttl_seconds=0.0))
    return made


@pytest.fixture
def world() -> World:
    """Return a world with one instance, id-1."""
    return a_world()


async def test_forcing_open_stores_the_reason_and_the_time_limit(
    world: World,
) -> None:
    done = await world.order(OPEN)

    breaker = world.breaker()
    assert breaker == done.instance.breaker
    assert breaker == Breaker(
        BreakerState.FORCED_OPEN,
        "forced open: it burns",
        world.cases.clock.wall_ms(),
        epoch=2 << 8,
        limit_ms=60_000,
    )
    assert done.index == 2


async def test_forcing_closed_disables_it_and_keeps_its_ejections(world: World) -> None:
    await world.cases.propose(world.verdict(BreakerState.HALF_OPEN))

    await world.order(CLOSED)

    breaker = world.breaker()
    assert breaker is not None
    assert (breaker.state, breaker.cause) == (
        BreakerState.DISABLED,
        "forced closed: trust me",
    )
    assert (breaker.ejections, breaker.open_ms, breaker.limit_ms) == (2, 0, 0)


async def test_a_reset_clears_the_ejections(world: World) -> None:
    await world.cases.propose(world.verdict(BreakerState.HALF_OPEN))
    await world.order(Order(BreakerAction.RESET, "mended", limit_seconds=60.0))

    breaker = world.breaker()
    assert breaker is not None
    assert (breaker.state, breaker.cause) == (BreakerState.CLOSED, "reset: mended")
    assert (breaker.ejections, breaker.limit_ms) == (0, 0)


async def test_resetting_a_closed_breaker_writes_nothing(world: World) -> None:
    await world.order(RESET)
    assert world.breaker() is None
    await world.order(OPEN)
    await world.order(RESET)
    proposed = len(world.cases.consensus.proposed)

    again = await world.order(RESET)

    assert len(world.cases.consensus.proposed) == proposed
    assert again.index == world.cases.machine.catalog.index


async def test_a_reset_clears_the_ejections_of_a_closed_breaker(world: World) -> None:
    await world.cases.propose(world.verdict(BreakerState.CLOSED))
    await world.order(RESET)

    breaker = world.breaker()
    assert breaker is not None
    assert breaker.ejections == 0


async def test_a_repeated_order_replaces_the_reason_and_the_time_limit(
    world: World,
) -> None:
    await world.order(OPEN)
    await world.order(Order(BreakerAction.FORCE_OPEN, "it still burns", 120.0))

    breaker = world.breaker()
    assert breaker is not None
    assert (breaker.cause, breaker.limit_ms) == ("forced open: it still burns", 120_000)


@pytest.mark.parametrize("instance", ["id-1", ADDRESS, "[::FFFF:10.0.0.1]:80"])
async def test_an_instance_is_named_by_id_or_address(
    world: World, instance: str
) -> None:
    done = await world.order(OPEN, instance)

    assert done.instance.registration.service_id == "id-1"


@pytest.mark.parametrize(
    "instance",
    ["id-2", "10.0.0.1:81", "10.0.0.1", "10.0.0.1:", "10.0.0.1:+80", f":{'8' * 9000}"],
)
async def test_an_unknown_instance_is_refused(world: World, instance: str) -> None:
    with pytest.raises(UnknownInstance):
        await world.order(OPEN, instance)


async def test_an_unknown_service_is_refused(world: World) -> None:
    for instance in ("id-1", ADDRESS):
        with pytest.raises(UnknownService):
            await world.breakers.order(
                ServiceName("api"), instance, OPEN, deadline_s=world.cases.now_s
            )


class Meddler:
    """A leader that changes the breaker first, so many times."""

    def __init__(self, world: World, times: int) -> None:
        self._world = world
        self._left = times

    def __call__(self) -> None:
        """Change the breaker just before a command is proposed."""
        if self._left:
            self._left -= 1
            self._world.apply(self._world.verdict(BreakerState.HALF_OPEN))


async def test_an_order_is_repeated_if_the_breaker_changes_meanwhile(
    world: World,
) -> None:
    world.cases.proposals.before_each = Meddler(world, TRIES - 1)

    await world.order(OPEN)

    breaker = world.breaker()
    assert breaker is not None
    assert breaker.state is BreakerState.FORCED_OPEN


async def test_an_order_fails_if_the_breaker_keeps_changing(world: World) -> None:
    world.cases.proposals.before_each = Meddler(world, TRIES)

    with pytest.raises(BreakerChanged):
        await world.order(OPEN)


async def test_an_instance_that_ends_meanwhile_is_refused(world: World) -> None:
    def leave() -> None:
        world.apply(Deregister(service_id=ServiceId("id-1"), at_ms=0))

    world.cases.proposals.before_each = leave

    with pytest.raises(UnknownInstance):
        await world.order(OPEN)


async def test_a_lost_answer_says_that_a_retry_is_safe(world: World) -> None:
    world.cases.consensus.loses_answers = True
    with pytest.raises(OutcomeUnknown, match="a retry is safe"):
        await world.order(OPEN)

    world.cases.consensus.has_leader = False
    with pytest.raises(NoLeader):
        await world.order(OPEN)


async def listed(world: World, wanted: BreakerWanted) -> list[int]:
    """Return the ports of what is listed."""
    answer = await world.breakers.listed(wanted)
    return [i.registration.port for i in answer.instances]


async def test_breakers_that_are_not_closed_are_listed_by_name_and_address(
    world: World,
) -> None:
    for port in (83, 81, 82):
        await world.cases.register(port=port, service_id=f"p-{port}")
        await world.order(OPEN, f"10.0.0.1:{port}")
    await world.cases.register("api", 99, service_id="api-1")
    await world.order(RESET, "10.0.0.1:82")
    await world.order(CLOSED)

    assert await listed(world, BreakerWanted()) == [80, 81, 83]
    assert await listed(world, BreakerWanted(every=True)) == [80, 81, 82, 83]
    forced = BreakerWanted(state=BreakerState.FORCED_OPEN)
    assert await listed(world, forced) == [81, 83]
    assert await listed(world, BreakerWanted(state=BreakerState.CLOSED)) == [82]
    assert await listed(world, BreakerWanted(service="api")) == []
    assert await listed(world, BreakerWanted(service="web", limit=1)) == [80]


async def test_each_breaker_is_on_one_page(world: World) -> None:
    ports = range(1, 31)
    for port in reversed(ports):
        await world.cases.register(port=port, service_id=f"p-{port}")
        await world.order(OPEN, f"10.0.0.1:{port}")
    found: list[int] = []
    after = None
    for _ in range(4):
        answer = await world.breakers.listed(BreakerWanted(after=after, limit=10))
        found += [i.registration.port for i in answer.instances]
        after = answer.next
        if after is None:
            break

    assert found == list(ports)
    assert after is None


async def test_a_long_list_does_not_block_the_loop(world: World) -> None:
    for port in range(10 * SLICE, 0, -1):
        world.open_by_judge(port)
    turns = 0

    async def others() -> None:
        nonlocal turns
        while True:
            turns += 1
            await asyncio.sleep(0)

    task = asyncio.create_task(others())
    with tiny_budget():
        ports = await listed(world, BreakerWanted(limit=2))
    task.cancel()

    assert ports == [1, 2]
    assert turns >= 2


async def test_a_breaker_ends_with_its_instance(world: World) -> None:
    await world.order(OPEN)
    await world.cases.registrar.deregister(
        ServiceId("id-1"), deadline_s=world.cases.now_s
    )

    assert await listed(world, BreakerWanted(every=True)) == []
