"""The commands of the pages on Consul's and Eureka's APIs and on moving here."""

import signal

import pytest

from bench.launchers.cluster import ProcessCluster
from bench.launchers.ports import LOOPBACK
from tests.support.fakes.earlier_registry import earlier_registry
from tests.support.page_runs import (
    END_S,
    block_counts,
    run_every_command,
)
from tests.support.pages import Shell, blocks, replaced
from tests.support.processes.duties import wait_listed

pytestmark = pytest.mark.e2e

MIGRATION = "docs/guides/migration.md"


@pytest.mark.parametrize(
    "page",
    [
        "docs/reference/consul.md",
        "docs/reference/eureka.md",
        "docs/guides/keys.md",
        "docs/reference/keys.md",
    ],
)
def test_every_command_of_the_page_succeeds(
    cluster: ProcessCluster, shell: Shell, page: str
) -> None:
    run_every_command(cluster, shell, page)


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


def test_every_block_has_a_test() -> None:
    assert block_counts(MIGRATION) == {"bash": 1, "python": 0}
