"""The members change, no settings are edited, and the replicas restart."""

from pathlib import Path

import pytest

from bench.launchers.cluster import ProcessCluster, process_cluster
from bench.launchers.http import ask, instances
from bench.launchers.other_version import serve_command, unpack
from bench.launchers.ports import LOOPBACK
from bench.launchers.releases import RELEASES
from bench.launchers.waiting import wait_until
from cluster.raft.member_addresses import FILE

pytestmark = pytest.mark.e2e

PEERS = "SERVICE_REGISTRY_PEERS"
WEB = {"name": "web", "host": LOOPBACK, "port": 80, "ttl_seconds": 3600}


def set_peers(cluster: ProcessCluster, **listed: str) -> None:
    """Keep only these ids in each replica's peers."""
    for node_id, ids in listed.items():
        settings = cluster[node_id].settings
        pairs = settings[PEERS].split(",")
        settings[PEERS] = ",".join(pair for pair in pairs if pair[0] in ids)


def start(cluster: ProcessCluster, ids: str) -> None:
    for node_id in ids:
        cluster[node_id].start()
    cluster.wait_ready()


def change(cluster: ProcessCluster, method: str, node_id: str) -> None:
    path = f"/cluster/members/{node_id}"
    answer = ask(cluster.leader().url, path, method=method)
    assert answer.status < 300, answer.body


def add(cluster: ProcessCluster, node_id: str) -> None:
    change(cluster, "PUT", node_id)
    start(cluster, node_id)

    def votes_everywhere() -> bool:
        return all(
            any(m["node_id"] == node_id and m["votes"] for m in one.told("members"))
            for one in cluster
            if one.is_running
        )

    wait_until(votes_everywhere, f"the vote of {node_id}")


def test_three_grew_to_five_and_one_restarts_with_its_first_settings(
    tmp_path: Path,
) -> None:
    with process_cluster(tmp_path, size=5, with_key=True, start=False) as cluster:
        set_peers(cluster, a="abc", b="abc", c="abc")
        start(cluster, "abc")
        for node_id in "de":
            add(cluster, node_id)
        outdated = [replica.told("outdated_peers") for replica in cluster]
        assert outdated == [["d", "e"]] * 3 + [[]] * 2

        # Its majority now needs the two that its settings lack.
        for node_id in "abc":
            cluster[node_id].kill()
        start(cluster, "a")

        assert ask(cluster["a"].url, "/register", method="POST", body=WEB).status == 200
        assert cluster["a"].told("outdated_peers") == ["d", "e"]


def test_all_are_replaced_and_restart_with_their_first_settings(tmp_path: Path) -> None:
    with process_cluster(tmp_path, size=7, with_key=True, start=False) as cluster:
        set_peers(cluster, a="abc", b="abc", c="abc", d="bcd", e="cde", f="def")
        start(cluster, "abc")
        assert ask(cluster["a"].url, "/register", method="POST", body=WEB).status == 200
        for old, new in ("ad", "be", "cf"):
            # The new one finds the old one, although neither lists the other.
            add(cluster, new)
            cluster[old].kill()
            change(cluster, "DELETE", old)
        for node_id in "def":
            cluster[node_id].kill()

        start(cluster, "def")

        assert [len(instances(url, "web")) for url in cluster.urls] == [1, 1, 1]
        outdated = [cluster[node_id].told("outdated_peers") for node_id in "def"]
        assert outdated == [["e", "f"], ["f"], []]


def test_former_address_is_outdated_and_another_name_is_not(tmp_path: Path) -> None:
    with process_cluster(tmp_path, size=5, with_key=True, start=False) as cluster:
        spare = cluster["e"].settings[PEERS].rpartition("=")[2]
        set_peers(cluster, a="abc", b="abc", c="abc")
        a, c = cluster["a"], cluster["c"]
        a.settings[PEERS] = a.settings[PEERS].replace(f"b={LOOPBACK}", "b=localhost")
        start(cluster, "abc")
        assert a.told("outdated_peers") == []

        c.kill()
        c.settings[PEERS] = f"{c.settings[PEERS].rpartition('=')[0]}={spare}"
        start(cluster, "c")

        wait_until(lambda: a.told("outdated_peers") == ["c"], "the move of c")
        assert c.told("outdated_peers") == []


@pytest.mark.before_release
def test_release_without_the_file_opens_a_directory_that_has_it(tmp_path: Path) -> None:
    unpack(RELEASES["0.5.0"], tmp_path / "released")
    with process_cluster(tmp_path, start=False) as cluster:
        a, ours = cluster["a"], cluster["a"].command
        for replica in cluster.others(a):
            replica.command = serve_command(tmp_path / "released")
        cluster.start()
        assert ask(a.url, "/register", method="POST", body=WEB).status == 200
        a.kill()
        assert (tmp_path / "a" / FILE).exists()

        for a.command in (cluster["b"].command, ours):
            start(cluster, "a")
            assert len(instances(a.url, "web")) == 1
            a.kill()
