"""Containers as deployment.md starts them, and the earlier compose file."""

import os
import subprocess
from pathlib import Path

import pytest

from bench.launchers.http import instances, try_ask
from bench.launchers.ports import LOOPBACK, ReservedPorts
from bench.launchers.waiting import wait_until
from tests.deploy.compose import composed
from tests.programs.chaos.beds import container_engine as engine
from tests.support.pages import TOP, Shell, block_with, replaced
from tests.support.processes.duties import listed, register, wait_listed

pytestmark = [pytest.mark.docker, pytest.mark.before_release]

EARLIER = Path(__file__).parent / "earlier" / "compose.yaml"


def test_one_command_starts_three_replicas(tmp_path: Path) -> None:
    """The README's curl lines work there, and the doctor finds nothing wrong.

    The sync runs only with its profile, and then finds a container by its labels.
    """
    lines = block_with("bash", "curl http://localhost:8100/register")
    replicas = {"a": 8100, "b": 8100, "c": 8100}
    with composed(TOP / "deploy" / "compose.yaml", replicas, tmp_path) as project:
        project.wait_healthy()
        urls = project.urls
        assert all(map(_is_ready, urls.values()))
        here = {"http://localhost:8100": urls["a"], "http://localhost:8110": urls["b"]}
        said = Shell(tmp_path).run(replaced(lines, here))
        (service_id,) = listed(urls["a"], "my-service")
        wait_listed(urls.values(), "my-service", {service_id})
        project.execute("a", "registry", "doctor")
        assert project.services() == {"key", *replicas}

        project.start_profile("example")
        wait_until(lambda: bool(listed(urls["a"], "hello")), "the example")
        (hello,) = instances(urls["a"], "hello")
        project.execute("a", "curl", "-f", f"http://{hello['host']}:{hello['port']}")

    assert said.count(service_id) == 2


def test_one_replica_runs_alone() -> None:
    build, run = block_with(
        "bash", "docker run", "docs/operations/deployment.md"
    ).splitlines()
    assert build == "make image"
    engine.build_images()
    name = f"registry-{os.urandom(4).hex()}"
    ports = ReservedPorts()
    port = ports.take()
    labels = " ".join(f"--label {k}={v}" for k, v in engine.labels(name).items())
    words = {
        "registry-data:": f"{name}:",
        "-p 8100:": f"--name {name} {labels} -p {LOOPBACK}:{port}:",
        " service-registry": f" {engine.IMAGE}",
    }
    try:
        subprocess.run(["bash", "-euc", replaced(run, words)], check=True)
        wait_until(lambda: _is_ready(f"http://{LOOPBACK}:{port}"), "a ready replica")
    finally:
        subprocess.run(["docker", "rm", "--force", name], check=True)
        subprocess.run(["docker", "volume", "rm", name], check=True)
        ports.close()


def test_the_earlier_registrys_file_works_unchanged(tmp_path: Path) -> None:
    """With its health check, its empty settings and its configuration file."""
    with composed(EARLIER, {"service-registry": 8100}, tmp_path) as project:
        url = project.urls["service-registry"]
        wait_until(lambda: _is_ready(url), "a ready registry", deadline_s=60.0)
        service_id = register(url, "my-service", "my-service", 8500)

        assert listed(url, "my-service") == {service_id}
        check = ("curl", "-f", "http://localhost:8100/health")
        project.execute("service-registry", *check)
        shown = "registry config show | grep service_ttl | grep service_registry.json"
        project.execute("service-registry", "sh", "-c", shown)


def _is_ready(url: str) -> bool:
    reply = try_ask(url, "/ready")
    return reply is not None and reply.status == 200
