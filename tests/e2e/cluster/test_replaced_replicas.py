"""Replicas return at other addresses while their names still lead to the former ones.

The names are in a hosts file, so they are never corrected.
"""

import subprocess
import sys
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import orjson
import pytest

from bench.launchers.deadlines import expect_within
from bench.launchers.replica import COMMAND, ReplicaProcess, environment
from bench.launchers.waiting import at_best_s, wait_until
from cluster.transport.keys import generate_key
from registry.client.asking.addresses import DEFAULT_URL
from registry.client.asking.plain_http import FAILURES, request
from registry.client.credentials import Authorization
from registry.commands.asking.all_replicas import EACH_TIMEOUT_S
from registry.config.settings import ADMIN_SOCKET
from tests.support.machine.lan import Host, lan
from tests.support.processes.doctor import problems

pytestmark = [pytest.mark.e2e, pytest.mark.realtime]

IDS = ("a", "b", "c")


@dataclass(slots=True)
class Replica:
    """A replica on a machine of its own, whose address changes."""

    host: Host
    process: ReplicaProcess
    folder: Path
    address: str

    def move(self) -> None:
        """Kill it, and give its machine another address."""
        self.process.kill()
        former = self.address
        network, _, number = former.rpartition(".")
        self.address = f"{network}.{int(number) + 10}"
        self.host.replace_address(former, self.address)

    def listened(self) -> list[dict[str, object]]:
        """Return what it logged each time when its ports were open."""
        return self.process.logged("Listening")

    def ask(self, method: str, path: str, body: object = None) -> dict[str, object]:
        """Return its answer, empty if there is none or it refuses.

        Asked by its socket, which needs no network.
        """
        try:
            status, answer = request(
                "http://replica",
                method,
                path,
                body,
                authorization=Authorization([]),
                agent="test",
                timeout_s=5.0,
                unix_socket=self.folder / ADMIN_SOCKET,
            )
        except FAILURES:
            return {}
        return dict(orjson.loads(answer)) if status < 300 else {}

    def run(self, *command: str) -> bytes:
        """Run a command beside it, in its environment; return its JSON."""
        options = ("--output", "json", "--url", DEFAULT_URL)
        line = self.host.command(sys.executable, "-m", "registry", *command, *options)
        env = environment(self.process.settings)
        return subprocess.run(line, env=env, capture_output=True, timeout=60.0).stdout

    def connected(self) -> set[str]:
        """Return the replicas that it can send to, itself included."""
        members = self.ask("GET", "/cluster").get("members", [])
        assert isinstance(members, list)
        return {member["node_id"] for member in members if member["connected"]}

    def has_joined(self) -> bool:
        """Return whether it follows a leader, or leads, and has all that is written."""
        state = self.ask("GET", "/cluster")
        return bool(state.get("leader")) and bool(state.get("caught_up"))

    def writes(self) -> bool:
        """Return whether a registration succeeds here."""
        service = {"name": "web", "host": "10.78.0.99", "port": 80}
        return bool(self.ask("POST", "/register", service))


@pytest.fixture(scope="module")
def replicas(tmp_path_factory: pytest.TempPathFactory) -> Iterator[dict[str, Replica]]:
    """Start three replicas that know each other by name."""
    tmp_path = tmp_path_factory.mktemp("replaced")
    key = tmp_path / "raft.key"
    key.write_text(generate_key() + "\n")
    key.chmod(0o600)
    addresses = {name: f"10.78.0.{10 + n}" for n, name in enumerate(IDS)}
    names = "".join(f"{address} host-{name}\n" for name, address in addresses.items())
    made: dict[str, Replica] = {}
    hosts_of_lan = {name: [address] for name, address in addresses.items()}
    with lan(tmp_path, hosts_of_lan, names=names) as hosts:
        try:
            for name in IDS:
                settings = {
                    "SERVICE_REGISTRY_NODE_ID": name,
                    "SERVICE_REGISTRY_PEERS": ",".join(
                        f"{peer}=host-{peer}:8101" for peer in IDS
                    ),
                    "SERVICE_REGISTRY_RAFT_KEY_FILE": str(key),
                    "SERVICE_REGISTRY_BIND": "0.0.0.0:8100",
                    "SERVICE_REGISTRY_DATA_DIR": str(tmp_path / name),
                }
                log = tmp_path / f"{name}.log"
                process = ReplicaProcess(name, "", settings, log)
                process.command = hosts[name].command(*COMMAND)
                process.start()
                folder = tmp_path / name
                made[name] = Replica(hosts[name], process, folder, addresses[name])
            wait_until(lambda: all(r.has_joined() for r in made.values()), "a cluster")
            wait_until(made["a"].writes, "a write")
            yield made
        finally:
            for replica in made.values():
                replica.process.end()


def replace(*replicas: Replica) -> float:
    """Replace these at once; return when all of them listened again."""
    for replica in replicas:
        replica.move()
    starts = {replica.process: len(replica.listened()) + 1 for replica in replicas}
    for replica in replicas:
        replica.process.start()
    wait_until(
        lambda: all(len(one.listened()) == starts[one.process] for one in replicas),
        "the ports",
    )
    return time.monotonic()


def test_replaced_replica_takes_part_within_a_second(
    replicas: dict[str, Replica],
) -> None:
    def replace_follower() -> float:
        leader = str(replicas["a"].ask("GET", "/cluster")["leader"])
        moved = replicas[next(name for name in "bc" if name != leader)]
        began_s = replace(moved)
        wait_until(
            lambda: moved.has_joined() and replicas[leader].connected() == {*IDS},
            "the replaced replica",
        )
        return time.monotonic() - began_s

    expect_within(1.0, at_best_s(replace_follower, 1.0), "joining")


def test_commands_ask_a_replaced_replica_where_the_others_reach_it(
    replicas: dict[str, Replica],
) -> None:
    a, b = replicas["a"], replicas["b"]
    replace(b)
    wait_until(lambda: b.has_joined() and a.connected() == {*IDS}, "the new b")
    began_s = time.monotonic()
    said = a.run("doctor")
    took_s = time.monotonic() - began_s
    why = a.run("why", "web")

    assert problems(said) == {}
    told = orjson.loads(said)
    assert told["replicas"] == dict.fromkeys(IDS, "ok")
    notes = {one["text"] for one in told["findings"] if one["code"] == "outdated_name"}
    assert f"b answers at {b.address}, but not at http://host-b:8100" in notes
    expect_within(2 * EACH_TIMEOUT_S, took_s, "the doctor")
    assert orjson.loads(why)["answers"].keys() == {*IDS}


def test_two_replicas_replaced_at_once_find_each_other(
    replicas: dict[str, Replica],
) -> None:
    b, c = replicas["b"], replicas["c"]

    def replace_both() -> float:
        began_s = replace(b, c)
        wait_until(b.writes, "a write")
        wait_until(lambda: b.connected() == {*IDS} == c.connected(), "the connections")
        return time.monotonic() - began_s

    expect_within(3.0, at_best_s(replace_both, 3.0), "joining")
