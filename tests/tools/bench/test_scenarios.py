"""The table of scenarios: each is explained, and says which options it cannot use."""

from pathlib import Path

import pytest

from bench.__main__ import exit_code, main
from bench.launchers.replica import ReplicaProcess
from bench.running import LEFT_OUT
from bench.runs.results import Outcome, cost, load
from bench.scenarios import ALIASES, SCENARIOS
from bench.scenarios.health import scale
from tests.support.pages import TOP


@pytest.fixture(autouse=True)
def _restore_forking(monkeypatch: pytest.MonkeyPatch) -> None:
    # A run sets this for the whole process.
    monkeypatch.setattr(ReplicaProcess, "is_forked", ReplicaProcess.is_forked)


def test_every_scenario_is_named_in_the_docs() -> None:
    page = (TOP / "docs/internals/benchmarking.md").read_text()

    assert [name for name in SCENARIOS if f"`{name}`" not in page] == []


def test_url_leaves_out_the_scenarios_that_need_their_own_cluster(
    tmp_path: Path,
) -> None:
    names = [name for name, one in SCENARIOS.items() if not one.takes_url]
    names += ALIASES
    path = tmp_path / "run.json"

    assert main([*names, "--url", "http://127.0.0.1:1", "--json", str(path)]) == 0
    found = [(one.scenario, one.absent) for one in load(path).outcomes]
    assert found == [(name, (LEFT_OUT,)) for name in names]


@pytest.mark.parametrize("name", ["many", "proofs", "platform", "capacity", "proxy"])
def test_scenario_runs_without_a_failed_request(name: str, tmp_path: Path) -> None:
    path = tmp_path / "run.json"

    assert main(["--quick", name, "--json", str(path)]) == 0
    (outcome,) = load(path).outcomes
    assert outcome.figures
    assert outcome.samples
    assert [one.side for one in outcome.samples if one.errors or not one.requests] == []


def test_both_kinds_of_token_are_compared(tmp_path: Path) -> None:
    path = tmp_path / "run.json"

    assert main(["--quick", "cluster-tokens", "--json", str(path)]) == 0
    (outcome,) = load(path).outcomes
    assert sum(one.name.endswith("cluster / file") for one in outcome.figures) == 2


@pytest.mark.before_release
def test_check_scale_takes_a_size_and_kills_the_leader(tmp_path, monkeypatch):
    monkeypatch.setattr(scale, "MAX_REAL", 0)
    path = tmp_path / "run.json"

    arguments = ["check-scale", "--instances", "200", "--json", str(path)]
    assert main(["--quick", *arguments]) == 0
    found = {one.name: one.value for one in load(path).outcomes[0].figures}
    assert found["200 (stand-in): ours: checks"] > 0
    assert found["200 (stand-in): leader killed: leases lost"] == 0


def test_sick_instance_measures_both_callers(tmp_path: Path) -> None:
    path = tmp_path / "run.json"

    assert main(["--quick", "sick-instance", "--json", str(path)]) == 0
    (outcome,) = load(path).outcomes
    found = {one.name: one.value for one in outcome.figures}
    assert found["library, round_robin: 429"] >= 20
    assert found["proxy, round_robin, no registry: 429"] >= 20


@pytest.mark.parametrize(
    ("name", "value", "code"),
    [("sick-instance", 2.5, 0), ("sick-instance", 2.6, 1), ("proxy", 2.6, 0)],
)
def test_missed_limit_fails_only_a_strict_scenario(name, value, code) -> None:
    outcome = Outcome(name, "", figures=(cost("calls", value, "%", 2.5),))

    assert exit_code([outcome]) == code


def test_unused_peer_is_reported(tmp_path: Path) -> None:
    path = tmp_path / "run.json"

    assert main(["--quick", "picks", "--peer", "etcd=etcd", "--json", str(path)]) == 0
    (outcome,) = load(path).outcomes
    assert outcome.figures
    assert outcome.absent == ("etcd: picks does not measure this peer",)


@pytest.mark.before_release
@pytest.mark.realtime
def test_large_values_cause_no_election_and_end_nothing(tmp_path: Path) -> None:
    path = tmp_path / "run.json"

    assert main(["--quick", "large-values", "--json", str(path)]) == 0
    (outcome,) = load(path).outcomes
    found = {one.name: one.value for one in outcome.figures}
    assert found["elections"] == found["leases and sessions that ended"] == 0
    assert found["p99 of heartbeats"] < 1_000
    assert found["large values"] > 0
