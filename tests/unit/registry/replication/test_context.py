"""Commands of background tasks get a deadline from the replica's clock."""

from bench.fakes.catalog import AgreedMachine
from bench.fakes.clock import FakeClock
from bench.fakes.consensus import FakeConsensus
from bench.fakes.context import replica_context
from registry.ports import Applied
from registry.replication.context import DEADLINE_S
from registry.state.catalog.commands import Forget
from registry.state.catalog.outcomes import Code
from tests.support.fakes.observer import IgnoringObserver


async def test_a_command_has_the_usual_deadline_or_its_own() -> None:
    machine, clock, left_s = AgreedMachine(), FakeClock(), list[float]()

    class Timed(FakeConsensus):
        async def propose(
            self, command: bytes, *, deadline_s: float, schema: int = 1
        ) -> Applied[bytes]:
            left_s.append(deadline_s - clock.now_s())
            return await super().propose(command, deadline_s=deadline_s, schema=schema)

    context = replica_context(machine, Timed(machine, clock), clock, IgnoringObserver())
    clock.advance(100.0)
    command = Forget(before=1, at_ms=1)

    assert (await context.propose(command)).code is Code.OK
    await context.propose(command, 1.0)
    assert left_s == [DEADLINE_S, 1.0]
