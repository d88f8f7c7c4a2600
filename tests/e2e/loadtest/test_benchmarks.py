"""`python -m bench --url` against a cluster with tokens and TLS."""

import subprocess
import sys

import pytest

from bench.launchers.replica import TOP, environment
from bench.runs.results import load
from bench.scenarios import SCENARIOS
from tests.e2e.loadtest.own_cluster import DEADLINE_S, own_cluster, read

pytestmark = pytest.mark.realtime
USUAL = ("discovery", "capacity")
OTHERS = [
    name for name, one in SCENARIOS.items() if one.takes_url and name not in USUAL
]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with own_cluster(tmp_path_factory.mktemp("benchmarks")) as cluster:
        yield cluster


def benchmark(cluster, path, name, **settings):
    line = (name, "--quick", "--only-named", "--json", path)
    return subprocess.run(
        [sys.executable, "-m", "bench", *line, "--url", ",".join(cluster.urls)],
        env=environment(settings),
        cwd=TOP,
        capture_output=True,
        text=True,
        timeout=DEADLINE_S,
    )


@pytest.mark.parametrize(
    "name",
    [*USUAL, *(pytest.param(n, marks=pytest.mark.before_release) for n in OTHERS)],
)
def test_a_scenario_needs_only_the_token_for_its_prefix(cluster, tmp_path, name):
    path = tmp_path / "run.json"

    done = benchmark(cluster, path, name, SERVICE_REGISTRY_TOKEN="tester")

    assert done.returncode == 0, done.stdout + done.stderr
    (outcome,) = load(path).outcomes
    assert outcome.samples
    assert [one.side for one in outcome.samples if one.errors or not one.requests] == []
    assert read(cluster, "/outages")["down"] == []


def test_a_wrong_token_is_named_as_the_cause(cluster, tmp_path):
    done = benchmark(cluster, tmp_path / "x", "discovery", SERVICE_REGISTRY_TOKEN="no")

    assert done.returncode == 2
    assert "401" in done.stdout
    assert "SERVICE_REGISTRY_TOKEN" in done.stdout
