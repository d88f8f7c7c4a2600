"""The instances that simulated clients call: some calls fail.

Each has a hidden mood that changes over time. The registry knows of it only what is
reported of calls; ``Target.call`` is how one call really goes.
"""

from collections.abc import Callable
from dataclasses import dataclass
from enum import Enum, auto
from random import Random

from registry.model import ServiceId, ServiceName
from registry.state.catalog.commands import Key, Register
from registry.state.catalog.policies.policy import (
    Balancing,
    BreakerMode,
    BreakerSettings,
    Policy,
    Window,
    WindowType,
)
from registry.support.names.addresses import host_port
from tests.programs.simulation.spellings import spelled

SERVICES = 3
INSTANCES = (3, 4, 4, 6)
PORT = 9000
FINE_SPELL_S, BAD_SPELL_S = 7.0, 4.0
SLOW_MS = 200
LONGEST_CALL_S = 2.5
STRATEGIES = ("round_robin", "least_connections", "weighted", "p2c")
OPEN_MAX_MS = 4_000
TIMEOUTS_MS = (1_000, 2_000, 2_000)
MIN_CALLS = 5


class Mood(Enum):
    """How calls to an instance go."""

    FINE = auto()
    FAILING = auto()
    REFUSING = auto()
    SLOW = auto()
    # The caller gives up.
    HANGING = auto()
    # Some of them fail.
    FLAKY = auto()


BAD = (Mood.FAILING, Mood.REFUSING, Mood.SLOW, Mood.HANGING, Mood.FLAKY)
# Every call fails, so that no policy here lets it pass.
TRIPS = (Mood.FAILING, Mood.REFUSING)


@dataclass(frozen=True, slots=True)
class Fate:
    """How one call goes."""

    outcome: str
    takes_s: float
    status: int = 0

    @property
    def failed(self) -> bool:
        """Whether it speaks against the instance."""
        return self.outcome != "success" or self.takes_s * 1000 > SLOW_MS


class Target:
    """One instance. ``tell`` reaches the timeline."""

    def __init__(
        self,
        key: Key,
        random: Random,
        now_s: Callable[[], float],
        tell: Callable[[str], None],
    ) -> None:
        self.key = key
        self.service_id = ServiceId(key[1].rpartition(":")[2])
        self.mood = Mood.FINE
        self.since_s = 0.0
        self._random = random
        self._now_s = now_s
        self._tell = tell

    @property
    def address(self) -> str:
        """Its name within the service, as some client writes it."""
        return host_port(spelled(self.key[1], self._random), self.key[2])

    def change(self, mood: Mood) -> None:
        """Be in another mood from now on."""
        if mood is not self.mood:
            self.mood, self.since_s = mood, self._now_s()
            self._tell(f"{self.service_id} is {mood.name.lower()}")

    def call(self) -> Fate:
        """Draw how a call goes that begins now."""
        random, mood = self._random, self.mood
        if mood is Mood.FLAKY:
            mood = Mood.FAILING if random.random() < 0.4 else Mood.FINE
        if mood is Mood.REFUSING:
            return Fate("connect_error", random.uniform(0.001, 0.01))
        if mood is Mood.SLOW:
            return Fate("success", random.uniform(0.25, 1.2), 200)
        if mood is Mood.HANGING:
            return Fate("timeout", random.uniform(0.5, LONGEST_CALL_S))
        takes_s = random.uniform(0.002, 0.05)
        if mood is Mood.FINE:
            return Fate("success", takes_s, 200)
        return Fate("error", takes_s, 503)

    def spell_s(self) -> float:
        """Draw how long it stays as it is."""
        mean_s = FINE_SPELL_S if self.mood is Mood.FINE else BAD_SPELL_S
        return self._random.expovariate(1 / mean_s)

    def next_mood(self) -> Mood:
        """Draw what it becomes."""
        return self._random.choice(BAD) if self.mood is Mood.FINE else Mood.FINE

    def registration(self) -> Register:
        """Return the command that makes it known, for ever."""
        name, host, port = self.key
        return Register(
            service_id=self.service_id,
            name=name,
            host=spelled(host, self._random),
            port=port,
            at_ms=0,
            ttl_seconds=0.0,
        )


def draw_targets(
    random: Random, now_s: Callable[[], float], tell: Callable[[str], None]
) -> list[Target]:
    """Draw the instances of all services."""
    keys = [
        (ServiceName(f"called-{service}"), f"fd00::c{service}{'abcdef'[number]}", PORT)
        for service in range(SERVICES)
        for number in range(random.choice(INSTANCES))
    ]
    return [Target(key, Random(random.getrandbits(64)), now_s, tell) for key in keys]


def draw_policy(random: Random) -> Policy:
    """Draw a policy with short times, now and then one that cuts no instance off."""
    mode = random.choices(
        (None, BreakerMode.ENFORCE, BreakerMode.MONITOR, BreakerMode.DISABLED),
        (4, 4, 1, 1),
    )[0]
    permits = random.choice((1, 2, 3))
    window = Window(WindowType.TIME, random.choice((1_000, 2_000, 4_000)), 10)
    if random.random() < 0.2:
        window = Window(WindowType.COUNT, random.choice((20, 50)), 5)
    return Policy(
        Balancing(policy=random.choice((*STRATEGIES, "adaptive"))),
        BreakerSettings(
            mode=mode,
            window=window,
            min_calls=MIN_CALLS,
            slow_ms=SLOW_MS,
            slow_rate_pct=random.choice((0, 60, 90)),
            consecutive_errors=random.choice((0, 3, 5)),
            consecutive_connect_errors=random.choice((0, 3)),
            open_ms=random.choice((500, 1_000, 2_000)),
            open_multiplier=random.choice((1.0, 2.0)),
            open_max_ms=OPEN_MAX_MS,
            jitter_pct=random.choice((0, 10)),
            half_open_permits=permits,
            half_open_successes=random.randint(1, permits),
            half_open_timeout_ms=random.choice(TIMEOUTS_MS),
            max_ejection_pct=random.choice((34, 50, 100)),
            min_healthy=random.choice((0, 1, 2)),
            half_open_on_check=random.random() < 0.7,
            compare=random.random() < 0.8,
        ),
        timeout_ms=random.choice((0, 0, 1_000)),
        explicit=random.choice(((), (), ("retry",))),
        may_wait_ms=random.choice((0, 0, 60_000)),
    )


def draw_calm_policy(random: Random) -> Policy:
    """Draw one by which a failing instance must be found out, and come back."""
    permits = random.choice((1, 2, 3))
    return Policy(
        Balancing(policy=random.choice(STRATEGIES)),
        BreakerSettings(
            mode=random.choice((None, BreakerMode.ENFORCE)),
            window=Window(WindowType.TIME, 2_000, 10),
            min_calls=MIN_CALLS,
            slow_ms=SLOW_MS,
            open_ms=500,
            open_max_ms=2_000,
            half_open_permits=permits,
            half_open_successes=random.randint(1, permits),
            half_open_timeout_ms=random.choice(TIMEOUTS_MS),
            max_ejection_pct=random.choice((34, 50, 100)),
            min_healthy=random.choice((0, 1, 2)),
        ),
    )
