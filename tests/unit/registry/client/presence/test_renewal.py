"""The times of heartbeats, normally and after failures."""

from random import Random

import pytest

from registry.client.presence.keeper import PERMANENT_S, Renewal

TTL_S = 15.0


def test_two_heartbeats_may_be_lost() -> None:
    renewal = Renewal(TTL_S, lambda: 0.999)
    due_s = 0.0
    for _ in range(2):
        due_s = renewal.acknowledged(due_s)

    assert due_s < TTL_S - 3.0


def test_idle_client_sends_at_most_one_heartbeat_per_interval() -> None:
    renewal = Renewal(TTL_S, Random(1).random)
    intervals = [renewal.acknowledged(0.0) for _ in range(200)]

    assert min(intervals) >= TTL_S / 3
    assert len(set(intervals)) > 150


def test_failed_heartbeat_is_repeated_soon_and_then_every_second() -> None:
    renewal = Renewal(TTL_S, lambda: 1.0)
    pauses = [renewal.failed(100.0, is_refused=False) - 100.0 for _ in range(6)]

    assert pauses == pytest.approx([0.1, 0.2, 0.4, 0.8, 1.0, 1.0])
    renewal.acknowledged(100.0)
    assert renewal.failed(0.0, is_refused=False) == pytest.approx(0.1)


def test_refused_heartbeat_waits_for_an_interval() -> None:
    assert Renewal(TTL_S, lambda: 0.0).failed(0.0, is_refused=True) == TTL_S / 3


def test_permanent_registration_is_checked_every_minute() -> None:
    assert Renewal(0.0, lambda: 0.0).acknowledged(0.0) == PERMANENT_S


@pytest.mark.parametrize(("ttl_s", "due_s"), [(TTL_S, 1), (1.5, 0.5), (0, PERMANENT_S)])
def test_the_first_heartbeat_comes_early(ttl_s, due_s) -> None:
    assert Renewal(ttl_s, lambda: 0.0).registered(0.0) == due_s
