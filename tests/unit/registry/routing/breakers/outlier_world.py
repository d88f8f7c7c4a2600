"""The leader's outlier detection over the real catalog."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import replace

import msgspec

from bench.fakes.catalog import AgreedMachine
from bench.fakes.clock import START_WALL_MS
from bench.fakes.consensus import FakeConsensus
from bench.fakes.context import replica_context
from registry.model import Breaker, BreakerState, ServiceId, ServiceName
from registry.ports import Applied, ClusterView, MemberView
from registry.routing.breakers.outlier_detection import SUCCESSES_S, OutlierDetection
from registry.state.catalog import outcomes
from registry.state.catalog.commands import (
    AnyCommand,
    Counts,
    Deregister,
    Heard,
    Key,
    Outcomes,
    SetBreaker,
    SetPolicy,
)
from registry.state.catalog.outcomes import Outcome
from registry.state.catalog.policies.policy import BreakerSettings, Policy
from tests.support.registrations import register_command
from tests.unit.registry.routing.recorder import Recorder

HOST = "10.0.0.1"
FAILED = Counts(errors=5, trailing=5)
_decoder: msgspec.msgpack.Decoder[AnyCommand] = msgspec.msgpack.Decoder(AnyCommand)


def key_of(port: int = 1, name: str = "web") -> Key:
    """Return the name of the instance at a port."""
    return ServiceName(name), HOST, port


class CountingClock:
    """The running loop's time; counts how often it is read."""

    def __init__(self) -> None:
        self.asked = 0

    def now_s(self) -> float:
        self.asked += 1
        return asyncio.get_running_loop().time()

    def wall_ms(self) -> int:
        return START_WALL_MS + int(asyncio.get_running_loop().time() * 1_000)


class World:
    """Replica ``a`` leads; ``tell`` puts reports of other replicas into its log."""

    def __init__(
        self,
        *,
        is_enabled: bool = True,
        random: Callable[[], float] = lambda: 0.0,
    ) -> None:
        self.clock = CountingClock()
        self.machine = AgreedMachine()
        self.catalog = self.machine.catalog
        self.consensus = FakeConsensus(self.machine, self.clock)
        self.observer = Recorder()
        self.context = replica_context(
            self.machine,
            self.consensus,
            self.clock,
            self.observer,
            view=self.view,
            random=random,
        )
        self.proposals = self.context.proposals
        self.connected = ["a", "b", "c"]
        self.checked_soon: list[tuple[float, Key]] = []
        self.detection = OutlierDetection(
            self.context, self._check_soon, is_enabled=is_enabled
        )

    def view(self) -> ClusterView:
        """Return a view of a cluster of three, with ``connected`` replicas."""
        members = tuple(
            MemberView(name, "", name in self.connected, 0, 0.0) for name in "abc"
        )
        return replace(self.consensus.view(), members=members)

    @asynccontextmanager
    async def leading(self) -> AsyncIterator[None]:
        """Run as the leader, with a catalog that is new to it."""
        task = asyncio.create_task(self.detection.run())
        await settle()
        try:
            yield
        finally:
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)

    def apply(self, command: AnyCommand) -> Applied[Outcome]:
        """Apply a command that another replica has proposed."""
        index = self.consensus.skip()
        encoded = msgspec.msgpack.encode(command)
        outcome = self.machine.apply(index << 8, encoded)
        self.machine.applied(index)
        return Applied(index << 8, outcomes.decode(outcome))

    def register(self, *ports: int, name: str = "web") -> None:
        """Register an instance at each port, or renew its registration."""
        for port in ports:
            service_id = ServiceId(f"{name}-{port}")
            self.apply(
                register_command(
                    service_id, name, HOST, port, at_ms=self.clock.wall_ms()
                )
            )

    def deregister(self, port: int) -> None:
        """End the registration at a port."""
        service_id = ServiceId(f"web-{port}")
        self.apply(Deregister(service_id=service_id, at_ms=self.clock.wall_ms()))

    def set_policy(self, settings: BreakerSettings, *, name: str = "web") -> None:
        """Give the service a policy."""
        policy = Policy(breaker=settings)
        at_ms = self.clock.wall_ms()
        self.apply(SetPolicy(name=ServiceName(name), policy=policy, at_ms=at_ms))

    def set_breaker(
        self, state: BreakerState, port: int = 1, *, open_ms: int = 0
    ) -> None:
        """Change a breaker as an operator or another leader would."""
        instance = self.catalog.shown(key_of(port))
        assert instance is not None
        self.apply(
            SetBreaker(
                key=key_of(port),
                generation=instance.registration.generation,
                epoch=0 if instance.breaker is None else instance.breaker.epoch,
                state=state,
                cause="as told",
                open_ms=open_ms,
                limit_ms=10_000 if state is BreakerState.HALF_OPEN else 0,
                at_ms=self.clock.wall_ms(),
            )
        )

    async def tell(
        self, counts: Counts = FAILED, port: int = 1, *, name: str = "web"
    ) -> None:
        """Report calls of the present epoch through another replica."""
        await self.tell_of([key_of(port, name)], counts)

    async def fail(self, port: int = 1, counts: Counts = FAILED) -> None:
        """Report failures, and wait until the leader has judged them."""
        await self.tell(counts, port)
        await judged()

    async def tell_of(self, keys: list[Key], counts: Counts = FAILED) -> None:
        """Report the same calls of several instances in one command."""
        items = []
        for key in keys:
            record = self.breaker(key[2], key[0])
            epoch = 0 if record is None else record.epoch
            items.append(Heard(key=key, epoch=epoch, reporter="c", counts=counts))
        at_ms = self.clock.wall_ms()
        self.apply(Outcomes(replica="b", items=tuple(items), at_ms=at_ms))
        await settle()

    def breaker(self, port: int = 1, name: str = "web") -> Breaker | None:
        """Return the record of an instance."""
        instance = self.catalog.shown(key_of(port, name))
        return None if instance is None else instance.breaker

    def state(self, port: int = 1, name: str = "web") -> BreakerState:
        record = self.breaker(port, name)
        return BreakerState.CLOSED if record is None else record.state

    @property
    def proposed(self) -> list[SetBreaker]:
        """All transitions that were proposed so far."""
        commands = [_decoder.decode(encoded) for encoded in self.consensus.proposed]
        return [c for c in commands if isinstance(c, SetBreaker)]

    def _check_soon(self, key: Key) -> None:
        self.checked_soon.append((asyncio.get_running_loop().time(), key))


async def judged() -> None:
    """Wait as long as the leader waits for the successes at other replicas."""
    await asyncio.sleep(SUCCESSES_S)
    await settle()


async def settle() -> None:
    """Let all tasks run that do not wait for time."""
    for _ in range(20):
        await asyncio.sleep(0)
