"""The 99th percentile of disk syncs covers the last minutes only."""

from bench.fakes.clock import FakeClock
from registry.telemetry.counters import RECENT_S, SyncTimes


def test_no_value_before_the_first_sync() -> None:
    assert SyncTimes(FakeClock().now_s).p99_s() is None


def test_one_slow_sync_of_hundreds_does_not_count() -> None:
    times = SyncTimes(FakeClock().now_s)
    for number in range(200):
        times.observe(0.5 if number % 100 == 50 else 0.001)
    assert times.p99_s() == 0.001
    times.observe(0.5)

    assert times.p99_s() == 0.5
    assert times.latencies.buckets()[-1] == ("+Inf", 201)


def test_one_slow_sync_after_the_start_does_not_count() -> None:
    times = SyncTimes(FakeClock().now_s)
    for took_s in (0.5, 0.001, 0.002):
        times.observe(took_s)
    assert times.p99_s() == 0.002
    times.observe(0.4)

    assert times.p99_s() == 0.4


def test_old_syncs_are_forgotten() -> None:
    clock = FakeClock()
    times = SyncTimes(clock.now_s)
    times.observe(0.5)
    clock.advance(RECENT_S + 1)
    times.observe(0.002)

    assert times.p99_s() == 0.002
    assert times.latencies.buckets()[-1] == ("+Inf", 2)
