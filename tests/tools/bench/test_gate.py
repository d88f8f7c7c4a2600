"""The gate is red when the median of its turns is more than 10 % above the release."""

import pytest

from bench import gate
from bench.gate_platform import COLD_READ, STEADY_HEARTBEAT
from bench.slices import RequestFailed

FAILS = None


def verdict(*read_us: float | None) -> tuple[int, int]:
    """Return the exit code and the turns taken; the release needs 100 us in each."""
    left = list(read_us)

    def take_turn(_number: int) -> gate.Turn:
        used_us = left.pop(0)
        if used_us is FAILS:
            raise RequestFailed("no leader")
        return {"heartbeat": (50.0, 50.0), "read": (used_us, 100.0)}

    return gate.judge(gate.measure(take_turn)), len(read_us) - len(left)


@pytest.mark.parametrize("read_us", [60.0, 100.0, 104.0])
def test_clear_result_is_green_after_five_turns(read_us: float) -> None:
    assert verdict(*[read_us] * 9) == (0, 5)


def test_loss_within_the_limit_is_green_after_all_turns() -> None:
    assert verdict(*[107.0] * 9) == (0, 9)
    assert verdict(*[109.0] * 21) == (0, 21)


def test_loss_in_one_figure_is_red_and_named(
    capsys: pytest.CaptureFixture[str],
) -> None:
    assert verdict(*[111.0] * 21) == (1, 21)
    out = capsys.readouterr().out
    assert "too slow: CPU per read" in out
    assert "too slow: CPU per heartbeat" not in out


def test_unlucky_first_turns_do_not_make_it_red() -> None:
    assert verdict(*[150.0] * 4, *[100.0] * 5) == (0, 9)


def test_result_near_the_limit_is_judged_by_all_of_more_turns() -> None:
    assert verdict(*[111.0] * 9, *[105.0] * 12) == (0, 21)
    assert verdict(*[111.0] * 11, *[105.0] * 10) == (1, 21)
    assert verdict(*[109.0] * 9, *[112.0] * 12) == (1, 21)


def test_lucky_turns_do_not_hide_a_loss() -> None:
    assert verdict(80.0, 80.0, *[115.0] * 7) == (1, 9)


@pytest.mark.parametrize("kind", [COLD_READ, STEADY_HEARTBEAT])
@pytest.mark.parametrize(
    ("release", "used_us", "code"),
    [("0.3.0", 50.0, 0), ("0.3.0", 95.0, 1), ("0.4.0", 100.0, 0), ("0.4.0", 111.0, 1)],
)
def test_lost_gain_is_red_beside_any_release(
    kind: str, release: str, used_us: float, code: int
) -> None:
    figures = gate.measure(lambda _: {kind: (used_us, 100.0)}, release)

    assert gate.judge(figures) == code


def test_turn_with_a_failed_request_is_repeated() -> None:
    assert verdict(FAILS, 100.0, FAILS, *[100.0] * 9) == (0, 7)


def test_requests_that_keep_failing_give_no_verdict() -> None:
    with pytest.raises(RequestFailed):
        verdict(100.0, FAILS, FAILS, FAILS)


def test_clone_without_the_release_fails(capsys: pytest.CaptureFixture[str]) -> None:
    assert gate.main("0" * 40) == 2
    out = capsys.readouterr().out
    assert "cannot compare" in out
    assert "green" not in out
