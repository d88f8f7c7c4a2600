"""One service, its traffic and the steps of its release, drawn from a seed."""

from collections.abc import Callable
from dataclasses import dataclass, field
from enum import Enum, auto
from math import inf
from random import Random

SERVICE, OLD, NEW = "shop", "v1", "v2"
# The manual asks for so many calls to the canary in each step.
STEP_CALLS = 300
# Calls a second, and the percentage of the releases. Both ends cost much more CPU.
RATES = {2: 8, 5: 17, 10: 27, 20: 25, 50: 15, 200: 6, 1_000: 2}


class Reporting(Enum):
    """How a caller picks and reports."""

    LIBRARY = auto()
    # The library, but with only the fields that the reports of 0.4.0 have.
    RELEASED = auto()
    # The registry picks, and each call has a report.
    SINGLE = auto()
    SINGLE_WITHOUT_LATENCY = auto()


@dataclass(slots=True, eq=False)
class Process:
    """One life of an instance. Times count from the first step."""

    version: str
    # The instances of each version are numbered from 0.
    number: int
    started_s: float
    ended_s: float = inf
    calls: int = 0

    @property
    def host(self) -> str:
        return f"{self.version}-{self.number}.invalid"

    @property
    def service_id(self) -> str:
        return f"{self.version}-{self.number}-{self.started_s:.3f}"


@dataclass(slots=True)
class Request:
    """What all tries of a call have in common."""

    caller: int
    user: int
    # Uniform in [0, 1). It stands for the path and the body.
    content: float


@dataclass(slots=True)
class Try:
    """One try, and the answer that it will get. Effects change the answer."""

    request: Request
    process: Process
    at_s: float
    # The canary's share, and the part of `--every` that this step has lasted.
    pct: float
    step_part: float
    # The instance's rate of calls; 1 is that of an old instance before the release.
    load: float
    takes_s: float
    status: int = 200
    error: type[Exception] | None = None


Effect = Callable[[Try], None]


@dataclass
class Scenario:
    """A kind changes these fields before the release begins."""

    random: Random = field(repr=False)
    calls_per_s: float
    steps: tuple[float, ...]
    old_instances: int
    replicas: int
    callers: list[Reporting] = field(repr=False)
    error_share: float
    median_s: float
    # The spread of the latency's logarithm. At 1.2, the p99 is 16 times the median.
    sigma: float
    # How long the first new instances have been registered at the first step.
    head_start_s: float
    # Callers wait this long: by `asyncio.timeout`, or by their HTTP library's limit.
    patience_s: float
    gives_up: bool
    # A fault that takes time to show needs longer steps.
    min_every_s: float = 10.0
    # The share of the calls that each user makes; empty if calls have no key.
    users: list[float] = field(default_factory=list, repr=False)
    # Calls come only in the first part of each period, at the same mean rate.
    burst_period_s: float = 1.0
    burst_part: float = 1.0
    # By version: how long each instance lives until it crashes.
    crashes_after_s: dict[str, Callable[[], float]] = field(
        default_factory=dict, repr=False
    )
    # The mean time until any one instance is replaced in an orderly way.
    replaced_each_s: float = inf
    effects: list[Effect] = field(default_factory=list, repr=False)
    # What the kind has drawn, for a replay.
    notes: list[str] = field(default_factory=list)

    def every_s(self, share: float) -> float:
        """Return `--every`: the time in which such a share gets the calls of a step."""
        return max(self.min_every_s, STEP_CALLS / (self.calls_per_s * share))

    def timeout_s(self, every_s: float) -> float:
        """Return `--timeout`: the manual's ten minutes, but less if that is costly."""
        return max(2 * every_s, min(600, max(90, 30_000 / self.calls_per_s)))

    def lasts(self, every_s: float) -> None:
        """Let each step last at least this long."""
        self.min_every_s = max(self.min_every_s, every_s)


def any_scenario(random: Random, calls_per_s: float = 0) -> Scenario:
    """Draw an undisturbed service."""
    (drawn,) = random.choices(list(RATES), list(RATES.values()))
    calls_per_s = calls_per_s or drawn
    # As in the manual, a quiet service begins with a quarter of its calls.
    steps = [(25, 50)] if calls_per_s < 20 else [(5, 25, 50), (10, 50), (25, 50)]
    median_s = round(0.005 * 40 ** random.random(), 4)
    return Scenario(
        random,
        calls_per_s,
        steps=random.choice(steps),
        old_instances=round(20 ** random.random()),
        replicas=random.choice((1, 3)),
        callers=[Reporting.LIBRARY] * random.randint(2, 6),
        error_share=random.choice((0, 0.001, 0.01, round(random.uniform(0, 0.05), 3))),
        median_s=median_s,
        sigma=round(random.uniform(0.2, 1.2), 2),
        head_start_s=random.choice((1, 10, 300)),
        patience_s=max(random.choice((1, 2, 5)), round(25 * median_s)),
        gives_up=random.random() < 0.5,
    )
