"""Every event of the catalog is stored in SAP's database once, also after crashes."""

from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import orjson
import pytest

from bench.launchers.cluster import ProcessCluster, process_cluster
from bench.launchers.dev_ports import free_base
from bench.launchers.http import ask, try_ask
from bench.launchers.ports import ReservedPorts
from bench.launchers.waiting import wait_until
from registry.telemetry.sinks.entry import LogEntry
from tests.support.pages import Shell, block_with, replaced
from tests.support.processes.duties import register
from tests.support.processes.make import making
from tests.support.sinks.cap_server import PASSWORD, USER, CapServer, cap_server

pytestmark = [pytest.mark.hana, pytest.mark.e2e]

SHIPPED_S = 60.0


@pytest.fixture(scope="module")
def cap(tmp_path_factory: pytest.TempPathFactory) -> Iterator[CapServer]:
    """Run the database, and the service before it."""
    with cap_server(tmp_path_factory.mktemp("cap") / "project") as running:
        yield running


@pytest.fixture(scope="module")
def cluster(
    cap: CapServer, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[ProcessCluster]:
    """Run three replicas that send their logs there."""
    settings = {
        "HANA_ODATA_URL": cap.url(),
        "HANA_USERNAME": USER,
        "HANA_PASSWORD": PASSWORD,
    }
    folder = tmp_path_factory.mktemp("cluster")
    with process_cluster(folder, settings=lambda _: settings) as running:
        yield running


def told(cap: CapServer) -> list[LogEntry]:
    """Return what the table says of the catalog."""
    return [entry for entry in cap.entries() if entry.service_name is not None]


def index_of(entry: LogEntry) -> tuple[int, str, str | None]:
    """Return what an event is: its index, its message, and the instance."""
    index = orjson.loads(entry.attributes or "{}")["index"]
    return index, entry.message, entry.service_id


def test_every_event_is_stored_once_when_the_leader_is_killed(
    cap: CapServer, cluster: ProcessCluster
) -> None:
    register(cluster.urls[-1], "web", "short", service_id="short", ttl_seconds=1)
    for number in range(40):
        register(cluster.urls[-1], "web", f"a-{number}", service_id=f"a-{number}")
    killed = cluster.leader()
    killed.kill()
    for number in range(40):
        register(cluster.urls[-1], "web", f"b-{number}", service_id=f"b-{number}")
    ask(cluster.urls[0], "/deregister/a-0", method="DELETE")
    killed.start()

    expected = Counter(
        {
            "Service registered": 81,
            "Service deregistered": 1,
            "Lease expired": 1,
        }
    )

    def messages() -> Counter[str]:
        return Counter(entry.message for entry in told(cap))

    wait_until(
        lambda: messages() >= expected, "every event in HANA", deadline_s=SHIPPED_S
    )
    cluster.wait_ready()
    entries = told(cap)
    events = Counter(index_of(entry) for entry in entries)
    twice = [e for e in entries if events[index_of(e)] > 1]
    assert not twice, [(e.event_id, e.node, e.timestamp, index_of(e)) for e in twice]
    assert messages() == expected
    first = next(entry for entry in entries if entry.service_id == "a-0")
    assert (first.level, first.service) == ("info", "service-registry")


def test_the_password_is_in_no_output(
    cap: CapServer, cluster: ProcessCluster, tmp_path: Path
) -> None:
    shell = Shell(tmp_path)
    environment = {
        "HANA_ODATA_URL": cap.url(),
        "HANA_USERNAME": USER,
        "HANA_PASSWORD": PASSWORD,
        "SERVICE_REGISTRY_URL": ",".join(cluster.urls),
    }
    commands = ("hana check", "hana init", "hana status", "config show")
    outputs = [shell.run(f"registry {c}", **environment) for c in commands]
    outputs += [replica.log.read_text() for replica in cluster]
    for url in cluster.urls:
        for path in ("/metrics", "/health", "/cluster"):
            outputs.append(ask(url, path).body.decode())

    assert "LogEvents takes log entries by action ingest" in outputs[0]
    assert "service LogService" in outputs[1]
    assert "yes" in outputs[2]
    assert all(outputs)
    assert not any(PASSWORD in output for output in outputs)


def test_the_demo_works_as_the_page_says(tmp_path: Path) -> None:
    ports = ReservedPorts()
    cap_port, base = ports.take(), free_base()
    ports.close()
    demo, look = block_with(
        "bash", "make hana-demo", "docs/operations/hana.md"
    ).splitlines()
    target = demo.split()[1]
    options = f"ARGS=--base-port {base} --data-dir {tmp_path / 'dev'}"
    look = replaced(look, {"curl ": "curl -s ", "4004": str(cap_port)})
    with making(target, f"CAP_PORT={cap_port}", options, folder=tmp_path):
        body = {"name": "my-service", "host": "h", "port": 1}
        url = f"http://127.0.0.1:{base}"
        assert ask(url, "/register", method="POST", body=body).status == 200
        shell = Shell(tmp_path)
        wait_until(
            lambda: "Service registered" in shell.run(look),
            "the line in the table",
            deadline_s=SHIPPED_S,
        )

    assert try_ask(f"http://127.0.0.1:{cap_port}", "/") is None


def test_hana_outage_shows_in_health_and_does_not_stop_reads(
    cap: CapServer, cluster: ProcessCluster
) -> None:
    cap.faults(*["503"] * 10_000)
    register(cluster.urls[-1], "web", "late", service_id="late")

    def is_told() -> bool:
        bodies = [ask(url, "/health").json for url in cluster.urls]
        assert all(body["status"] == "healthy" for body in bodies)
        return any("logs_not_shipped" in str(body) for body in bodies)

    wait_until(is_told, "logs_not_shipped in /health", deadline_s=SHIPPED_S)
    assert ask(cluster.urls[0], "/services/web").status == 200
    cap.faults()
    wait_until(
        lambda: "late" in {entry.service_id for entry in told(cap)},
        "what waited",
        deadline_s=SHIPPED_S,
    )
