"""The samples of the last minutes: rates, percentiles, and what a pause leaves out."""

import asyncio

import pytest

from bench.fakes.clock import START_WALL_MS
from registry.telemetry.activity import EVERY_S, MAX_SAMPLES, Activity, Sample
from tests.support.api.use_cases import UseCases

MISSED = Sample()
QUIET = Sample(0.0, 0.0, 0.0)
LIST = ("GET", "/services")


class World:
    """A sampler whose clock is moved by hand."""

    def __init__(self) -> None:
        cases = UseCases()
        self.clock = cases.fake_clock
        self.metrics = cases.metrics
        self.activity = Activity(self.metrics, self.clock)

    def requests(self, count: int, status: int = 200) -> None:
        self.metrics.observe_request(*LIST, status, count)

    def after(self, seconds: float) -> list[Sample]:
        """Let time pass, and wake the sampler once."""
        self.clock.advance(seconds)
        self.activity.look()
        return list(self.activity.samples)


def test_requests_count_per_second_with_refusals_and_errors_apart() -> None:
    world = World()
    world.requests(10)
    world.requests(5, status=404)
    world.requests(1, status=503)
    world.after(EVERY_S)
    world.requests(5)

    first, second = world.after(EVERY_S)

    assert first[:3] == (3.2, 1.0, 0.2)
    assert second[:3] == (1.0, 0.0, 0.0)


def test_percentiles_are_interpolated_within_their_bucket() -> None:
    world = World()
    for _ in range(98):
        world.metrics.observe_latency(*LIST, 0.002)  # 1 to 2.5 ms
    for _ in range(2):
        world.metrics.observe_latency("GET", "/why", 0.04)  # 25 to 50 ms

    (sample,) = world.after(EVERY_S)

    assert sample.p50_ms == pytest.approx(1 + 1.5 * 50 / 98, abs=0.01)
    assert sample.p99_ms == 37.5
    assert world.after(EVERY_S)[-1] == QUIET


def test_latencies_beyond_the_last_bucket_show_its_bound() -> None:
    world = World()
    world.metrics.observe_latency(*LIST, 60.0)

    assert world.after(EVERY_S)[0].p50_ms == 5000.0


def test_a_pause_leaves_a_gap_and_no_peak() -> None:
    world = World()
    world.requests(5)
    world.after(EVERY_S)
    assert world.after(3 * EVERY_S + 2)[1:] == [MISSED] * 3
    world.requests(5_000)  # They had waited for the replica.
    assert world.after(3)[4:] == [MISSED]
    world.requests(5)

    samples = world.after(EVERY_S)

    assert samples == [Sample(1.0, 0.0, 0.0), *[MISSED] * 4, Sample(1.0, 0.0, 0.0)]


def test_waking_a_little_late_changes_neither_rates_nor_distances() -> None:
    world = World()
    for count in (52, 50, 50, 50):
        world.requests(count)
        world.after(world.activity.look() + 0.2)

    assert [sample.requests for sample in world.activity.samples] == [10.0] * 4
    assert world.activity.look() == pytest.approx(EVERY_S - 0.2)


def test_a_jump_of_the_wall_clock_moves_only_the_time_shown() -> None:
    world = World()
    world.requests(5)
    world.clock.ahead_s = 3600.0

    assert world.after(EVERY_S) == [Sample(1.0, 0.0, 0.0)]
    world.clock.advance(2.0)
    assert world.activity.ended_ms() == START_WALL_MS + (3600 + EVERY_S) * 1000


def test_only_the_last_minutes_are_kept() -> None:
    world = World()
    for _ in range(MAX_SAMPLES + 5):
        world.after(EVERY_S)
    assert list(world.activity.samples) == [QUIET] * MAX_SAMPLES

    assert world.after(10.0**6) == [MISSED] * MAX_SAMPLES


async def test_the_sampler_waits_for_the_end_of_the_next_sample() -> None:
    world = World()
    world.clock.advance(EVERY_S)
    running = asyncio.create_task(world.activity.run())
    await asyncio.sleep(0)
    await asyncio.sleep(0)

    assert list(world.activity.samples) == [QUIET]
    assert not running.done()
    running.cancel()
