"""Simulated services, each with a life that is drawn from the seed.

    down --rise--> up --fall--> down        silently, or with a goodbye
                   up --> sick --> up       its endpoint answers 503, or hangs
                   up --> deaf --> up       its heartbeats get lost

This is the truth that the registry must find out. When all is calm nothing changes any
more, but that what is sick or deaf recovers.
"""

import asyncio
import dataclasses
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from enum import Enum, auto
from random import Random
from typing import Protocol

from msgspec.structs import astuple, replace

from registry.model import TEST_KEY, Check, NamedCheck, ServiceId, ServiceName, Status
from registry.state.catalog.commands import Key, Register
from tests.programs.simulation.spellings import address, spelled

INTERVALS_S = (1.0, 2.0)
TTLS_S = (2.0, 3.0, 4.0, 6.0)
TIMEOUT_S = 0.5
# Of how long a service is well, before something comes.
MEAN_SPELL_S = 7.0
RETRY_S = 0.2
# A late heartbeat comes after this share of its TTL.
LATE_SHARE = 0.95


class Mood(Enum):
    """How a service is."""

    DOWN = auto()
    UP = auto()
    SICK = auto()
    STUCK = auto()
    DEAF = auto()


# Its endpoint answers well.
PASSING = (Mood.UP, Mood.DEAF)
# Its heartbeats reach the registry.
BEATING = (Mood.UP, Mood.SICK, Mood.STUCK)


@dataclass(frozen=True, slots=True)
class Traits:
    """What a service is registered with."""

    name: ServiceName
    host: str
    port: int
    ttl_s: float
    beats: bool
    check: Check | None
    initial_status: Status = Status.HEALTHY
    # Its check is registered as two named ones.
    has_named_probes: bool = False
    # No probe ever passes; only its heartbeats prove its life.
    fails_every_probe: bool = False
    # It has the mark of a load test, so no mass expiry counts it.
    is_test: bool = False

    @property
    def is_lenient(self) -> bool:
        """Whether its check only proves life."""
        return self.check is not None and self.check.is_lenient

    @property
    def key(self) -> Key:
        """The instance's name in the catalog."""
        return (self.name, self.host, self.port)

    @property
    def lease_s(self) -> float:
        """How long one proof of life lasts at least; 0: for ever."""
        if self.check is None or self.ttl_s == 0 or self.is_lenient:
            return self.ttl_s
        check = self.check
        return max(self.ttl_s, 2 * check.interval_seconds + check.timeout_seconds)

    @property
    def full_lease_s(self) -> float:
        """``lease_s``, with the time that a check adds for failures and opinions."""
        check = self.check
        if check is None or self.ttl_s == 0 or self.is_lenient:
            return self.ttl_s
        failing_s = max(2, check.failures) * check.interval_seconds
        return max(self.ttl_s, failing_s + 2 * check.timeout_seconds + 3.0)

    @property
    def check_takes_s(self) -> float:
        """How long its check may take to find it dead: a bound, opinions included."""
        if self.check is None:
            return 0.0
        if self.is_lenient:  # Its lease ends, perhaps after a hold for a mass expiry.
            return 2 * self.ttl_s + 2.0
        check = self.check
        takes_s = check.failures * (check.interval_seconds + check.timeout_seconds)
        return takes_s + 2 * check.timeout_seconds + 2.0


class Registry(Protocol):
    """The registry as services reach it, through any of its replicas."""

    async def register(self, command: Register) -> bool:
        """Register once; whether it was acknowledged."""

    async def heartbeat(self, service_id: ServiceId) -> bool | None:
        """Send one heartbeat: True if it was taken, False if the id is not known."""

    async def deregister(self, service_id: ServiceId) -> bool:
        """Say goodbye; whether it was acknowledged."""


class SimService:
    """One process behind one address. ``tell`` and ``complain`` reach the judge."""

    def __init__(
        self,
        traits: Traits,
        registry: Registry,
        *,
        random: Random,
        now_s: Callable[[], float],
        calm: asyncio.Event,
        tell: Callable[[str], None],
        complain: Callable[[str], None],
    ) -> None:
        self.traits = traits
        self.mood = Mood.DOWN
        # When the mood began.
        self.since_s = 0.0
        self.passing_since_s: float | None = None
        # How long it was down the last time.
        self.down_for_s = 0.0
        # Whether it is registered as far as it was told.
        self.acknowledged = False
        # Whether its last life ended with a goodbye (perhaps unanswered).
        self.was_deregistered = False
        self.service_id = ServiceId("")
        self._registry = registry
        self._random = random
        self._now_s = now_s
        self._calm = calm
        self._tell = tell
        self._complain = complain
        self._number = 0

    @property
    def label(self) -> str:
        """Name it for people."""
        return self.traits.name

    def change(self, mood: Mood) -> None:
        """Be in another mood from now on."""
        now_s = self._now_s()
        if self.mood is Mood.DOWN:
            self.down_for_s = now_s - self.since_s
        self.mood, self.since_s = mood, now_s
        if mood not in PASSING:
            self.passing_since_s = None
        elif self.passing_since_s is None:
            self.passing_since_s = now_s
        self._tell(f"{self.label} is {mood.name.lower()}")

    # -- its life

    async def live(self) -> None:
        """Rise and fall until all is calm, then stay as it is."""
        await self._pass(self._random.uniform(0.0, 3.0))
        await self._begin(is_new=True)
        while not self._calm.is_set():
            await self._pass(self._random.expovariate(1 / MEAN_SPELL_S))
            if not self._calm.is_set():
                await self._something_comes()

    async def _something_comes(self) -> None:
        random, traits = self._random, self.traits
        checked, beats = traits.check is not None, traits.beats
        events: dict[Callable[[], Awaitable[None]], float] = {
            self._fall: 4.0,
            self._say_goodbye: 1.0,
            self._go_deaf: 3.0 if beats else 0.0,
            self._fall_ill: 2.0 if checked else 0.0,
            self._register_anew: 1.0,
        }
        await random.choices(list(events), list(events.values()))[0]()

    async def _begin(self, *, is_new: bool) -> None:
        self.change(Mood.UP)
        if is_new:
            await self._register_anew()

    async def _fall(self) -> None:
        self.change(Mood.DOWN)
        lease_s = self.traits.lease_s or 4.0
        await self._pass(self._random.uniform(0.3, 3 * lease_s))
        if self._calm.is_set():
            return
        # The seed's clients never register again if they were merely out of reach.
        keeps = self._random.random() < 0.5 and not self.was_deregistered
        await self._begin(is_new=not keeps)

    async def _say_goodbye(self) -> None:
        self.was_deregistered = True
        self.acknowledged = False
        await self._registry.deregister(self.service_id)
        # A new one next time: an unanswered goodbye may yet come to its end.
        self.service_id = ServiceId("")
        await self._fall()

    async def _go_deaf(self) -> None:
        self.change(Mood.DEAF)
        await self._pass(self._random.uniform(0.5, 3 * (self.traits.lease_s or 2.0)))
        self.change(Mood.UP)

    async def _fall_ill(self) -> None:
        self.change(self._random.choice((Mood.SICK, Mood.STUCK)))
        await self._pass(self._random.uniform(0.5, 10.0))
        self.change(Mood.UP)

    async def _register_anew(self) -> None:
        """Register, under a new id or the old one, until that is acknowledged."""
        if not self.service_id or self._random.random() < 0.5:
            self._number += 1
            self.service_id = ServiceId(f"{self.traits.name}-{self._number}")
        self.acknowledged, self.was_deregistered = False, False
        traits = self.traits
        command = Register(
            service_id=self.service_id,
            name=traits.name,
            host=spelled(traits.host, self._random),
            port=traits.port,
            at_ms=0,
            ttl_seconds=traits.ttl_s,
            check=traits.check,
            initial_status=traits.initial_status,
            metadata={TEST_KEY: "true"} if traits.is_test else {},
        )
        if traits.has_named_probes and traits.check is not None:
            probes = tuple(NamedCheck(*astuple(traits.check), id=i) for i in "ab")
            command = replace(command, check=None, checks=probes)
        while not await self._registry.register(command):
            await asyncio.sleep(RETRY_S)
        self.acknowledged = True

    async def _pass(self, seconds: float) -> None:
        """Let time pass, but not beyond the beginning of the calm."""
        try:
            async with asyncio.timeout(seconds):
                await self._calm.wait()
        except TimeoutError:
            return

    async def beat(self) -> None:
        """Send heartbeats for ever, while it is up and can reach the registry."""
        gap_s = (self.traits.ttl_s or 3.0) / 3
        while True:
            share = self._random.uniform(0.8, 1.0)
            is_late = share < 0.82 and not self._calm.is_set()  # One in ten.
            await asyncio.sleep(gap_s * (3 * LATE_SHARE if is_late else share))
            while self._beats():
                service_id = self.service_id
                taken = await self._registry.heartbeat(service_id)
                still = self.acknowledged and self.service_id == service_id
                if taken is False and still:
                    self._complain(f"{service_id} is registered, and told it is not")
                if taken is not None:
                    break
                await asyncio.sleep(RETRY_S)

    def _beats(self) -> bool:
        return self.acknowledged and self.mood in BEATING


def draw_traits(number: int, random: Random) -> Traits:
    """Draw one service: what it proves its life by, and how often."""
    beats, checked = random.choice(
        ((True, False), (True, False), (False, True), (False, True), (True, True))
    )
    check = None
    if checked:
        check = Check(
            interval_seconds=random.choice(INTERVALS_S),
            timeout_seconds=TIMEOUT_S,
            failures=random.choice((2, 3)),
        )
    is_permanent = random.random() < 0.12
    starts = checked and random.random() < 0.2
    return Traits(
        name=ServiceName(f"service-{number}"),
        host=address(number),
        port=8500,
        ttl_s=0.0 if is_permanent else random.choice(TTLS_S),
        beats=beats,
        check=check,
        initial_status=Status.STARTING if starts else Status.HEALTHY,
        is_test=number % 5 == 4,
    )


def draw_lenient(number: int, random: Random) -> Traits:
    """Draw one service whose check, if it has one, is lenient."""
    traits = draw_traits(number, random)
    if traits.check is None:
        return traits
    return dataclasses.replace(
        traits,
        ttl_s=traits.ttl_s or TTLS_S[-1],
        check=replace(traits.check, is_lenient=True),
        initial_status=Status.HEALTHY,
        fails_every_probe=traits.beats and random.random() < 0.5,
    )
