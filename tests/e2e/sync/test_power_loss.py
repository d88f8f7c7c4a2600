"""A machine loses power, with its service, its sync and the leader."""

import json
import subprocess
import sys
from contextlib import ExitStack

import pytest

from bench.launchers.replica import COMMAND, TOP, ReplicaProcess, environment
from bench.launchers.waiting import wait_until
from cluster.transport.keys import generate_key
from tests.support.machine.lan import lan

pytestmark = [pytest.mark.e2e, pytest.mark.before_release]

ADDRESSES = {"a": "10.77.0.1", "b": "10.77.0.2", "c": "10.77.0.3"}
# Tells of each connection, and lets no probe hang.
SERVICE = """
import socket
listener = socket.create_server(("", 80))
while True:
    print(listener.accept()[1][0], flush=True)
"""
DEFINITIONS = [{"name": "shop", "port": 80}, {"name": "syslog", "port": 514}]


def test_its_copies_leave_the_lists_until_it_is_back(tmp_path):
    key = tmp_path / "raft.key"
    key.write_text(generate_key() + "\n")
    key.chmod(0o600)
    (folder := tmp_path / "services").mkdir()
    (folder / "all.json").write_text(json.dumps(DEFINITIONS))
    peers = ",".join(f"{name}={host}:8101" for name, host in ADDRESSES.items())
    with ExitStack() as stack:
        network = {name: (host,) for name, host in ADDRESSES.items()}
        hosts = stack.enter_context(lan(tmp_path, network))
        for name, host in hosts.items():
            settings = {
                "SERVICE_REGISTRY_NODE_ID": name,
                "SERVICE_REGISTRY_PEERS": peers,
                "SERVICE_REGISTRY_RAFT_KEY_FILE": str(key),
                "SERVICE_REGISTRY_BIND": "0.0.0.0:8100",
                "SERVICE_REGISTRY_DATA_DIR": str(tmp_path / name),
            }
            replica = ReplicaProcess(name, "", settings, tmp_path / f"{name}.log")
            replica.command = host.command(*COMMAND)
            replica.start()
            stack.callback(replica.end)

        def ask(where, path):
            url = f"http://127.0.0.1:8100{path}"
            return json.loads(hosts[where].run("curl", "-sfm5", url) or "{}")

        def start(where, *command):
            log = stack.enter_context((tmp_path / "machine.log").open("ab"))
            process = subprocess.Popen(
                hosts[where].command(sys.executable, *command),
                cwd=TOP, env=environment({}), stdout=log, stderr=log,
            )  # fmt: skip
            stack.callback(process.wait)
            stack.callback(process.kill)

        def lists(name):
            return ask(other, f"/services/{name}").get("instances")

        def is_probed_by_all():
            lines = (tmp_path / "machine.log").read_text().splitlines()
            return {*ADDRESSES.values()} <= {*lines}

        wait_until(lambda: all(ask(name, "/ready") for name in hosts), "all are ready")
        leader = ask("a", "/cluster")["leader"]
        other, address = min(hosts.keys() - {leader}), ADDRESSES[leader]
        start(leader, "-c", SERVICE)
        sync = ("-m", "registry", "sync", "files", str(folder), "--host", address)
        start(leader, *sync)
        wait_until(is_probed_by_all, "each replica has probed the port")
        assert lists("shop")

        hosts[leader].run("ip", "link", "set", "lan", "down")
        hosts[leader].kill_all()

        wait_until(lambda: lists("shop") == [], "shop is unlisted", deadline_s=60.0)
        assert lists("syslog"), "its port has never answered"
        assert ask(other, "/services/shop/state")["health"] == "down"
        assert "its machine may be off" in json.dumps(ask(other, "/why?q=shop"))

        hosts[leader].run("ip", "link", "set", "lan", "up")
        start(leader, "-c", SERVICE)

        wait_until(lambda: lists("shop"), "shop is listed again")
