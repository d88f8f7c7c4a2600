"""The syncs of released versions keep a copy whose instance has registered itself."""

import json
import subprocess
from pathlib import Path

import pytest

from bench.launchers.cluster import process_cluster
from bench.launchers.http import ask, instances
from bench.launchers.other_version import serve_command, unpack
from bench.launchers.releases import RELEASES

DB = {"name": "db", "host": "127.0.0.1", "port": 5432}


@pytest.mark.before_release
@pytest.mark.parametrize("version", ["0.3.0", "0.4.0"])
def test_a_released_sync_says_so_and_its_edited_copy_returns(
    version: str, tmp_path: Path
) -> None:
    tree, folder = tmp_path / "released", tmp_path / "services"
    unpack(RELEASES[version], tree)
    folder.mkdir()
    with process_cluster(tmp_path, size=1) as cluster:
        (replica,) = cluster
        sync = (*serve_command(tree)[:-1], "sync", "files", str(folder), "--once")

        def run(tag: str) -> str:
            (folder / "db.json").write_text(json.dumps(DB | {"tags": [tag]}))
            command = (*sync, "--name", "db", "--url", replica.url)
            return subprocess.check_output(
                command, stderr=subprocess.STDOUT, text=True, timeout=60
            )

        ask(replica.url, "/register", method="POST", body=DB | {"service_id": "own"})
        assert run("old").startswith("= db 127.0.0.1:5432")
        edited = run("new")
        assert "0 removed" in edited
        assert "has registered itself" in edited

        ask(replica.url, "/deregister/own", method="DELETE")
        assert [one["tags"] for one in instances(replica.url, "db")] == [["new"]]
