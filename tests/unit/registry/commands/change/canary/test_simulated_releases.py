"""Whole releases in virtual time, with the real comparison, judge and decision."""

from collections import Counter
from dataclasses import dataclass
from math import exp, log, sqrt
from random import Random

import pytest

from registry.canaries.verdicts.comparisons import Comparison
from registry.catalog.commands import ServiceCounts, VersionCounts
from registry.client.calling.reporter import MAX_SAMPLE
from registry.commands.change.canary.rollout import (
    Action,
    Rollout,
    Schedule,
    default_timeout_s,
)
from registry.model import ServiceName
from registry.traffic.latencies import add_sample
from registry.wire.traffic import Canary
from tests.unit.registry.commands.change.canary.answers import CALLED, shop, version

SCHEDULE = Schedule("v2", (5.0, 25.0, 50.0), 60.0, default_timeout_s(60.0))


@dataclass
class Service:
    calls_per_s: float
    error_share: float
    median_ms: float
    # The spread of the latency's logarithm. At 1.5, the p99 is 33 times the median.
    sigma: float
    # Meanwhile all versions fail more often, and are slower.
    incident_s: tuple[float, float] = (0.0, 0.0)
    incident_errors: float = 0.0
    incident_slowness: float = 1.0
    # How the canary differs.
    more_errors: float = 0.0
    slowness: float = 1.0


def any_service(random, *, max_errors=0.2):
    """At the least traffic, the first step gets 300 calls before its time-out."""
    return Service(
        calls_per_s=50 * 100 ** random.random(),
        error_share=random.choice((0, random.random() ** 2, random.random()))
        * max_errors,
        median_ms=20 * 20 ** random.random(),
        sigma=random.uniform(0.3, 1.5),
    )


def with_incident(random, service):
    if random.random() < 0.5:
        begin_s = random.uniform(0, 170)
        service.incident_s = begin_s, begin_s + random.uniform(4, 30)
        service.incident_errors = random.choice((0, random.random()))
        service.incident_slowness = random.choice((1, 3, 20))
    return service


def binomial(random, count, chance):
    if chance > 0.5:
        return count - binomial(random, count, 1 - chance)
    if (mean := count * chance) > 30:
        return min(count, max(0, round(random.gauss(mean, sqrt(mean * (1 - chance))))))
    hits = place = 0
    while chance > 0:  # From one hit to the next.
        place += int(log(1 - random.random()) / log(1 - chance)) + 1
        if place > count:
            break
        hits += 1
    return hits


def reported(random, service, version, calls, now_s):
    """Count the calls of one report of the library."""
    errors, median_ms = service.error_share, service.median_ms
    if service.incident_s[0] <= now_s < service.incident_s[1]:
        errors = max(errors, service.incident_errors)
        median_ms *= service.incident_slowness
    if version == "v2":
        errors, median_ms = errors + service.more_errors, median_ms * service.slowness
    counts = VersionCounts(version, calls, binomial(random, calls, min(1, errors)))
    size = min(calls, MAX_SAMPLE)
    sample_ms = [median_ms * exp(random.gauss(0, service.sigma)) for _ in range(size)]
    add_sample(counts.latencies, calls, sample_ms)
    counts.squares = calls * calls / size
    return counts


def released(random, service, schedule=SCHEDULE):
    """Return the decision that ends a release, and the share at that time."""
    began_ms = random.randrange(60_000, 120_000)
    comparison, now_s, step_s = Comparison(began_ms), 0.0, 0.0
    stable, pct = version("v1", 1, 1, traffic=CALLED), schedule.steps[0]
    canary = Canary("v2", "running", pct, "then", 0.0)
    rollout = Rollout(schedule, shop((), canary), now_s)
    while True:
        now_s += schedule.look_s
        step_ms = began_ms + int(step_s * 1000)
        calls = round(service.calls_per_s * schedule.look_s * random.uniform(0.5, 1.5))
        own = binomial(random, calls, pct / 100)
        counts = tuple(
            reported(random, service, version, count, now_s)
            for version, count in (("v1", calls - own), ("v2", own))
            if count
        )
        item = ServiceCounts(ServiceName("shop"), 2_000, step_ms, counts)
        now_ms = began_ms + int(now_s * 1000)
        comparison.add(now_ms, item)
        verdict, reason, *_ = comparison.judge(
            "v2", now_ms, step_ms=step_ms, is_new=True
        )
        judged = version("v2", 1, 1, traffic=CALLED, verdict=verdict, reason=reason)
        canary = Canary("v2", "running", pct, "then", now_s - step_s)
        traffic = shop((stable, judged), canary)
        decision = rollout.decide(traffic, now_s)
        if decision.what is Action.SHARE:
            pct, step_s = decision.pct, now_s
        elif decision.what is not Action.WAIT:
            return decision, pct


def sizes(usual, whole):
    return [
        pytest.param(usual, marks=pytest.mark.slow),
        pytest.param(whole, marks=pytest.mark.before_release),
    ]


@pytest.mark.slow
@pytest.mark.parametrize("count", sizes(100, 1_000))
def test_at_most_one_equal_version_in_100_is_rolled_back(count):
    rolled_back = {}
    for seed in range(count):
        random = Random(seed)
        decision, _ = released(random, with_incident(random, any_service(random)))
        if decision.what is not Action.PROMOTE:
            rolled_back[seed] = decision.reason
    assert len(rolled_back) <= count // 100, rolled_back


@pytest.mark.slow
@pytest.mark.parametrize("count", sizes(20, 500))
@pytest.mark.parametrize("fault", [{"more_errors": 0.1}, {"slowness": 3.0}], ids=str)
def test_a_bad_version_is_never_promoted(fault, count):
    ends = Counter()
    for seed in range(count):
        random = Random(seed)
        service = with_incident(random, any_service(random, max_errors=0.05))
        vars(service).update(fault)
        decision, pct = released(random, service)
        ends[decision.what, pct] += 1
    assert {what for what, _ in ends} == {Action.ROLL_BACK}
    assert ends[Action.ROLL_BACK, SCHEDULE.steps[0]] >= 0.9 * count
