"""The largest cluster: a new one, and one that grows after an upgrade."""

import socket
from pathlib import Path

import pytest

from bench.launchers.cluster import process_cluster
from bench.launchers.http import ask, instances, metric
from bench.launchers.other_version import serve_command, unpack
from bench.launchers.ports import LOOPBACK
from bench.launchers.releases import RELEASES
from bench.launchers.replica import COMMAND
from bench.launchers.waiting import wait_until
from registry.commands.get_started.dev.credentials import Credentials
from registry.config.table import BY_NAME
from tests.support.pages import Shell

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.before_release,
    pytest.mark.realtime,
    pytest.mark.heavy,
]

PEERS = "SERVICE_REGISTRY_PEERS"
WEB = {"name": "web", "host": LOOPBACK, "port": 80, "ttl_seconds": 3600}


def test_seven_with_tokens_and_tls_survive_the_loss_of_three(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    credentials = Credentials(tmp_path / "credentials")
    credentials.prepare("abcdefg")
    monkeypatch.setenv("SSL_CERT_FILE", str(credentials.ca_file))
    token = credentials.token_file.read_text().strip()

    def settings(node_id: str) -> dict[str, str]:
        secure = credentials.replica_settings(node_id)
        by_variable = {BY_NAME[name].env: value for name, value in secure.items()}
        return by_variable | {"HEALTH_CHECK_INTERVAL": "1", "HEALTH_CHECK_TIMEOUT": "1"}

    with (
        process_cluster(tmp_path, size=7, settings=settings, start=False) as cluster,
        socket.create_server((LOOPBACK, 0), backlog=1024) as first,
        socket.create_server((LOOPBACK, 0), backlog=1024) as second,
    ):
        for replica in cluster:
            replica.url = replica.url.replace("http://", f"https://{token}@")
        cluster.start()
        leader = cluster.leader()

        def wait_listed(count: int) -> None:
            wait_until(
                lambda: all(len(instances(u, "web")) == count for u in cluster.urls),
                f"{count} instances at every replica",
            )

        def agreed() -> float:
            name = 'registry_opinions_total{result="agreed"}'
            return metric(cluster.leader().url, name)

        for service in (first, second):
            body = WEB | {"port": service.getsockname()[1], "check": {"kind": "tcp"}}
            done = ask(leader.url, "/register", method="POST", body=body)
            assert done.status == 200, done.body
        wait_listed(2)
        first.close()
        wait_listed(1)
        assert agreed() >= 3  # With the leader, four of seven.

        for replica in (leader, *cluster.others(leader)[:2]):
            replica.kill()
        cluster.wait_ready()
        wait_listed(1)
        second.close()
        wait_listed(0)
        assert agreed() >= 2  # With the leader, three of four.


def test_five_grow_to_seven_only_after_the_finalize(tmp_path: Path) -> None:
    unpack(RELEASES["0.4.0"], tmp_path / "released")
    shell = Shell(tmp_path)
    with process_cluster(tmp_path, size=7, start=False) as cluster:
        *five, f, g = cluster
        a, peers = cluster["a"], g.settings[PEERS]

        def registry(arguments: str) -> str:
            return shell.run(f"registry {arguments} --url {a.url}")

        def refusal(node_id: str) -> str:
            answer = ask(a.url, f"/cluster/members/{node_id}", method="PUT")
            assert (answer.status, answer["code"]) == (409, "member_change_refused")
            return str(answer["detail"])

        for replica in five:
            replica.command = serve_command(tmp_path / "released")
            replica.settings[PEERS] = peers.partition(",f=")[0]
            replica.start()
        cluster.wait_ready()
        wait_until(lambda: ask(a.url, "/outages").status == 200, "the old schema")
        assert ask(a.url, "/register", method="POST", body=WEB).status == 200
        for replica in five:
            replica.kill()
            replica.command = COMMAND
            replica.start()
            cluster.wait_ready()
            assert "`registry upgrade finalize`" in refusal("f")

        registry("upgrade finalize")
        for replica in (f, g):
            replica.start()
            registry(f"member add {replica.node_id} --wait 60")
        assert f"{PEERS}={peers}" in registry("member list")

        # h replaces g.
        g.kill()
        cluster.wait_ready()
        assert refusal("h") == "there are 7 members already: remove one first"
        registry("member remove g")
        g.settings |= {
            "SERVICE_REGISTRY_NODE_ID": "h",
            "SERVICE_REGISTRY_DATA_DIR": str(tmp_path / "h"),
            PEERS: peers.replace("g=", "h="),
        }
        g.start()
        assert "h votes" in registry("member add h --wait 60")
        assert len(instances(g.url, "web", query="?consistent=true")) == 1
