"""What operators and their tools see of a cluster: metrics, status, the doctor."""

import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import orjson
import pytest
from click.testing import CliRunner

from bench.launchers.cluster import READY_S, ProcessCluster, process_cluster
from bench.launchers.http import ask
from bench.launchers.waiting import wait_until
from cluster.transport.keys import generate_key
from registry.commands.root import root
from registry.telemetry.metric_table import COUNTER, GAUGE, GROUPS, METRICS
from tests.deploy.dashboards import queries
from tests.support.machine import prometheus
from tests.support.pages import TOP, replaced
from tests.support.processes.doctor import problems
from tests.support.processes.duties import register
from tests.support.processes.signals import heard

pytestmark = pytest.mark.e2e

_FAMILY = re.compile(r"^# HELP (\S+) (.*)\n# TYPE \S+ (\S+)$", re.MULTILINE)
SWITCHED_OFF = {
    *GROUPS["Logs in SAP HANA"],
    *GROUPS["Only on a read replica"],
    *GROUPS["DNS, where it is served"],
    *GROUPS["xDS over gRPC, where it is served"],
}


@pytest.fixture(scope="module")
def cluster(
    tmp_path_factory: pytest.TempPathFactory,
) -> Iterator[ProcessCluster]:
    """Run three replicas that share a key."""
    folder = tmp_path_factory.mktemp("insight")
    with process_cluster(folder, with_key=True) as running:
        yield running


def test_metrics_are_those_of_the_table(
    cluster: ProcessCluster, closed_port: int
) -> None:
    register(cluster["a"].url, "web", "127.0.0.1", closed_port, ttl_seconds=0)
    text = ask(cluster["a"].url, "/metrics").body.decode()
    told = {name: (kind, meaning) for name, meaning, kind in _FAMILY.findall(text)}

    expected = {n: row[:2] for n, row in METRICS.items() if n not in SWITCHED_OFF}
    assert told == expected
    assert {COUNTER, GAUGE} < {kind for kind, _ in told.values()}


def test_sessions_that_end_are_counted_by_cause(cluster: ProcessCluster) -> None:
    def put(path: str, body: object = None) -> bytes:
        answer = ask(cluster["a"].url, f"/v1/{path}", method="PUT", body=body)
        assert answer.status == 200, answer.body
        return answer.body

    def counted() -> list[bytes]:
        text = b"".join(ask(replica.url, "/metrics").body for replica in cluster)
        return sorted(re.findall(rb'sessions_ended_total{cause="(\w+)"} 1\.0', text))

    put("session/create", {"TTL": "1s"})
    check = {"TTL": "1h", "Status": "passing"}
    put("agent/service/register", {"Name": "job", "Check": check})
    put("session/create", {"Checks": ["service:job"]})
    put("agent/service/deregister/job")
    session_id = orjson.loads(put("session/create"))["ID"]
    for _ in range(2):
        put(f"session/destroy/{session_id}")

    causes = [b"check_failed", b"destroyed", b"not_renewed"]
    wait_until(lambda: counted() == causes, "one end of each cause")


def test_activity_has_a_sample_soon_after_the_start(cluster: ProcessCluster) -> None:
    url = cluster["a"].url
    wait_until(lambda: bool(ask(url, "/activity")["requests"]), "a sample")


def test_one_replica_shows_the_version_and_the_disk_of_all(
    cluster: ProcessCluster,
) -> None:
    def are_known() -> bool:
        members = cluster["a"].told("members")
        assert isinstance(members, list)
        known = ("version", "sync_p99_ms")
        return all(all(member[field] for field in known) for member in members)

    wait_until(are_known, "what the others say of themselves")


def test_prometheus_finds_the_replicas_and_what_is_registered(
    cluster: ProcessCluster, tmp_path: Path, closed_port: int
) -> None:
    a, b, c = (replica.url.removeprefix("http://") for replica in cluster)
    host, _, port = b.partition(":")
    # A replica stands for a service: it has metrics, too.
    metadata = {"metrics_path": "/metrics", "metrics_port": int(port)}
    register(
        cluster["a"].url, "shop", host, closed_port, ttl_seconds=0, metadata=metadata
    )
    files = TOP / "deploy" / "prometheus"
    words = {
        "a:8100, b:8100, c:8100": f"{a}, {b}, {c}",
        "registry:8100": a,
        "interval: 15s": "interval: 1s",
    }
    config = tmp_path / "prometheus.yaml"
    config.write_text(replaced((files / "prometheus.yaml").read_text(), words))
    (tmp_path / "alerts.yaml").write_text((files / "alerts.yaml").read_text())

    with prometheus.running(config) as found:
        shop = 'up{job="registered-services", service="shop"} == 1'
        wait_until(lambda: bool(found.query(shop)), "the service's metrics")
        replicas = 'sum(up{job="service-registry"}) == 3'
        wait_until(lambda: bool(found.query(replicas)), "those of the replicas")

        assert found.query(shop)[0]["instance"] == b
        for query in queries():
            found.query(query)


def test_status_is_watched_in_a_pipe_until_ctrl_c(cluster: ProcessCluster) -> None:
    url = cluster["a"].url
    command = [sys.executable, "-m", "registry", "status", "--watch", "--url", url]
    with (
        heard(),
        subprocess.Popen(
            command, cwd=TOP, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
        ) as process,
    ):
        assert process.stdout is not None
        told = [process.stdout.readline().split() for _ in range(6)]
        process.send_signal(signal.SIGINT)
        _, complaints = process.communicate(timeout=READY_S)

    assert [words[1] for words in told] == ["a", "b", "c"] * 2
    assert sorted(words[2] for words in told[:3]) == ["follower", "follower", "leader"]
    assert all("requests/s=" in " ".join(words) for words in told[3:])
    assert (process.returncode, complaints) == (0, "")


def _doctor(url: str) -> dict[str, str]:
    """Return what the doctor found, and its advice, by code."""
    arguments = ["doctor", "--url", url, "--output", "json"]
    result = CliRunner().invoke(root, arguments)
    said = orjson.loads(result.stdout)
    assert result.exit_code == (0 if said["well"] else 1)
    # A link to a replica that was just killed may still count for a moment. Then the
    # doctor has a note, which does not make the cluster unwell.
    severities = {finding["severity"] for finding in said["findings"]}
    assert said["well"] == (severities <= {"note"})
    return problems(result.stdout)


def wait_found(url: str, code: str, words: str) -> None:
    """Wait until the doctor finds this, in these words."""
    wait_until(lambda: words in _doctor(url).get(code, ""), f"{code}: {words}")


def test_the_doctor_names_what_is_broken(
    cluster: ProcessCluster, tmp_path: Path
) -> None:
    a, b, c = cluster
    wait_until(lambda: _doctor(a.url) == {}, "no finding")
    c.kill()
    # For a moment another replica still takes its link for one that stands.
    wait_until(lambda: list(_doctor(a.url)) == ["replica_down"], "just this finding")

    key = tmp_path / "other.key"
    key.write_text(generate_key() + "\n")
    key.chmod(0o600)
    c.settings = {**c.settings, "SERVICE_REGISTRY_RAFT_KEY_FILE": str(key)}
    c.start()
    wait_found(a.url, "not_authenticated", "does not know our key")

    c.kill()
    b.kill()
    wait_found(a.url, "no_quorum", "start b, c again")
