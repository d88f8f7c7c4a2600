"""The programs of the guides for services, run for real."""

import sys
from typing import Any

import pytest

from bench.launchers.cluster import ProcessCluster
from bench.launchers.ports import ReservedPorts
from bench.launchers.waiting import wait_until
from registry.client import AsyncRegistry, Registry
from tests.support.page_runs import END_S, block_counts, registered, run_program
from tests.support.pages import TOP, Shell, block_with, replaced

pytestmark = pytest.mark.e2e

CLIENT = "docs/guides/python.md"
LIBRARIES = "docs/guides/http-libraries.md"


def test_a_service_with_asyncio_is_found_while_it_runs(
    cluster: ProcessCluster, shell: Shell
) -> None:
    program = block_with("python", "await registry.watch", CLIENT)

    assert run_program(cluster, shell, program) == [
        "an order goes to http://127.0.0.1:9000/orders",
        "all of them: ['127.0.0.1:9000']",
    ]


def test_a_unit_test_starts_a_replica_of_its_own(shell: Shell) -> None:
    ports = ReservedPorts()
    example = block_with("python", "@pytest.fixture", CLIENT)
    file = shell.folder / "test_shop.py"
    file.write_text(replaced(example, {"8200": str(ports.take())}))
    # Without --basetemp, pytest deletes what earlier runs left, which can take minutes.
    command = f"{sys.executable} -m pytest -q --basetemp temporary {file}"
    try:
        said = shell.run(command, PYTHONPATH=str(TOP))
    finally:
        ports.close()

    assert "1 passed" in said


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
    program = block_with("python", "Starlette(", "docs/guides/frameworks.md")
    exec(replaced(program, {"9000": str(closed_port)}), names)
    app = names["app"]
    async with app.router.lifespan_context(app) as state:
        assert isinstance(state["registry"], AsyncRegistry)
        found = await state["registry"].discover("shop")
        assert [one.port for one in found] == [closed_port]


def test_any_program_becomes_a_service(cluster: ProcessCluster, shell: Shell) -> None:
    ports = ReservedPorts()
    port = ports.take()
    script = block_with("bash", "http.server", "docs/guides/languages.md").replace(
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


def test_every_block_has_a_test() -> None:
    assert block_counts(CLIENT) == {"bash": 0, "python": 2}
    assert block_counts(LIBRARIES) == {"bash": 0, "python": 3}
