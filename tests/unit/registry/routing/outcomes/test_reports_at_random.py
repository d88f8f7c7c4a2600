"""Random reports, with and without faults: what reaches the log was reported."""

import asyncio
import random
from collections import Counter

import pytest

from bench.fakes.clock import LoopClock
from registry.errors import NoLeader
from registry.model import BreakerState
from registry.routing.outcomes.reports import Report
from registry.state.catalog.commands import Outcomes, PickReport
from registry.state.catalog.machine import Listener
from registry.wire.routing import ReportAnswer
from tests.support.examples import examples
from tests.support.simulation.virtual import virtually
from tests.unit.registry.routing.outcomes.outcomes_world import World, key_of

PORTS = (80, 81, 82, 83)
OUTCOMES = (
    "success",
    "success",
    "success",
    "error",
    "timeout",
    "connect_error",
    "reset",
    "rejected",
    "cancelled",
)
STATES = (BreakerState.HALF_OPEN, BreakerState.MONITOR, BreakerState.CLOSED)


class Client:
    """Reports calls at random, and keeps what it reported on each instance."""

    def __init__(self, world: World, chance: random.Random) -> None:
        self.world = world
        self.chance = chance
        self.ok: Counter[int] = Counter()
        self.failures: Counter[int] = Counter()
        self.picks: list[tuple[str, int]] = []
        self.sent = 0
        self.answer = ReportAnswer()

    def step(self) -> None:
        """Do one thing."""
        chance, port = self.chance, self.chance.choice(PORTS)
        match chance.randrange(5):
            case 0:
                lease_s, is_permit = chance.choice((0.5, 5.0)), chance.random() < 0.3
                lease = self.world.pick(
                    key_of(port), lease_s=lease_s, is_permit=is_permit
                )
                self.picks.append((lease.pick, port))
            case 1 if self.picks:
                pick, port = chance.choice(self.picks)
                outcome = chance.choice(OUTCOMES)
                self._note(port, outcome)
                self._send(Report(pick=pick, outcome=outcome))
            case 2 if self.picks:
                pick, port = chance.choice(self.picks)
                outcome = chance.choice(OUTCOMES)
                self._note(port, outcome)
                picks = (PickReport(pick, outcome),)
                self.world.apply(Outcomes(replica="b", picks=picks, at_ms=1))
            case 3:
                ok, error = chance.randrange(5), chance.choice((0, 0, 0, 2))
                self.ok[port] += ok
                self.failures[port] += error
                self._send(
                    Report(service="web", instance=f"id-{port}", ok=ok, error=error)
                )
            case _:
                outcome = chance.choice(OUTCOMES)
                self._note(port, outcome)
                self._send(
                    Report(service="web", instance=f"id-{port}", outcome=outcome)
                )

    def _note(self, port: int, outcome: str) -> None:
        if outcome == "success":
            self.ok[port] += 1
        elif outcome not in ("rejected", "cancelled"):
            self.failures[port] += 1

    def _send(self, report: Report) -> None:
        reporter = f"10.1.0.{self.chance.randrange(12)}"
        self.answer += self.world.report(report, reporter=reporter)
        self.sent += 1


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(examples(25)))
def test_only_reported_calls_are_sent_and_every_lease_ends(seed: int) -> None:
    @virtually
    async def live() -> None:
        chance = random.Random(seed)
        world = World(LoopClock(), instances=len(PORTS))
        client = Client(world, chance)
        taken: list[Outcomes] = []
        world.machine.listen(_OutcomesOfA(taken))
        async with world.running():
            for _ in range(600):
                client.step()
                if chance.random() < 0.02:
                    world.consensus.refuses = chance.choice((None, None, NoLeader))
                    world.consensus.loses_answers = chance.random() < 0.2
                if chance.random() < 0.01:
                    world.move(chance.choice(STATES), key_of(chance.choice(PORTS)))
                await asyncio.sleep(chance.random() * 0.2)
            world.consensus.refuses = None
            await asyncio.sleep(10.0)
        sent_ok: Counter[int] = Counter()
        sent_failures: Counter[int] = Counter()
        for item in (item for command in taken for item in command.items):
            counts, port = item.counts, item.key[2]
            sent_ok[port] += counts.ok
            sent_failures[port] += counts.errors + counts.connect_errors
            assert counts.trailing <= counts.errors + counts.connect_errors
            assert counts.trailing_connect <= counts.connect_errors
            assert counts.slow <= counts.ok
        assert sum(sent_failures.values()) > 0, f"seed {seed}: nothing was sent"
        for port in PORTS:
            assert sent_ok[port] <= client.ok[port], f"seed {seed}"
            assert sent_failures[port] <= client.failures[port], f"seed {seed}"
        assert world.leases.in_flight == 0, f"seed {seed}"
        assert len(world.released) == len(client.picks), f"seed {seed}"
        answer = client.answer
        answered = answer.accepted + answer.unknown + answer.ignored + answer.duplicates
        assert answered == client.sent, f"seed {seed}"

    live()


class _OutcomesOfA(Listener):
    """Records the Outcomes of replica a that took effect."""

    def __init__(self, taken: list[Outcomes]) -> None:
        self._taken = taken

    def restored(self) -> None:
        pass

    def heard(self, position: int, command: Outcomes) -> None:
        if command.replica == "a":
            self._taken.append(command)


@virtually
async def test_without_faults_each_failure_is_sent_exactly_once() -> None:
    world = World(LoopClock(), instances=50)
    chance, failures, ok = random.Random(1), 0, 0
    async with world.running():
        for _ in range(2_000):
            port = 80 + chance.randrange(50)
            if chance.random() < 0.3:
                failures += 1
                outcome = "error"
            else:
                ok += 1
                outcome = "success"
            world.report(Report(service="web", instance=f"id-{port}", outcome=outcome))
            await asyncio.sleep(0.002)
        await asyncio.sleep(3.0)

    assert sum(item.counts.errors for item in world.items) == failures
    # Every instance failed within the window, so of the successes none is missing.
    assert sum(item.counts.ok for item in world.items) == ok
