"""After an upgrade, the leader merges the spellings of each address."""

import asyncio

import msgspec
import pytest

from bench.fakes.catalog import AgreedMachine
from bench.fakes.clock import FakeClock
from bench.fakes.consensus import FakeConsensus
from bench.fakes.context import replica_context
from registry.errors import NoLeader
from registry.model import ServiceId, ServiceName
from registry.replication import respelling
from registry.replication.respelling import KEYS_AT_ONCE, Respelling
from registry.state.catalog.commands import SCHEMA, Register
from registry.state.catalog.rules import SchemaOf
from tests.support.fakes.observer import IgnoringObserver
from tests.support.until import until


async def test_instances_converge_once_the_upgrade_is_finalized(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(respelling, "LOOK_EACH_S", 0.001)
    machine, clock = AgreedMachine(schema=SchemaOf.addresses_by_value - 1), FakeClock()
    consensus = FakeConsensus(machine, clock)
    context = replica_context(machine, consensus, clock, IgnoringObserver())
    count = KEYS_AT_ONCE + 1
    for number in range(count):
        for host in (f"FD00::{number:X}", f"fd00:0::{number:x}"):
            command = Register(
                service_id=ServiceId(host.replace(":", "-")),
                name=ServiceName("web"),
                host=host,
                port=80,
                at_ms=1,
                ttl_seconds=0.0,
            )
            await consensus.propose(msgspec.msgpack.encode(command), deadline_s=0.0)
    duty = asyncio.create_task(Respelling(context).run())
    await asyncio.sleep(0.01)
    assert machine.catalog.instances.count == 2 * count

    # A command that fails is repeated.
    consensus.refuses = NoLeader
    machine.agreed(SCHEMA)
    await asyncio.sleep(0.01)
    assert machine.catalog.instances.count == 2 * count
    consensus.refuses = None
    await until(lambda: machine.catalog.instances.count == count)

    assert machine.catalog.registrations == 2 * count
    assert not duty.done()
    duty.cancel()
