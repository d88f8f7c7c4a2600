"""Every command and program that README.md and the user's pages show, run for real."""

import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import orjson
import pytest

from registry.client import AsyncRegistry, Registry
from tests.support.fakes.earlier_registry import earlier_registry
from tests.support.pages import TOP, Shell, block_with, blocks, replaced
from tests.support.processes.cluster import ProcessCluster, process_cluster
from tests.support.processes.duties import listed, register, wait_listed
from tests.support.processes.http import ask
from tests.support.processes.ports import LOOPBACK, ReservedPorts
from tests.support.processes.waiting import wait_until

pytestmark = pytest.mark.e2e

CLIENT, HTTP, MIGRATION = "docs/client.md", "docs/http-api.md", "docs/migration.md"
ROUTING, WATCHING = "docs/routing.md", "docs/watching.md"
LIBRARIES = "docs/http-libraries.md"
RUN_AS_THEY_ARE = (
    HTTP,
    ROUTING,
    "docs/cli.md",
    "docs/configuration.md",
    "docs/consul.md",
    "docs/eureka.md",
    "docs/health.md",
    "docs/keys.md",
    "docs/machines.md",
)
WITH_TESTS_OF_THEIR_OWN = {
    "README.md": {"bash": 2, "python": 0},
    CLIENT: {"bash": 0, "python": 2},
    LIBRARIES: {"bash": 0, "python": 3},
    MIGRATION: {"bash": 1, "python": 0},
    WATCHING: {"bash": 1, "python": 0},
    "docs/hana.md": {"bash": 1, "python": 0},  # tests/e2e/test_hana.py
}
END_S = 60.0


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ProcessCluster]:
    with process_cluster(tmp_path_factory.mktemp("pages"), with_key=True) as running:
        yield running


@pytest.fixture
def shell(tmp_path: Path) -> Shell:
    folder = tmp_path / "shell"
    folder.mkdir()
    return Shell(folder)


@contextmanager
def registered(
    cluster: ProcessCluster, name: str, host: str, port: int, **fields: object
) -> Iterator[str]:
    service_id = register(cluster.urls[0], name, host, port, **fields)
    cluster.wait_caught_up()
    try:
        yield service_id
    finally:  # With what a page's commands have registered beside it.
        for one in {service_id} | listed(cluster.urls[0], name):
            ask(cluster.urls[0], f"/deregister/{one}", method="DELETE")
        cluster.wait_caught_up()


def at_this_cluster(cluster: ProcessCluster, text: str) -> str:
    """Replace the addresses of `make run`."""
    for port, replica in zip((8100, 8110, 8120), cluster, strict=True):
        text = text.replace(f"http://localhost:{port}", replica.url)
    return text


def run_lines(cluster: ProcessCluster, shell: Shell, script: str) -> list[str]:
    """Run line by line, as a person does: each replica knows what came before."""
    script = script.replace("curl ", "curl --fail --silent --show-error ")
    printed = []
    for line in at_this_cluster(cluster, script).splitlines():
        printed.append(shell.run(line, SERVICE_REGISTRY_URL=",".join(cluster.urls)))
        cluster.wait_caught_up()
    return printed


def run_program(cluster: ProcessCluster, shell: Shell, program: str) -> list[str]:
    """Run a program that finds the library, but is not in its folder."""
    file = shell.folder / "example.py"
    file.write_text(at_this_cluster(cluster, program))
    command = f"PYTHONPATH={TOP} {sys.executable} {file}"
    return shell.run(command, SERVICE_REGISTRY_URL=cluster.urls[0]).splitlines()


def documents(printed: list[str]) -> list[dict[str, Any]]:
    return [orjson.loads(text) for text in printed]


@pytest.mark.parametrize("page", RUN_AS_THEY_ARE)
def test_every_command_of_the_page_succeeds(
    cluster: ProcessCluster, shell: Shell, page: str
) -> None:
    with (
        registered(cluster, "my-service", "my-service-1", 8500),
        registered(cluster, "shop", "10.0.0.7", 9000, service_id="shop-7"),
    ):
        for block in blocks("bash", page):
            run_lines(cluster, shell, block.replace("SERVICE_ID", "shop-7"))


@pytest.mark.parametrize("target", ["run", "test"])
def test_the_readme_names_targets_of_make(target: str) -> None:
    assert f"make {target}" in (TOP / "README.md").read_text()
    command = ["make", target, "--dry-run"]
    plan = subprocess.run(command, cwd=TOP, capture_output=True, text=True, check=True)

    assert {"run": "registry dev", "test": "pytest"}[target] in plan.stdout


def test_the_readme_registers_at_one_replica_and_finds_at_another(
    cluster: ProcessCluster, shell: Shell
) -> None:
    script = block_with("bash", "curl http://localhost:8100/register")
    registration, found = documents(run_lines(cluster, shell, script))
    service_id = registration["service_id"]
    ask(cluster.urls[0], f"/deregister/{service_id}", method="DELETE")

    assert [one["service_id"] for one in found["instances"]] == [service_id]


def test_a_service_with_asyncio_is_found_while_it_runs(
    cluster: ProcessCluster, shell: Shell
) -> None:
    program = block_with("python", "await registry.watch", CLIENT)

    assert run_program(cluster, shell, program) == [
        "an order goes to http://127.0.0.1:9000/orders",
        "all of them: ['127.0.0.1:9000']",
    ]


def test_plain_requests_are_enough_for_a_service(
    cluster: ProcessCluster, shell: Shell
) -> None:
    program = block_with("python", "import requests", CLIENT)
    program += "\nassert found[0]['service_id'] == service_id, found\n"
    run_program(cluster, shell, program)
    cluster.wait_caught_up()

    assert listed(cluster.urls[1], "billing") == set()


@pytest.mark.parametrize("library", ["requests", "httpx", "aiohttp"])
def test_a_request_reaches_a_service_by_its_name(
    cluster: ProcessCluster, shell: Shell, library: str
) -> None:
    """A replica stands for the service: it has the path, too."""
    program = block_with("python", f"integrations.{library} ", LIBRARIES)
    host, _, port = cluster.urls[0].removeprefix("http://").partition(":")
    with registered(cluster, "shop", host, int(port)):
        assert run_program(cluster, shell, program) == ["200"]


async def test_a_starlette_application_is_listed_while_it_runs(
    cluster: ProcessCluster, monkeypatch: pytest.MonkeyPatch, closed_port: int
) -> None:
    monkeypatch.setenv("SERVICE_REGISTRY_URL", cluster.urls[0])
    names: dict[str, Any] = {}
    program = block_with("python", "Starlette(", "docs/frameworks.md")
    exec(replaced(program, {"9000": str(closed_port)}), names)
    app = names["app"]
    async with app.router.lifespan_context(app) as state:
        assert isinstance(state["registry"], AsyncRegistry)
        found = await state["registry"].discover("shop")
        assert [one.port for one in found] == [closed_port]


def test_any_program_becomes_a_service(cluster: ProcessCluster, shell: Shell) -> None:
    ports = ReservedPorts()
    port = ports.take()
    script = block_with("bash", "registry run", "docs/languages.md").replace(
        "9000", str(port)
    )
    settings = {"SERVICE_REGISTRY_URL": ",".join(cluster.urls)}
    running = shell.begin("exec " + script, shell.folder / "log", **settings)
    with Registry(cluster.urls) as registry:
        try:
            wait_until(lambda: bool(registry.discover("shop")), "the program")
        finally:
            running.terminate()
            running.wait(END_S)
            ports.close()
        assert registry.discover("shop") == []


def test_picks_reports_and_policies_answer_as_the_page_says(
    cluster: ProcessCluster, shell: Shell
) -> None:
    with registered(cluster, "my-service", "my-service-1", 8500):
        script = block_with("bash", "/route/my-service", ROUTING)
        printed = run_lines(cluster, shell, script)
    plain, hashed, leased, explained, report, breakers, _, policy = documents(printed)

    for picked in (plain, hashed, leased, explained):
        assert picked["instance"]["host"] == "my-service-1"
    assert hashed["policy"] == "consistent_hash"
    assert leased["report_to"] == f"{cluster['c'].url}/report"
    assert [candidate["kept"] for candidate in explained["candidates"]] == [True]
    assert report["accepted"] == 1
    assert breakers["breakers"] == []
    assert policy["balancing"]["policy"] == "p2c"


def test_stream_and_long_poll_report_a_change(
    cluster: ProcessCluster, shell: Shell
) -> None:
    script = at_this_cluster(cluster, block_with("bash", "/events", WATCHING))
    streaming, asking = script.splitlines()
    log = shell.folder / "stream"
    stream = shell.begin("exec " + streaming, log)
    try:
        wait_until(lambda: b"event: reset" in log.read_bytes(), "the state")
        assert b'"host":"my-service-1"' not in log.read_bytes()
        with registered(cluster, "my-service", "my-service-1", 8500):
            answer = orjson.loads(shell.run(asking))
            wait_until(lambda: b'"host":"my-service-1"' in log.read_bytes(), "it")
    finally:
        stream.terminate()
        stream.wait(END_S)

    assert answer["instances"][0]["host"] == "my-service-1"


def test_services_are_copied_by_the_command_of_the_page(
    cluster: ProcessCluster, shell: Shell, closed_port: int
) -> None:
    with earlier_registry() as earlier:
        service_id = earlier.register("moved", LOOPBACK, closed_port)
        (script,) = blocks("bash", MIGRATION)
        script = "exec " + replaced(script.strip(), {"http://old:8100": earlier.url})
        settings = {"SERVICE_REGISTRY_URL": ",".join(cluster.urls)}
        copying = shell.begin(script, shell.folder / "log", **settings)
        try:
            wait_listed(cluster.urls, "moved", {service_id})
        finally:
            copying.send_signal(signal.SIGINT)
            copying.wait(END_S)


@pytest.mark.parametrize("shown", blocks("json", "docs/health.md"), ids=("one", "list"))
def test_the_registration_with_a_check_is_taken(
    cluster: ProcessCluster, closed_port: int, shown: str
) -> None:
    # The leader checks it, so the address must be one of this test.
    fields = orjson.loads(shown) | {"host": LOOPBACK, "port": closed_port}
    for check in fields.get("checks", ()):
        if "port" in check:
            check["port"] = closed_port

    with registered(cluster, **fields) as service_id:
        assert listed(cluster.urls[0], "shop") == {service_id}


def test_every_block_is_run_by_a_test_here() -> None:
    """A new block on one of these pages needs a test."""
    shown = {
        page: {language: len(blocks(language, page)) for language in ("bash", "python")}
        for page in WITH_TESTS_OF_THEIR_OWN
    }

    assert shown == WITH_TESTS_OF_THEIR_OWN
    assert [page for page in RUN_AS_THEY_ARE if blocks("python", page)] == []
