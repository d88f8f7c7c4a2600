"""The laptop's recipe of "Test your cluster"."""

import pytest

from bench.launchers.waiting import wait_until
from tests.support.pages import RUN_S, replaced, steps

pytestmark = [pytest.mark.e2e, pytest.mark.realtime]


def test_a_load_test_and_a_drill_on_a_laptop(cluster, shell, tmp_path):
    urls = ",".join(url.removeprefix("http://") for url in cluster.urls)
    ours = {"127.0.0.1:8100,127.0.0.1:8110,127.0.0.1:8120": f"{urls} --yes"}
    bench, drill = steps("On a laptop", "docs/operations/testing.md")

    said = shell.run(
        replaced(bench.strip(), ours) + " --from 20 --up-to 50 --for 1 --p99-ms 5000"
    )
    assert said == "The cluster carries 50 instances; no limit was missed.\n"
    assert said.strip() in (shell.folder / "bench.html").read_text()

    log = tmp_path / "drill.log"
    with shell.begin(replaced(drill, ours), log) as running:
        try:
            wait_until(lambda: "is running" in log.read_text(), "the drill")
            (leader := cluster.leader()).kill()
            leader.start()
            assert running.wait(RUN_S) == 0, log.read_text()
        finally:
            running.kill()
    assert "Passed 1 fault: no lost write" in log.read_text()
