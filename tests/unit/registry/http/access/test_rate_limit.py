"""The rate limit of a token."""

import pytest

from registry.http.access.grants import RateLimit


def test_the_requests_of_one_second_may_come_at_once() -> None:
    rate_limit = RateLimit(10.0)
    assert [rate_limit.wait_s(100.0) > 0 for _ in range(12)] == [False] * 10 + [
        True
    ] * 2
    assert rate_limit.wait_s(100.0) == pytest.approx(0.1)

    for tenth in range(1, 100):
        assert rate_limit.wait_s(100.0 + tenth / 10) == 0
    assert rate_limit.wait_s(109.9) > 0


def test_refused_requests_do_not_count() -> None:
    rate_limit = RateLimit(0.5)
    assert rate_limit.wait_s(0.0) == 0
    for moment in (0.0, 1.0, 1.9):
        assert rate_limit.wait_s(moment) == pytest.approx(2.0 - moment)

    assert rate_limit.wait_s(2.0) == 0
