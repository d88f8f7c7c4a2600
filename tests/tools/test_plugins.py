"""Our plugins of pytest, in runs of their own: second tries, turns, leaks and tiers."""

import os
import re
import subprocess
import sys
from itertools import permutations, product

import pytest

from tests.support.pages import TOP
from tests.support.plugins.tiers import tier_of
from tests.support.seeds import WITHOUT_GIT, commit_seed, version_seed

pytestmark = pytest.mark.gate

HEAD = """
import asyncio, collections, itertools, socket, sys, time
from pathlib import Path

import pytest

from bench.launchers.deadlines import expect_within
from bench.launchers.waiting import wait_until

tries = collections.Counter()

def is_first_try(name):
    tries[name] += 1
    return tries[name] == 1
"""


def run_in_ci(module, folder, workers=0, more=(), **variables):
    """Return the output, and the names of the tests that have failed."""
    (folder / "test_module.py").write_text(HEAD + module)
    options = ("-c", TOP / "pyproject.toml", "-p", "tests.conftest", f"-n{workers}")
    done = subprocess.run(
        [
            sys.executable,
            "-m",
            "pytest",
            *options,
            *more,
            "--tb=short",
            "--basetemp",
            folder / "t",
            folder,
        ],
        cwd=TOP,
        env={"PYTHONPATH": str(TOP), "CI": "true", "PATH": os.environ["PATH"]}
        | variables,
        capture_output=True,
        text=True,
        timeout=280,
    )
    failed = set(re.findall(r"^(?:FAILED|ERROR) \S*::(\S+)", done.stdout, re.MULTILINE))
    assert done.returncode == bool(failed), done.stdout + done.stderr
    return done.stdout, failed


EVERY_COMBINATION = """
def act(fault, is_first):
    if fault == "slow" or (fault == "late" and is_first):
        expect_within(1, 2, "the answer")
    if is_first:
        assert fault != "wrong"
        wait_until(lambda: fault != "never", "the write", deadline_s=0)

@pytest.fixture(params=CASES, ids="-".join)
def case(request):
    is_first = is_first_try(request.param)
    yield request.param, is_first
    act(request.param[2], is_first)

@pytest.mark.e2e
def test(case):
    faults, is_first = case
    act(faults[0], is_first)
    act(faults[1], is_first)
"""


def test_only_a_test_that_was_late_once_passes_at_a_second_try(tmp_path):
    """Each case has two steps and a teardown. Only "slow" happens at both tries."""
    cases = list(product(("fine", "late", "slow", "wrong", "never"), repeat=3))

    said, failed = run_in_ci(f"CASES = {cases}\n{EVERY_COMBINATION}", tmp_path)

    faults = {
        f"test[{one}-{two}-{end}]": {one, two, f"{end} end"} - {"fine", "fine end"}
        for one, two, end in cases
    }
    repeated = set(re.findall(r"::(\S+): the answer took 2.000 s", said))
    assert failed == {name for name, its in faults.items() if its - {"late"}}
    assert repeated == {
        n for n, its in faults.items() if set() < its <= {"late", "slow"}
    }


SHARED_FIXTURES = """
@pytest.fixture(scope="module")
def took_s():
    return 2 if is_first_try("took_s") else 0

@pytest.fixture(scope="module")
def judge():
    yield
    assert not is_first_try("judge")

def test_late(took_s):
    expect_within(1, took_s, "it")

def test_judged(judge):
    expect_within(1, 2 if is_first_try("judged") else 0, "it")

def test_skipped():
    if not is_first_try("skipped"):
        pytest.skip()
    expect_within(1, 2, "it")
"""


def test_second_try_has_new_fixtures_and_erases_no_failure(tmp_path):
    assert run_in_ci(SHARED_FIXTURES, tmp_path)[1] == {"test_judged", "test_skipped"}


LOSS = """
from tests.programs.chaos.beds.processes import process_bed
from tests.programs.chaos.findings import Late
from tests.programs.chaos.run import cluster_settings, run_chaos

@pytest.mark.e2e
def test_chaos(tmp_path):
    if not is_first_try("chaos"):
        return
    planted = ("tests.support.processes.planted", "lose-one-write", "serve")
    command = (sys.executable, "-m", *planted)
    settings = cluster_settings()
    with process_bed(tmp_path, settings=lambda _: settings, command=command) as bed:
        outcome = run_chaos(bed, seed=1, seconds=0, folder=tmp_path / "run", steps=[])
    outcome.findings.insert(0, Late("lives", 0.0, "it left the list late"))
    outcome.expect_no_findings()
"""


@pytest.mark.e2e
def test_one_lost_write_fails_the_run_although_a_second_try_would_pass(tmp_path):
    said, failed = run_in_ci(LOSS, tmp_path)

    assert failed == {"test_chaos"}
    assert re.search(r"writes: .* is there again, deregistered by", said)
    assert "It has also missed a deadline" in said
    assert "second tries" not in said


TURNS = """
@pytest.mark.parametrize("number", range(3))
@pytest.mark.parametrize("kind", [
    pytest.param("realtime", marks=pytest.mark.realtime),
    pytest.param("alone", marks=[pytest.mark.realtime, pytest.mark.heavy]),
    "usual",
    "late",
])
def test(kind, number):
    if kind == "late":
        kind = "usual" if is_first_try(number) else "alone"
        expect_within(0, kind == "usual", "it")
    began_s = time.monotonic()
    time.sleep(0.05 + number / 10)
    with Path(__file__).with_name("turns").open("a") as file:
        file.write(f"{kind} {began_s} {time.monotonic()}\\n")
"""


def test_real_deadlines_and_second_tries_run_beside_no_other_kind(tmp_path):
    assert run_in_ci(TURNS, tmp_path, workers=3)[1] == set()

    turns = [line.split() for line in (tmp_path / "turns").read_text().splitlines()]
    assert len(turns) == 15
    for (kind, began_s, ended_s), (other, at_s, _) in permutations(turns, 2):
        if float(began_s) <= float(at_s) < float(ended_s):
            assert kind == other != "alone"


LEAKS = """
kept = []

@pytest.fixture(scope="module")
def pool():
    sockets = []
    yield sockets
    sockets[0].close()

def leak_in_a_cycle():
    cycle = [socket.socket()]
    cycle.append(cycle)

def test_leak_in_a_cycle():
    leak_in_a_cycle()

def test_leak_that_is_referenced():
    kept.append(socket.socket())

async def test_leak_of_a_server():
    await asyncio.start_server(print, "127.0.0.1")

def test_leak_beside_a_shared_fixture(pool):
    leak_in_a_cycle()

def test_socket_of_a_shared_fixture(pool):
    pool.append(socket.socket())

def test_later_collection():
    import gc
    kept.clear()
    gc.collect()
"""


def test_leaked_socket_fails_the_test_that_has_leaked_it(tmp_path):
    assert run_in_ci(LEAKS, tmp_path)[1] == set(re.findall(r"test_leak\w+", LEAKS))


@pytest.mark.parametrize(
    ("markers", "tier"),
    [
        ("", "quick"),
        ("e2e main_job", "quick"),
        ("slow", "gate"),
        ("clients before_release gate", "gate"),
        ("before_release", "full"),
        ("e2e soak", "full"),
    ],
)
def test_markers_give_the_tier(markers, tier):
    assert tier_of(set(markers.split())) == tier


def test_seed_follows_from_the_commit(tmp_path):
    git = ("git", "-C", tmp_path, "-c", "user.name=a", "-c", "user.email=a@example.org")
    subprocess.run([*git, "init"], check=True)
    seeds = []
    for title in "ab":
        subprocess.run([*git, "commit", "--allow-empty", "-m", title], check=True)
        seeds += [commit_seed.__wrapped__(tmp_path) for _ in range(2)]

    assert seeds[0] == seeds[1] != seeds[2] == seeds[3]


def test_seed_of_policies_follows_from_the_version_alone(tmp_path):
    def seed_of(version, description=""):
        project = f'[project]\nversion = "{version}"\ndescription = "{description}"'
        (tmp_path / "pyproject.toml").write_text(project)
        return version_seed.__wrapped__(tmp_path)

    assert seed_of("1.2.3") == seed_of("1.2.3", "changed")
    assert abs(seed_of("1.2.3") - seed_of("1.2.4")) > 10_000


SEEDED = """
from tests.support.seeds import policy_seed, run_seed

def test_safety(): pytest.fail(f"safety has {run_seed()}", pytrace=False)

def test_policy(): pytest.fail(f"policy has {policy_seed()}", pytrace=False)

def test_without_a_seed(): pytest.fail("wrong")
"""


@pytest.mark.parametrize(
    ("variables", "of_safety", "of_policy", "more"),
    [
        ({}, "commit", "version", ""),
        ({"SEED": "7"}, "given", "given", ""),
        ({"ALL_EXAMPLES": "true"}, "commit", "commit", " ALL_EXAMPLES=true"),
    ],
    ids=["gate", "given", "full"],
)
def test_each_kind_of_judge_gets_its_seed_and_a_failure_prints_it(
    tmp_path, variables, of_safety, of_policy, more
):
    seeds = {"commit": commit_seed(TOP), "version": version_seed(TOP), "given": 7}

    output, _ = run_in_ci(SEEDED, tmp_path, **variables)

    assert f"safety has {seeds[of_safety]}\n" in output
    assert f"policy has {seeds[of_policy]}\n" in output
    assert re.findall("^Repeat this test with (.*)", output, re.MULTILINE) == [
        f"SEED={seeds[kind]}{more}" for kind in (of_safety, of_policy)
    ]


def test_seed_needs_neither_a_history_nor_git(tmp_path, monkeypatch):
    monkeypatch.setenv("CI", "true")
    assert commit_seed.__wrapped__(tmp_path) == WITHOUT_GIT

    (tmp_path / ".git").mkdir()
    monkeypatch.setenv("PATH", str(tmp_path))
    assert commit_seed.__wrapped__(tmp_path) == WITHOUT_GIT


WITHOUT_CHROMIUM = """
from bench.launchers import browser

browser.NAMES = ("no-such-browser",)

def test_before(): pass

@pytest.mark.browser
def test_marked(): pass

def test_after(): pass
"""


def test_only_a_marked_test_needs_a_browser(tmp_path):
    output, failed = run_in_ci(WITHOUT_CHROMIUM, tmp_path)
    assert failed == {"test_marked"}
    assert "none of no-such-browser is on PATH" in output


A_BUSY_CHILD_AND_A_SKIP = """
import subprocess

def test_child():
    code = "import time\\nwhile time.process_time() < 0.3: pass"
    subprocess.run([sys.executable, "-c", code], check=True)

def test_needs_root():
    pytest.skip("needs root")
"""


def test_options_record_the_times_of_each_file_and_refuse_skips(tmp_path):
    table = tmp_path / "times" / "all.tsv"
    options = (f"--times={table}", "--no-skips")

    output, failed = run_in_ci(A_BUSY_CHILD_AND_A_SKIP, tmp_path, more=options)

    _, row = table.read_text().splitlines()
    wall_s, cpu_s, tests, _ = row.split("\t")
    assert min(float(wall_s), float(cpu_s)) >= 0.3
    assert tests == "2"
    assert row in output
    assert failed == {"test_needs_root"}
