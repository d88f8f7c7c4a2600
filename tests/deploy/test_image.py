"""The image, run alone as a careful operator would: what it is, and what it lacks."""

import json
import os
import re
import time
import tomllib
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
from testcontainers.core.container import DockerContainer

from bench.launchers.deadlines import expect_within
from bench.launchers.http import metric, try_ask
from bench.launchers.ports import LOOPBACK, ReservedPorts
from bench.launchers.waiting import wait_until
from bench.runs import interpreter
from tests.programs.chaos.beds import container_engine
from tests.programs.chaos.beds.container_ground import HTTP_PORT
from tests.programs.chaos.beds.container_node import harden
from tests.support.pages import TOP
from tests.support.processes.duties import listed, register

pytestmark = pytest.mark.docker

STOP_S = 10.0
ADDS_AT_MOST_BYTES = 200_000_000


class Lone:
    """One container of the image, without a single setting."""

    def __init__(self, container: Any, url: str) -> None:
        self.container = container
        self.url = url

    def run(self, *command: str, user: str = "") -> tuple[int, str]:
        """Run a command inside; return how it ended and what it said."""
        code, output = self.container.exec_run(list(command), user=user)
        return int(code), output.decode(errors="replace")

    def wait_ready(self) -> None:
        """Wait until it may be asked."""

        def is_ready() -> bool:
            reply = try_ask(self.url, "/ready")
            return reply is not None and reply.status == 200

        wait_until(is_ready, "a ready replica")


@contextmanager
def running(**options: Any) -> Iterator[Lone]:
    container_engine.build_images()
    run = f"registry-{os.urandom(4).hex()}"
    ports = ReservedPorts()
    port = ports.take()
    made = DockerContainer(container_engine.IMAGE).with_name(run)
    made.ports[f"{HTTP_PORT}/tcp"] = (LOOPBACK, port)  # type: ignore[assignment]
    harden(made, labels=container_engine.labels(run), **options)
    try:
        made.start()
        alone = Lone(made.get_wrapped_container(), f"http://{LOOPBACK}:{port}")
        alone.wait_ready()
        yield alone
    finally:
        made.stop()
        ports.close()


@pytest.fixture(scope="module")
def lone() -> Iterator[Lone]:
    with running() as alone:
        yield alone


def test_the_engine_finds_it_healthy(lone: Lone) -> None:
    def health() -> str:
        lone.container.reload()
        return str(lone.container.attrs["State"]["Health"]["Status"])

    wait_until(lambda: health() == "healthy", "health")


def test_image_runs_without_privileges(lone: Lone) -> None:
    _, said = lone.run("cat", "/proc/1/status")
    status = dict(line.split(":\t") for line in said.splitlines() if ":\t" in line)

    assert status["Uid"].split() == ["10001"] * 4
    assert status["Gid"].split() == ["10001"] * 4
    assert {int(status[name], 16) for name in ("CapEff", "CapPrm", "CapBnd")} == {0}
    assert status["NoNewPrivs"] == "1"
    assert lone.container.image.attrs["Config"]["User"] == "10001:10001"


def test_it_writes_to_its_data_alone(lone: Lone) -> None:
    places = ("/", "/app", "/opt/venv", "/etc", "/var/tmp")
    refused = [lone.run("touch", f"{place}/x") for place in places]

    assert all(code != 0 for code, _ in refused)
    assert "Read-only file system" in refused[-1][1]
    assert lone.run("sh", "-c", "touch /tmp/x && ls /data/* > /dev/null")[0] == 0


def test_no_compiler_and_no_installer_is_inside(lone: Lone) -> None:
    tools = ("gcc", "cc", "g++", "c++", "clang", "ld", "as", "make")
    found = [tool for tool in tools if lone.run("sh", "-c", f"command -v {tool}")[1]]
    library = "ls /opt/venv/lib/python3*/site-packages"
    packages = lone.run("sh", "-c", library)[1].split()

    assert found == []
    assert "registry" in packages
    assert {"pip", "setuptools"} & set(packages) == set()


def test_its_interpreter_is_profile_optimised(lone: Lone) -> None:
    _, said = lone.run("python", "-c", Path(interpreter.__file__).read_text())

    assert said.endswith("profile-optimised: yes\n"), said


def test_its_bill_of_materials_names_what_is_inside(lone: Lone) -> None:
    packages = "ls -d /opt/venv/lib/python3*/site-packages/*.dist-info"
    inside = lone.run("sh", "-c", packages)[1].split()
    code, said = lone.run("cat", "/opt/venv/sbom.cdx.json")
    bill = json.loads(said)
    named = {f"{part['name']} {part['version']}" for part in bill["components"]}

    assert (code, bill["bomFormat"]) == (0, "CycloneDX")
    assert len(named) == len(inside)
    assert "pysyncobj 0.3.17" in named


def test_it_adds_little_to_its_base(lone: Lone) -> None:
    dockerfile = (TOP / "deploy" / "Dockerfile").read_text()
    (base,) = re.findall("^ARG PYTHON_IMAGE=(.*)$", dockerfile, re.MULTILINE)
    size_bytes = lone.container.image.attrs["Size"]
    base_bytes = lone.container.client.images.get(base).attrs["Size"]

    assert size_bytes - base_bytes < ADDS_AT_MOST_BYTES


def test_its_labels_say_what_it_is(lone: Lone) -> None:
    project = tomllib.loads((TOP / "pyproject.toml").read_text())["project"]
    known = lone.container.image.labels
    told = {
        name: known.get(f"org.opencontainers.image.{name}")
        for name in ("title", "version", "licenses")
    }

    assert told == {
        "title": "service-registry",
        "version": project["version"],
        "licenses": project["license"],
    }


def test_hana_driver_is_included_by_default(lone: Lone) -> None:
    listing = ("sh", "-c", "ls /opt/venv/lib/python3*/site-packages")
    left_out = f"{container_engine.IMAGE}-published"
    container_engine.build(
        *(left_out, TOP, "--file", str(TOP / "deploy" / "Dockerfile")),
        *("--target", "packages", "--build-arg", "HDBCLI=0"),
    )
    client = lone.container.client
    published = client.containers.run(left_out, list(listing), remove=True).decode()
    client.images.remove(left_out)

    assert "hdbcli" in lone.run(*listing)[1]
    assert "hdbcli" not in published
    assert "aiohttp" in published.split()


def test_no_address_of_a_package_index_is_inside(lone: Lone) -> None:
    image = lone.container.image
    steps = [str(step["CreatedBy"]) for step in image.history()]
    (first,) = (at for at, step in enumerate(steps) if "image.title=" in step)
    told = json.dumps([image.attrs["Config"], steps[: first + 1]])
    files = ("-name", "pip*.conf", "-o", "-name", ".netrc")

    assert "://" not in told.replace("://127.0.0.1:8100/health", "")
    assert lone.run("find", "/etc", "/opt", "/app", *files, user="root") == (0, "")


def test_the_command_line_is_inside(lone: Lone) -> None:
    code, said = lone.run("registry", "status", "--output", "json")

    assert (code, "leader" in said) == (0, True), said


@pytest.mark.realtime
def test_it_ends_well_on_sigterm_and_keeps_what_was_written(lone: Lone) -> None:
    kept = register(lone.url, "kept", "10.0.0.1", 80, ttl_seconds=0)
    began_s = time.monotonic()

    lone.container.kill("SIGTERM")
    ended = lone.container.wait(timeout=STOP_S)

    assert ended["StatusCode"] == 0
    expect_within(STOP_S, time.monotonic() - began_s, "the stop")
    lone.container.start()
    lone.wait_ready()
    assert listed(lone.url, "kept") == {kept}


def test_the_image_has_the_manual(lone: Lone) -> None:
    """A search reads every page."""
    code, found = lone.run("registry", "docs", "restore", "a", "snapshot")

    assert code == 0, found
    assert "docs/operations/recovery.md#restore-a-snapshot" in found


@pytest.mark.before_release
@pytest.mark.realtime  # A worker starts only above 200 checks a second.
@pytest.mark.parametrize("cores", [1, 2])
def test_many_checks_start_a_worker_if_there_is_a_second_core(cores: int) -> None:
    with running(nano_cpus=cores * 10**9, memory="512m") as one:

        def value(name: str) -> float:
            return metric(one.url, f"registry_health_{name}")

        def children() -> list[str]:
            return one.run("cat", "/proc/1/task/1/children")[1].split()

        check = {"interval_seconds": 0.1, "timeout_seconds": 5}
        for number in range(50):
            register(one.url, f"web{number}", LOOPBACK, HTTP_PORT, check=check)
        wait_until(lambda: value("checks_total") > 4_000, "checks", deadline_s=60)
        assert len(children()) == cores - 1
        for pid in children():
            wait_until(lambda: value("worker_cpu_seconds_total") > 0.2, "its work")
            one.run("sh", "-c", f"kill -KILL {pid}")
            wait_until(lambda: value("worker_failures_total") == 1, "its end")
            wait_until(lambda: value("workers") == 1, "another worker")
            assert pid not in children()

        assert value("check_failures_total") == 0
        one.container.stop(timeout=30)
        assert one.container.wait()["StatusCode"] == 0
