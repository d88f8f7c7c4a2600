"""The requests of the reference of the API, and the commands for settings."""

import pytest

from tests.support.page_runs import run_every_command
from tests.support.pages import Shell
from tests.support.processes.cluster import ProcessCluster

pytestmark = pytest.mark.e2e


@pytest.mark.parametrize(
    "page", ["docs/reference/http-api.md", "docs/reference/configuration.md"]
)
def test_every_command_of_the_page_succeeds(
    cluster: ProcessCluster, shell: Shell, page: str
) -> None:
    run_every_command(cluster, shell, page)
