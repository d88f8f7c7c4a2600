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


def test_refused_token_is_logged_even_during_a_logged_outage(caplog) -> None:
    now_s = 0.0
    freshness = Freshness(lambda: now_s)
    for refusal in ("", "", "it has expired", "it has expired"):
        now_s += 5.0
        freshness.refusal = refusal
        freshness.lost()

    assert ["it has expired" in line for line in caplog.messages] == [False, True]
