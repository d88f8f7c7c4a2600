"""The log of a program says when its lists of services get old."""

import pytest

from registry.client.watching.view import LOG_AFTER_S, Freshness


def test_outage_and_its_end_are_logged_once(
    caplog: pytest.LogCaptureFixture,
) -> None:
    now_s = 0.0
    freshness = Freshness(lambda: now_s)
    freshness.heard()
    for _ in range(10):
        now_s += LOG_AFTER_S / 2
        freshness.lost()
    freshness.heard()
    freshness.heard()

    told, over = caplog.messages
    assert told.startswith("No replica pushes changes")
    assert over == "The registry pushes changes again"


def test_restart_of_a_replica_is_not_logged(
    caplog: pytest.LogCaptureFixture,
) -> None:
    now_s = 0.0
    freshness = Freshness(lambda: now_s)
    for _ in range(10):
        now_s += LOG_AFTER_S
        freshness.lost()
        freshness.heard()

    assert caplog.messages == []
