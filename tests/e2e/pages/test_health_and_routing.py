"""The commands of the pages on health, outages, routing and watching, run for real."""

import orjson
import pytest

from bench.launchers.cluster import ProcessCluster
from bench.launchers.http import ask
from bench.launchers.ports import LOOPBACK
from bench.launchers.waiting import wait_until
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
from tests.support.processes.duties import listed, register

pytestmark = pytest.mark.e2e

ROUTING, WATCHING = "docs/guides/routing.md", "docs/reference/watching.md"
ROUTING_RULES, OUTAGES = "docs/reference/routing.md", "docs/guides/outages.md"


@pytest.mark.parametrize(
    "page", [ROUTING, "docs/guides/health.md", "docs/guides/machines.md"]
)
def test_every_command_of_the_page_succeeds(
    cluster: ProcessCluster, shell: Shell, page: str
) -> None:
    run_every_command(cluster, shell, page)


def test_picks_and_reports_answer_as_the_pages_say(
    cluster: ProcessCluster, shell: Shell
) -> None:
    with registered(cluster, "my-service", "my-service-1", 8500):
        script = block_with("bash", "/route/my-service", ROUTING)
        script += block_with("bash", "/route/my-service", ROUTING_RULES)
        printed = run_lines(cluster, shell, script)
    plain, report, hashed, tracked, explained = documents(printed)

    for picked in (plain, hashed, tracked, explained):
        assert picked["instance"]["host"] == "my-service-1"
    assert report["accepted"] == 1
    assert hashed["policy"] == "consistent_hash"
    assert tracked["report_to"] == f"{cluster['c'].url}/report"
    assert [candidate["kept"] for candidate in explained["candidates"]] == [True]


@pytest.mark.before_release
def test_an_outage_is_explained_and_dismissed(
    cluster: ProcessCluster, shell: Shell
) -> None:
    crashed = register(cluster.urls[0], "checkout", "checkout-1", 9000)
    ask(cluster.urls[0], f"/deregister/{crashed}?crashed=exit+code+3", method="DELETE")
    cluster.wait_caught_up()
    finding, *others = blocks("bash", OUTAGES)

    _, why, _ = run_lines(cluster, shell, finding)
    printed = run_lines(cluster, shell, "".join(others))

    assert "exit code 3" in why
    assert orjson.loads(printed[-1])["health"] == "dismissed"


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
    for page in (WATCHING, ROUTING_RULES):
        assert block_counts(page) == {"bash": 1, "python": 0}
