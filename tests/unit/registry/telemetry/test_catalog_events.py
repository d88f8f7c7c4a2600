"""The leader logs what happens to the catalog, and says when that is safe on disk."""

import asyncio
import io
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from dataclasses import replace

import orjson
import pytest
import structlog
from structlog.testing import capture_logs

from bench.fakes.catalog import AgreedMachine
from bench.fakes.clock import START_WALL_MS, LoopClock
from bench.fakes.consensus import FakeConsensus
from bench.fakes.context import replica_context
from registry.errors import UpgradePending
from registry.model import BreakerState
from registry.state.catalog import event_log
from registry.state.catalog.commands import Register
from registry.state.catalog.event_log import NEVER_SHIPPED, CatalogEvent
from registry.state.catalog.policies.policy import Policy, Retry
from registry.telemetry import catalog_events, logs
from registry.telemetry.catalog_events import (
    MAX_UNSAFE,
    MESSAGES,
    CatalogEventLogger,
    write_event,
)
from tests.support.catalog_driver import KEY, T0_MS, CatalogDriver, OnEvents
from tests.support.fakes.observer import IgnoringObserver
from tests.support.registrations import register_command
from tests.support.simulation.virtual import virtually


class World:
    """A catalog of one replica, and a log that is safe while ``is_safe``."""

    def __init__(self, *, ships: bool = True) -> None:
        self.machine = AgreedMachine()
        clock = LoopClock()
        self.consensus = FakeConsensus(self.machine, clock)
        self.context = replica_context(
            self.machine,
            self.consensus,
            clock,
            IgnoringObserver(),
            view=lambda: replace(self.consensus.view(), cluster_id="cafe"),
        )
        self.proposals = self.context.proposals
        self.ships = ships
        self.is_safe = True
        # Service and event id.
        self.written: list[tuple[str, str]] = []

    @asynccontextmanager
    async def leading(self) -> AsyncIterator[None]:
        """Lead for a while, and end like a killed process."""
        make_safe = self._make_safe if self.ships else None
        events = CatalogEventLogger(self.context, self.machine, make_safe, self._write)
        task = asyncio.create_task(events.run())
        await asyncio.sleep(0.01)
        yield
        task.cancel()
        await asyncio.wait((task,))
        assert task.cancelled()

    async def propose(self, command: Register) -> None:
        await self.proposals.propose(command, deadline_s=LoopClock().now_s())

    @property
    def service_ids(self) -> list[str]:
        return [service_id for service_id, _ in self.written]

    async def _make_safe(self) -> bool:
        return self.is_safe

    def _write(self, event: CatalogEvent, event_id: str) -> None:
        self.written.append((event.transition.service_id, event_id))


@virtually
async def test_events_are_written_at_once_and_dropped_when_they_are_safe() -> None:
    world = World()
    async with world.leading():
        await world.propose(register_command("a", host="host-a", at_ms=START_WALL_MS))
        await asyncio.sleep(0.01)

        assert world.service_ids == ["a"]
        assert len(world.machine.events.entries) == 1
        await asyncio.sleep(1.1)
        assert not world.machine.events.entries


@virtually
async def test_new_leader_writes_unsafe_events_again_under_the_same_id() -> None:
    world = World()
    async with world.leading():
        world.is_safe = False
        await world.propose(register_command("a", host="host-a", at_ms=START_WALL_MS))
        await asyncio.sleep(5.0)
    world.is_safe = True
    async with world.leading():
        await world.propose(register_command("b", host="host-b", at_ms=START_WALL_MS))
        await asyncio.sleep(1.1)

    assert world.service_ids == ["a", "a", "b"]
    assert len(set(world.written)) == 2
    assert not world.machine.events.entries


@virtually
async def test_shipping_starts_when_all_members_know_the_command() -> None:
    world = World()
    world.consensus.refuses = UpgradePending
    async with world.leading():
        await asyncio.sleep(5.0)
        world.consensus.refuses = None
        await world.propose(register_command("a", host="host-a", at_ms=START_WALL_MS))
        await asyncio.sleep(1.1)

        assert world.service_ids == ["a"]
        assert world.machine.events.shipped > NEVER_SHIPPED


@virtually
async def test_without_shipping_events_have_no_id_and_need_no_commands() -> None:
    world = World(ships=False)
    async with world.leading():
        await world.propose(register_command("a", host="host-a", at_ms=START_WALL_MS))
        await asyncio.sleep(5.0)

    assert world.written == [("a", "")]
    assert len(world.consensus.proposed) == 1


@virtually
async def test_many_old_events_are_made_safe_while_they_are_written() -> None:
    world = World()
    async with world.leading():
        world.is_safe = False
    count = MAX_UNSAFE * 2
    for number in range(count):
        await world.propose(
            register_command(str(number), host=f"host-{number}", at_ms=START_WALL_MS)
        )
    world.is_safe = True
    async with world.leading():
        await asyncio.sleep(1.1)

    assert world.service_ids == [str(number) for number in range(count)]
    assert not world.machine.events.entries


@virtually
async def test_events_beyond_the_queue_are_dropped_and_counted_in_the_log() -> None:
    world, events = World(), list[CatalogEvent]()
    async with world.leading():
        (logger,) = world.machine.listeners
        world.machine.listeners = (OnEvents(events.extend),)
        for number in range(5):
            await world.propose(
                register_command(
                    str(number), host=f"host-{number}", at_ms=START_WALL_MS
                )
            )
        with pytest.MonkeyPatch.context() as patch, capture_logs() as lines:
            patch.setattr(catalog_events, "MAX_WAITING", 3)
            logger.applied(world.machine.catalog.index, events)
            await asyncio.sleep(0.01)

    assert world.service_ids == ["2", "3", "4"]
    assert [line["events"] for line in lines] == [2]


@pytest.fixture
def stream() -> Iterator[io.StringIO]:
    """Let this process log into a text."""
    text = io.StringIO()
    logs.configure(level="info", log_format="json", node_id="a", stream=text)
    yield text
    logs.configure(level="warning", stream=io.StringIO())
    structlog.reset_defaults()  # Other tests capture logs in their own way.


def _writing(event_id: str) -> CatalogDriver:
    """Return a catalog whose events are all written to the log."""

    def write(found: list[CatalogEvent]) -> None:
        for event in found:
            write_event(event, event_id)

    driver = CatalogDriver()
    driver.machine.listen(OnEvents(write))
    return driver


def _lines(stream: io.StringIO) -> list[dict[str, object]]:
    assert logs.flush(10.0)
    return [orjson.loads(line) for line in stream.getvalue().splitlines()]


def test_line_has_the_message_and_fields_of_the_earlier_registry(
    stream: io.StringIO,
) -> None:
    driver = _writing("an-id")
    driver.register("x", name="my-service", host="h", port=1)
    (line,) = _lines(stream)

    assert line == {
        "timestamp": "2023-11-14T22:13:20.000Z",
        "level": "info",
        "service": "service-registry",
        "message": "Service registered",
        "node_id": "a",
        "service_id": "x",
        "service_name": "my-service",
        "address": "h:1",
        "index": 1,
        "event_id": "an-id",
    }
    assert T0_MS == 1_700_000_000_000


def test_line_of_a_change_has_before_after_and_cause(stream: io.StringIO) -> None:
    driver = _writing("")
    driver.register("x")
    driver.set_breaker(KEY, BreakerState.FORCED_OPEN, "new disk")
    driver.set_policy("web", Policy(retry=Retry(attempts=3)))
    driver.expire("x")
    _, breaker, policy, expired = _lines(stream)

    assert (breaker["before"], breaker["after"]) == (
        "breaker:closed",
        "breaker:forced_open",
    )
    assert breaker["cause"] == "new disk"
    assert policy["cause"] == "policy set: retry.attempts from 2 to 3"
    assert "service_id" not in policy
    assert (expired["message"], expired["level"]) == ("Lease expired", "warning")


def test_every_kind_of_notice_has_a_message() -> None:
    kinds = {
        value
        for name, value in vars(event_log).items()
        if name.isupper() and isinstance(value, str)
    }

    assert kinds == MESSAGES.keys()
