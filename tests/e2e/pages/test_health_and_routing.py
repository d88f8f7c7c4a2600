"""The commands of the pages on health, routing and watching, run for real."""

import orjson
import pytest

from tests.support.page_runs import (
    END_S,
    at_this_cluster,
    block_counts,
    documents,
    registered,
    run_every_command,
    run_lines,
)
from tests.support.pages import Shell, block_with, blocks
from tests.support.processes.cluster import ProcessCluster
from tests.support.processes.duties import listed
from tests.support.processes.ports import LOOPBACK
from tests.support.processes.waiting import wait_until

pytestmark = pytest.mark.e2e

ROUTING, WATCHING = "docs/guides/routing.md", "docs/reference/watching.md"


@pytest.mark.parametrize(
    "page", [ROUTING, "docs/guides/health.md", "docs/guides/machines.md"]
)
def test_every_command_of_the_page_succeeds(
    cluster: ProcessCluster, shell: Shell, page: str
) -> None:
    run_every_command(cluster, shell, page)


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


@pytest.mark.parametrize(
    "shown", blocks("json", "docs/guides/health.md"), ids=("one", "list")
)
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


def test_every_block_has_a_test() -> None:
    assert block_counts(WATCHING) == {"bash": 1, "python": 0}
