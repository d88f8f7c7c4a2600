"""Keys and sessions outlive their replicas: by the log, by snapshots, by backups."""

import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import orjson
import pytest
from click.testing import CliRunner

from bench.launchers.cluster import ProcessCluster, process_cluster
from bench.launchers.http import Reply, ask
from bench.launchers.replica import ReplicaProcess
from bench.launchers.waiting import wait_until
from registry.commands.root import root
from tests.integration.registry.commands.own_replica import run
from tests.support.api.key_tokens import FILE, OPS, SHOP, TWIN
from tests.support.pages import Shell

pytestmark = pytest.mark.e2e

SECRET = "hunter2"


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[ProcessCluster]:
    (tmp_path / "tokens.toml").write_text(FILE)
    settings = {
        "SERVICE_REGISTRY_TOKENS_FILE": str(tmp_path / "tokens.toml"),
        "SERVICE_REGISTRY_LOG_LEVEL": "debug",
    }
    with process_cluster(tmp_path, settings=lambda _: settings, start=False) as made:
        for replica in made:
            replica.headers = OPS
        made.start()
        yield made
        assert not [one.node_id for one in made if SECRET in one.log.read_text()]


def put(replica: ReplicaProcess, path: str, body: object = None) -> Reply:
    return ask(replica.url, f"/v1/{path}", method="PUT", body=body, headers=SHOP)


def get(replica: ReplicaProcess, path: str) -> Reply:
    return ask(replica.url, f"/v1/{path}", headers=SHOP)


def lock(replica: ReplicaProcess, key: str) -> str:
    session = str(put(replica, "session/create", {"TTL": "1h"})["ID"])
    assert put(replica, f"kv/{key}?acquire={session}", SECRET).body == b"true"
    return session


def content(replica: ReplicaProcess) -> list[Any]:
    paths = ("kv/?recurse", "session/list")
    return [orjson.loads(get(replica, path).body) for path in paths]


def test_keys_and_sessions_survive_a_kill_and_a_restore(
    cluster: ProcessCluster, tmp_path: Path
) -> None:
    a, b, _ = cluster
    session = lock(a, "shop/leader")
    put(a, "kv/shop/config?flags=18446744073709551615", SECRET)
    pairs, sessions = content(a)
    for replica in cluster:
        replica.kill()
    cluster.start()
    assert [content(replica) for replica in cluster] == [[pairs, sessions]] * 3

    file = str(tmp_path / "backup")
    saved = run(b.url, "snapshot", "save", file, SERVICE_REGISTRY_TOKEN="backup")
    assert "2 keys, 1 sessions" in saved.stdout
    later = lock(a, "shop/later")
    reads = ("kv/shop/config?raw", "kv/shop/later?raw", "kv/?recurse", "session/list?")
    indexes = {path: get(a, path).headers["X-Consul-Index"] for path in reads}
    for replica in cluster:
        replica.kill()
        shutil.rmtree(tmp_path / replica.node_id)
    restore = ["snapshot", "restore", file, "--data-dir", str(tmp_path / "a")]
    restored = CliRunner().invoke(root, restore)
    assert "Stop the programs that hold locks" in restored.stderr
    cluster.start()

    assert b.logged("Installed a snapshot")
    new_pairs, new_sessions = content(b)
    assert new_sessions == sessions
    for former, new in zip(pairs, new_pairs, strict=True):
        index = former["ModifyIndex"]
        assert new | {"ModifyIndex": index} == former
        assert put(b, f"kv/{former['Key']}?cas={index}").body == b"false"
    for path, index in indexes.items():  # A held query would run into the time-out.
        answer = get(b, f"{path}&index={index}&wait=5m")
        assert int(answer.headers["X-Consul-Index"]) > int(index)
    renewals = [put(b, f"session/renew/{one}").status for one in (session, later)]
    assert renewals == [200, 404]
    path = f"/v1/session/renew/{session}"
    assert ask(b.url, path, method="PUT", headers=TWIN).status == 403


@pytest.mark.before_release
def test_a_follower_that_was_away_gets_keys_and_sessions_by_a_snapshot(
    cluster: ProcessCluster,
) -> None:
    leader = cluster.leader()
    follower = cluster.others(leader)[0]
    put(leader, "kv/shop/deleted")
    content(follower)
    follower.kill()
    ask(leader.url, "/v1/kv/shop/deleted", method="DELETE", headers=SHOP)
    lock(leader, "shop/leader")
    for number in range(1_500):  # More than the leader keeps of its log.
        assert put(leader, "kv/shop/large", f"{number:050000}").status == 200
    wait_until(lambda: bool(leader.logged("Made a snapshot")), "a snapshot")
    cluster.start()

    assert content(follower) == content(leader)
    assert follower.logged("Installed a snapshot")


@pytest.mark.before_release
def test_the_watch_command_survives_a_failover_and_a_restore(
    cluster: ProcessCluster, tmp_path: Path
) -> None:
    leader, log, file = cluster.leader(), tmp_path / "watch", str(tmp_path / "backup")
    urls = ",".join(one.url for one in (leader, *cluster.others(leader)))

    def keys(*words: str) -> int:
        return run(urls, "keys", *words, SERVICE_REGISTRY_TOKEN="shop").exit_code

    def expect(text: str) -> None:
        wait_until(lambda: text in log.read_text(), text, deadline_s=30)

    keys("put", "shop/a", "1")
    run(urls, "snapshot", "save", file, SERVICE_REGISTRY_TOKEN="backup")
    script = f"exec registry keys watch shop --url {urls}"
    with Shell(tmp_path).begin(script, log, SERVICE_REGISTRY_TOKEN="shop") as watch:
        try:
            expect("set shop/a = 1\n")
            leader.kill()
            assert keys("put", "shop/a", "2") == keys("put", "shop/b/c", "3") == 0
            expect("set shop/a = 2\n")
            expect("set shop/b/c = 3\n")
            cluster.others(leader)[0].kill()
            assert keys("export") == 3
            expect("still trying")
            cluster.others(leader)[1].kill()
            for replica in cluster:
                shutil.rmtree(tmp_path / replica.node_id)
            restore = ["snapshot", "restore", file, "--data-dir", str(tmp_path / "a")]
            CliRunner().invoke(root, restore)
            cluster.start()
            expect("set shop/a = 1\ndeleted shop/b/c\n")
            assert "deleted shop/a" not in log.read_text()
        finally:
            watch.kill()
