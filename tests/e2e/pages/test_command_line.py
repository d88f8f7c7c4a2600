"""The commands of the reference of the command line, run for real."""

import pytest

from bench.launchers.cluster import ProcessCluster
from tests.support.page_runs import run_every_command
from tests.support.pages import Shell

pytestmark = pytest.mark.e2e


@pytest.mark.parametrize("page", ["docs/reference/cli.md"])
def test_every_command_of_the_page_succeeds(
    cluster: ProcessCluster, shell: Shell, page: str
) -> None:
    run_every_command(cluster, shell, page)
