"""The speed gate is red only if its turns show that a request has passed a limit."""

from collections.abc import Collection
from itertools import pairwise
from math import exp
from random import Random

import pytest

from bench import gate
from bench.gate_limits import RATIOS, STEP_LIMIT, Rows, Verdict, limit, verdict
from bench.launchers.releases import LAST_RELEASE, RELEASES
from bench.load.sockets import NoLeader, RequestFailed
from bench.peers.versions import BASELINE

EQUAL = dict.fromkeys(gate.KINDS, 1.0)


def judged(*reads: float | Exception, rows: Rows | None = None) -> tuple[int, int]:
    """Return the exit code and the turns taken. Only reads differ from the release."""
    left = list(reads)

    def take_turn(_number: int, _wanted: Collection[str]) -> dict[str, float]:
        if isinstance(read := left.pop(0), Exception):
            raise read
        return EQUAL | {"read": read}

    return gate.judge(take_turn, rows or {}), len(reads) - len(left)


@pytest.mark.parametrize("read", [0.6, 1.0, 1.09])
def test_clear_result_is_green_after_three_turns(read: float) -> None:
    assert judged(*[read] * 9) == (0, 3)


def test_loss_in_one_request_is_red_and_named(
    capsys: pytest.CaptureFixture[str],
) -> None:
    assert judged(*[1.11] * 9) == (1, 6)
    lines = capsys.readouterr().out.splitlines()
    assert [x.split()[:2] for x in lines if "too slow" in x] == [["read", "1.110"]]


def test_unlucky_first_turns_do_not_make_it_red() -> None:
    assert judged(*[1.5] * 5, *[1.0] * 16) == (0, 11)


def test_lucky_turns_do_not_hide_a_loss() -> None:
    assert judged(0.8, 0.8, *[1.15] * 19) == (1, 12)


def test_result_at_the_limit_is_green_and_named(
    capsys: pytest.CaptureFixture[str],
) -> None:
    assert judged(*[1.09, 1.11] * 11) == (0, 11)
    assert Verdict.NEAR in capsys.readouterr().out


@pytest.mark.parametrize(("read", "code"), [(1.02, 0), (1.04, 1)])
def test_losses_of_all_releases_are_multiplied(read: float, code: int) -> None:
    rows = {"0.4.0": {"read": 1.08}, "0.5.0": {"read": 1.08, "heartbeat": 1.1}}

    assert judged(*[read] * 9, rows=rows)[0] == code


def test_a_gain_cannot_be_spent_at_once() -> None:
    assert judged(*[1.11] * 9, rows={"0.4.0": {"read": 0.5}})[0] == 1


def test_further_turns_ask_only_for_undecided_requests() -> None:
    asked = []

    def take_turn(_number: int, wanted: Collection[str]) -> dict[str, float]:
        asked.append(tuple(wanted))
        return {kind: 1.2 if kind == "heartbeat" else 1.0 for kind in wanted}

    assert gate.judge(take_turn, {}) == 1
    assert asked == [gate.KINDS] * 3 + [("heartbeat",)] * 3


def test_turn_with_an_election_or_a_time_out_is_repeated() -> None:
    assert judged(NoLeader(), 1.0, TimeoutError(), *[1.0] * 9) == (0, 5)


def test_turns_that_keep_stalling_give_no_verdict() -> None:
    with pytest.raises(NoLeader):
        judged(1.0, *[NoLeader()] * 3, *[1.0] * 9)


@pytest.mark.parametrize("failure", [RequestFailed("404"), ConnectionResetError()])
def test_turn_with_a_wrong_answer_is_not_repeated(failure: Exception) -> None:
    with pytest.raises(type(failure)):
        judged(1.0, failure, *[1.0] * 9)


def test_clone_without_the_release_fails(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(RELEASES, LAST_RELEASE, "0" * 40)

    assert gate.main() == 2
    out = capsys.readouterr().out
    assert "cannot compare" in out
    assert "green" not in out


def test_each_release_since_the_baseline_has_a_row() -> None:
    releases = list(RELEASES)
    assert list(RATIOS) == releases[releases.index(BASELINE) + 1 :], (
        "measure it with `python -m bench gate --release VERSION`"
    )
    # A request that is renamed or left out would lose its former ratios.
    kinds = [set(row) for row in (*RATIOS.values(), gate.KINDS)]
    assert all(former and former <= later for former, later in pairwise(kinds))


def test_a_row_is_the_median_of_all_turns() -> None:
    row = gate.measure_row(lambda number, _: EQUAL | {"read": 1 + number**2 / 1_000})

    assert row == EQUAL | {"read": 1.1}


# A turn's ratio is log-normal around the true one. These are the standard deviations
# of a usual request and of the noisiest, on two shared cores. Outliers come on top.
USUAL, NOISY = 0.04, 0.06
OUTLIERS, OF_OUTLIERS = 0.05, 0.3


def share_of_red(
    true: float, noise: float, highest: float = STEP_LIMIT, runs: int = 10_000
) -> float:
    random, red = Random(1), 0
    for _ in range(runs):
        ratios: list[float] = []
        while (found := verdict(ratios, highest)) is None:
            deviation = OF_OUTLIERS if random.random() < OUTLIERS else noise
            ratios.append(true * exp(random.gauss(0, deviation)))
        red += found is Verdict.TOO_SLOW
    return red / runs


@pytest.mark.parametrize(
    ("true", "noise", "least", "most"),
    [
        (1.00, USUAL, 0, 0),
        (1.00, NOISY, 0, 0),
        (1.05, USUAL, 0, 0),
        (1.05, NOISY, 0, 0.0005),
        (1.15, USUAL, 0.93, 1),
        (1.15, NOISY, 0.69, 1),
        (1.25, USUAL, 0.999, 1),
        (1.25, NOISY, 0.998, 1),
    ],
)
def test_noise_is_green_and_a_loss_is_red(
    true: float, noise: float, least: float, most: float
) -> None:
    assert least <= share_of_red(true, noise) <= most


def test_the_recorded_losses_leave_equal_code_green() -> None:
    tightest = min(limit(kind, RATIOS) for kind in gate.KINDS)

    assert share_of_red(1.0, USUAL, tightest) < 0.001
