"""`registry import`: a running platform moves here, and its services notice nothing."""

import json
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from bench.launchers.cluster import ProcessCluster, process_cluster
from bench.launchers.http import ask
from bench.launchers.replica import TOP, environment
from bench.launchers.waiting import wait_until
from tests.support.fakes.earlier_registry import EarlierRegistry, earlier_registry
from tests.support.processes.duties import (
    Heartbeats,
    Watch,
    heartbeat,
    listed,
    told,
    wait_listed,
)
from tests.support.processes.signals import heard
from tests.support.services.small import LOOPBACK, SmallServices

pytestmark = [pytest.mark.e2e, pytest.mark.before_release]

# Three looks at the earlier registry.
TTL_S = 6.0
SETTINGS = {
    "SERVICE_TTL": f"{TTL_S:g}",
    "HEALTH_CHECK_INTERVAL": "0.5",
    "HEALTH_CHECK_FAILURES": "2",
}
END_S = 60.0
# For made-up addresses, to which no request may go.
NO_PROBE = ("--health-endpoint", "")


@pytest.fixture(scope="module")
def here(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ProcessCluster]:
    """Run the registry that all move to."""
    with process_cluster(
        tmp_path_factory.mktemp("here"), size=1, settings=lambda _: SETTINGS
    ) as running:
        yield running


@pytest.fixture
def earlier() -> Iterator[EarlierRegistry]:
    """Run the one that they leave."""
    with earlier_registry() as running:
        yield running


def command(here: ProcessCluster, earlier: EarlierRegistry, *options: str) -> list[str]:
    """Return the command line of an import."""
    urls = ["--url", here.urls[0], "--output", "json"]
    return [sys.executable, "-m", "registry", "import", earlier.url, *urls, *options]


def copy(
    here: ProcessCluster, earlier: EarlierRegistry, *options: str
) -> tuple[int, dict[str, list[dict[str, object]]]]:
    """Import once; return the exit code and what was told."""
    done = subprocess.run(
        command(here, earlier, *options),
        cwd=TOP,
        env=environment({}),
        capture_output=True,
        timeout=END_S,
        check=False,
    )
    assert done.stdout, done.stderr
    return done.returncode, json.loads(done.stdout)


def test_services_move_to_this_registry_without_downtime(
    here: ProcessCluster, earlier: EarlierRegistry, tmp_path: Path
) -> None:
    url = here.urls[0]
    ids = {earlier.register("shop", "10.0.0.1", port) for port in range(9001, 9006)}
    dns = [earlier.url]
    log = tmp_path / "import.log"
    with log.open("wb") as output, Heartbeats(dns, ids, every_s=0.5) as beats:
        with heard():
            following = subprocess.Popen(
                command(here, earlier, "--follow", *NO_PROBE),
                cwd=TOP,
                env=environment({}),
                stdout=output,
                stderr=subprocess.STDOUT,
            )
        try:
            wait_listed([url], "shop", ids)
            with Watch(here, {"shop": ids}) as watch:
                late = earlier.register("shop", "10.0.0.1", 9006)
                wait_listed([url], "shop", ids | {late})
                ask(earlier.url, f"/deregister/{late}", method="DELETE")
                wait_listed([url], "shop", ids)
                earlier.restart()
                time.sleep(TTL_S)  # No heartbeats here yet, and useless ones there.
                dns[0] = url
                beats.wait_round()  # One may be on its way to the earlier registry.
                beats.refused.clear()
                earlier.is_silent = True
                time.sleep(2.0)
                following.send_signal(signal.SIGINT)
                assert following.wait(END_S) == 0
                time.sleep(TTL_S)
        finally:
            following.kill()
            following.wait(END_S)

    assert watch.looks > 10
    assert watch.missing_s == {}, log.read_text()
    assert beats.refused == []
    assert listed(url, "shop") == ids


def test_copied_service_is_checked_here(
    here: ProcessCluster, earlier: EarlierRegistry
) -> None:
    url = here.urls[0]
    with SmallServices(LOOPBACK) as services:
        one = services[0]
        service_id = earlier.register("checked", one.host, one.port)
        code, told_of = copy(here, earlier)
        again_code, again = copy(here, earlier)
        assert (code, again_code) == (0, 0)
        assert [each["service_id"] for each in told_of["copied"]] == [service_id]
        assert [each["service_id"] for each in again["known"]] == [service_id]
        assert told(url, service_id)["health_endpoint"] == "/health"
        asked = one.probes
        wait_until(lambda: one.probes >= asked + 3, "checks by this registry")
        assert listed(url, "checked") == {service_id}


def test_metadata_is_copied_and_losses_are_reported(
    here: ProcessCluster, earlier: EarlierRegistry
) -> None:
    url = here.urls[0]
    earlier.lists_instances = True
    metadata = {"version": "1.0.0", "labels": {"a": 1}}
    fine = earlier.register(
        "labelled", "10.0.0.1", 80, metadata=metadata, health_endpoint=""
    )
    odd = earlier.register("odd", LOOPBACK, 0)
    code, told_of = copy(here, earlier, *NO_PROBE)

    (copied,), (refused,) = told_of["copied"], told_of["refused"]
    assert code == 1
    assert told(url, fine)["metadata"] == {"version": "1.0.0"}
    assert "metadata.labels" in str(copied["note"])
    assert refused["service_id"] == odd
    assert "port" in str(refused["note"])


def test_deregistered_instance_is_not_copied_again(
    here: ProcessCluster, earlier: EarlierRegistry
) -> None:
    url = here.urls[0]
    service_id = earlier.register("over", "10.0.0.1", 80, health_endpoint="")
    copy(here, earlier, *NO_PROBE)
    assert heartbeat(url, service_id).status == 200
    ask(url, f"/deregister/{service_id}", method="DELETE")
    code, told_of = copy(here, earlier, *NO_PROBE)

    assert code == 0
    assert [each["service_id"] for each in told_of["ended"]] == [service_id]
    assert listed(url, "over") == set()


def test_missing_registry_gives_exit_code_3(
    here: ProcessCluster, closed_port: int
) -> None:
    url = here.urls[0]
    asked = [sys.executable, "-m", "registry", "import", "--url", url]
    silent = subprocess.run(
        [*asked, f"http://{LOOPBACK}:{closed_port}"], cwd=TOP, env=environment({}),
        capture_output=True, text=True, timeout=END_S, check=False,
    )  # fmt: skip

    assert silent.returncode == 3
    assert "nothing listens there" in silent.stderr
