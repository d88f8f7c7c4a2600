"""The results of a run, and the rules that evaluate them. Does no I/O."""

from typing import Literal

from msgspec import Struct

from registry.loadtest.bench.mix import Mix
from registry.loadtest.bench.tally import OF_CLUSTER, Series, Tally
from registry.loadtest.connection import OWN_CAUSES

# The p99 latency limit for everything except lookups. --p99-ms sets the limit for
# lookups. If --p99-ms is higher than this value, --p99-ms applies to everything.
OTHER_P99_MS = 1_000.0
BUSY_PCT = 85.0
# Abort the run at once if, within one second, more than FAILING_SHARE of the requests
# fail, or the latency at SLOW_PERCENTILE is too high.
FAILING_SHARE, SLOW_PERCENTILE = 0.01, 90

# Why a run ended. "size" means that the run reached the requested number of instances
# without exceeding a limit.
Limit = Literal["size", "cluster", "quota", "token", "generator", "interrupted"]
# A run that ended for one of these reasons says nothing about the cluster's capacity.
UNKNOWN: tuple[Limit, ...] = ("token", "generator", "interrupted")
_OF_TOKEN = ("401", "403", "429")


class Ended(Exception):
    """Raised to end a run. ``limit`` says why it ends."""

    def __init__(self, limit: Limit, cause: str) -> None:
        super().__init__(cause)
        self.limit: Limit = limit


class Figures(Struct):
    """The rate and latencies of one ``Series``, such as lookups, in one ``Period``."""

    per_second: float
    p50_ms: float
    p99_ms: float


class Period(Struct):
    """What was measured in the ``seconds`` before ``at_seconds``."""

    at_seconds: float
    seconds: float
    instances: int
    series: dict[Series, Figures]
    failures: dict[str, int]
    generator_cpu_pct: float

    @classmethod
    def of(cls, tally: Tally, instances: int, at_s: float, seconds: float) -> Period:
        """Compute rates and percentiles from the raw measurements."""
        series = {
            one: Figures(
                round(tally.count(one) / seconds, 1),
                tally.percentile(one, 50),
                tally.percentile(one, 99),
            )
            for one in (*OF_CLUSTER, Series.DELAY)
            if tally.count(one)
        }
        cpu_pct, failures = round(tally.percentile(Series.CPU, 75)), tally.failures
        times = round(at_s, 1), round(seconds, 1)
        return cls(*times, instances, series, dict(failures), cpu_pct)


class Result(Struct):
    """The JSON output of `registry bench`.

    ``carries`` is the largest number of instances with which the cluster passed a step
    of the run.
    """

    urls: list[str]
    mix: Mix
    p99_limit_ms: float
    summary: str = ""
    carries: int = 0
    limit: Limit = "size"
    is_clean: bool = True
    steps: list[Period] = []
    timeline: list[Period] = []


def judge_step(tally: Tally, p99_ms: float) -> None:
    """Raise Ended if a step had failures or exceeded a latency limit."""
    if tally.failures:
        raise blamed(tally, p99_ms, _failed(tally))
    for series in OF_CLUSTER:
        took_ms = tally.percentile(series, 99)
        if took_ms > max(p99_ms, 0 if series is Series.LOOKUPS else OTHER_P99_MS):
            raise blamed(tally, p99_ms, _slow(series, 99, took_ms))


def judge_second(tally: Tally, p99_ms: float) -> None:
    """Raise Ended if the last second shows overload, to protect real clients."""
    requests = sum(map(tally.count, OF_CLUSTER))
    if sum(tally.failures.values()) > FAILING_SHARE * requests:
        raise blamed(tally, p99_ms, _failed(tally))
    for series in OF_CLUSTER:
        took_ms = tally.percentile(series, SLOW_PERCENTILE)
        if took_ms > max(OTHER_P99_MS, p99_ms):
            raise blamed(tally, p99_ms, _slow(series, SLOW_PERCENTILE, took_ms))


def blamed(tally: Tally, p99_ms: float, cause: str) -> Ended:
    """Return why the run ends. The cluster is blamed only if the generator kept up."""
    for failure in sorted(tally.failures):
        if failure.startswith(OWN_CAUSES):
            return Ended("generator", f"it had {failure}")
        if failure.startswith(_OF_TOKEN):
            return Ended("token", failure)
    if (cpu_pct := tally.percentile(Series.CPU, 75)) > BUSY_PCT:
        return Ended("generator", f"a process used {min(cpu_pct, 100):.0f} % of a core")
    # The generator's own delay counts twice in a latency: on sending and on receiving.
    if 2 * (delay_ms := tally.percentile(Series.DELAY, 99)) > p99_ms:
        return Ended("generator", f"it waited {delay_ms:,.0f} ms for a core")
    return Ended("cluster", cause)


def summary(carries: int, size: int, end: Ended) -> str:
    """Return the summary sentence that is printed after a run."""
    carried = f"carries {carries:,} instance{'s' * (carries > 1)}"
    before = f" It carried {carries:,} instances before." if carries else ""
    if end.limit == "size":
        return f"The cluster {carried}; no limit was missed."
    if end.limit == "interrupted":
        return f"Interrupted at {size:,} instances; the limit is unknown.{before}"
    if end.limit == "token":
        return (
            f"The token was refused at {size:,} instances ({end}). So the cluster's"
            f" limit is unknown.{before} Use a token that lasts, without `per_second`."
        )
    if end.limit == "generator":
        return (
            f"The load generator was the limit at {size:,} instances: {end}. So the"
            f" cluster's limit is unknown.{before} Give the generator more cores"
            " (--processes), on another machine than the replicas."
        )
    start = f"The cluster {carried}; at" if carries else "No size has passed: at"
    return f"{start} {size:,} {end}."


def _failed(tally: Tally) -> str:
    count, failures = sum(tally.failures.values()), tally.failures
    cause = max(failures, key=failures.__getitem__)
    return f"requests failed ({count:,} in all; most often: {cause})"


def _slow(series: Series, percent: int, took_ms: float) -> str:
    if series is Series.CHECKS:
        return f"checks were {took_ms:,.0f} ms late, or cannot reach --check-host"
    return f"the p{percent} of {series} was {took_ms:,.0f} ms"
