"""The input and the output of a load process."""

from typing import Literal

import msgspec

from bench.load.stream import Stream

Generator = Literal["wrk", "ours"]


class Load(msgspec.Struct, frozen=True):
    """One load. With a rate it is an open loop, without one a closed one."""

    # Its connections are spread over all of them.
    urls: tuple[str, ...]
    stream: Stream
    connections: int
    seconds: float
    rate_per_s: float | None = None
    # The only core it runs on; None: any.
    core: int | None = None
    # An open loop that leaves its core to others, and may be a millisecond late.
    is_patient: bool = False
    # A closed loop that opens and uses its connections before the turn. wrk cannot.
    is_warm: bool = False
    # More open loops in the same process: on one core two would disturb each other.
    beside: tuple[Load, ...] = ()


class Result(msgspec.Struct, frozen=True):
    """What became of the requests of one load."""

    # Answered with a 2xx.
    requests: int
    # Answered otherwise, or not at all.
    errors: int
    seconds: float
    latency_us: dict[str, float]
    rate_by_second: tuple[float, ...]
    generator: Generator
    # How long the generator ran or waited for its core: one that did so always was the
    # limit of the rate, whatever its neighbours left it.
    wanted_s: float = 0.0
    # Percentiles of how long after its time a fleet got to a request.
    late_us: dict[str, float] = {}
    # The number of a fleet's errors that no time-out and no election explains.
    wrong: int = 0
    beside: tuple[Result, ...] = ()
