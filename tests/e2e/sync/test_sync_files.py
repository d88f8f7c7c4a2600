"""`registry sync files` against whole replicas, with the example of its page."""

import pytest

from bench.launchers.cluster import READY_S
from bench.launchers.replica import TOP
from bench.launchers.sync import sync_process
from bench.launchers.waiting import wait_until

pytestmark = pytest.mark.e2e


def test_files_are_applied_once_and_then_followed(cluster, closed_port, tmp_path):
    page = (TOP / "docs/guides/sync-files.md").read_text()
    example = page.split("```yaml")[1].split("```")[0].replace("5432", str(closed_port))
    (folder := tmp_path / "services").mkdir()
    (file := folder / "a.yaml").write_text(example)
    command = ("files", folder, "--name", "dbs", "--url", ",".join(cluster.urls))
    leader, log = cluster.leader(), tmp_path / "log"

    def wait_for(*names):
        def are_copied():
            reply = leader.get("/syncs/dbs/copies")
            copies = reply.json.get("copies", ()) if reply else ()
            return {one["service_name"] for one in copies} == {*names}

        wait_until(are_copied, f"the copies are {names}", deadline_s=READY_S)

    with sync_process(*command, "--once", log=log) as once:
        assert once.process.wait(READY_S) == 0, log.read_text()
    wait_for("orders-db")

    file.write_text(example.replace("tags", "tgas"))
    (folder / "b.hcl").write_text(f'service {{ name = "web", port = {closed_port} }}')
    with sync_process(*command, "--host", "127.0.0.1", log=log) as sync:
        sync.wait_for_log("file a.yaml: line 5: tgas is an unknown field", READY_S)
        wait_for("orders-db", "web")
        file.write_text("[]")
        wait_for("web")
        assert sync.stop() == 0
