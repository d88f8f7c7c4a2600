"""Probes judge servers that misbehave as 0.4.0 did. See `tests/programs/probes/`."""

import socket
import sys

import pytest

from bench.launchers.other_version import unpack
from tests.programs.probes.answers import OK, answer
from tests.programs.probes.cases import HTTPS, Case, Probe, listed_cases, random_case
from tests.programs.probes.judge import faults, play, unexplained
from tests.programs.probes.record import COMMIT, recorded
from tests.support.examples import examples

pytestmark = pytest.mark.slow
# Virtual time assumes that loopback delivers at once, but a busy kernel may not. So a
# case fails only if it also does with this real pause in each turn of the loop.
PATIENCE_S = 0.001
PARTS = 8


@pytest.fixture(autouse=True)
def _needs_addresses():
    if sys.platform != "linux":
        pytest.skip("needs several addresses of loopback")
    try:
        socket.create_server(("::1", 0), family=socket.AF_INET6).close()
    except OSError:
        pytest.skip("needs IPv6")


def assert_no_complaints(cases, complaints_of):
    for case, found in zip(cases, complaints_of(cases, 0.0), strict=True):
        if found:
            assert complaints_of([case], PATIENCE_S) == [[]], case.name


def differences(cases, released, patience_s):
    played = zip(cases, released, play(cases, patience_s=patience_s), strict=True)
    return [faults(new) + unexplained(case, old, new) for case, old, new in played]


def test_results_requests_and_connections_are_the_recorded_ones():
    pairs = recorded()
    released = {id(case): outcomes for case, outcomes in pairs}

    def complaints_of(cases, patience_s):
        return differences(cases, [released[id(case)] for case in cases], patience_s)

    assert_no_complaints([case for case, _ in pairs], complaints_of)


@pytest.mark.before_release
@pytest.mark.parametrize("part", range(PARTS))
def test_release_and_today_differ_only_for_known_reasons(part, tmp_path):
    unpack(COMMIT, tree := tmp_path / "release")

    def complaints_of(cases, patience_s):
        return differences(cases, play(cases, tree, patience_s=patience_s), patience_s)

    cases = [*listed_cases(), *map(random_case, range(1000))]
    assert_no_complaints(cases[part::PARTS], complaints_of)


@pytest.mark.parametrize("loop", ["uvloop", "asyncio"])
def test_random_and_cancelled_probes_end_in_time_and_leave_nothing_open(loop):
    def complaints_of(cases, patience_s):
        return list(map(faults, play(cases, loop=loop, patience_s=patience_s)))

    cases = [random_case(seed, cancels=True) for seed in range(examples(240))]
    assert_no_complaints(cases, complaints_of)


def test_unasked_answer_does_not_hide_a_failure_from_the_next_probe():
    def complaints_of(cases, patience_s):
        played = play(cases, patience_s=patience_s)
        return [[] if last.result["cause"] == "503" else [last] for _, last in played]

    cases = [
        Case(
            f"{path} {first}",
            [Probe([s], "web.test", path) for s in (first, [answer(503)])],
        )
        for first in ([OK + OK], [OK[:-1], OK[-1:] + OK], [OK, 3.0, OK])
        for path in ("/", HTTPS)
    ]
    assert_no_complaints(cases, complaints_of)
