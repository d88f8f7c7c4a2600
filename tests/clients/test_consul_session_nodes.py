"""Consul's programs and the nodes of sessions: two machines, a token and TLS."""

from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import orjson
import pytest

from bench.launchers.certificates import Authority
from bench.launchers.programs import Program
from bench.launchers.replica import COMMAND, ReplicaProcess
from bench.launchers.waiting import wait_until
from registry.http.access import token_file
from tests.clients.running import installed
from tests.support.machine.lan import lan

pytestmark = pytest.mark.clients

ADDRESSES = {"r": "10.79.0.1", "a": "10.79.0.2", "b": "10.79.0.3"}
URL = "https://registry:8100"
TOKENS = """
[[token]]
name = "jobs"
sha256 = "%s"
register = ["jobs"]
discover = ["*"]
write_keys = ["jobs/*"]
backup = true
"""


class Machines:
    def __init__(self, folder: Path, stack: ExitStack, *, own_agents: bool) -> None:
        self.folder, self.stack, self.own_agents = folder, stack, own_agents
        network = {name: [address] for name, address in ADDRESSES.items()}
        names = f"{ADDRESSES['r']} registry\n"
        self.hosts = stack.enter_context(lan(folder, network, names=names))
        self.tls = Authority(folder).issue("registry", dns=("registry",))
        self.token, digest = token_file.mint()
        (folder / "tokens.toml").write_text(TOKENS % digest)
        settings = {
            "SERVICE_REGISTRY_CONSUL_AGENT_PER_MACHINE": str(own_agents).lower(),
            "SERVICE_REGISTRY_BIND": "0.0.0.0:8100",
            "SERVICE_REGISTRY_ADVERTISE": URL,
            "SERVICE_REGISTRY_DATA_DIR": str(folder / "data"),
            "SERVICE_REGISTRY_TOKENS_FILE": str(folder / "tokens.toml"),
            "SERVICE_REGISTRY_TLS_CERT_FILE": str(self.tls.cert_file),
            "SERVICE_REGISTRY_TLS_KEY_FILE": str(self.tls.key_file),
        }
        replica = ReplicaProcess("r", "", settings, folder / "registry.log")
        replica.command = self.hosts["r"].command(*COMMAND)
        replica.start()
        stack.callback(replica.kill)
        self.login = (
            *("env", f"CONSUL_HTTP_ADDR={URL}", f"CONSUL_HTTP_TOKEN={self.token}"),
            f"CONSUL_CACERT={self.tls.ca_file}",
        )
        self.program = (*self.login, str(installed("conda") / "bin" / "consul"))
        wait_until(lambda: self.consul("a", "kv", "put", "jobs/x"), "the start")

    def consul(self, name: str, *words: str) -> str:
        return self.hosts[name].run(*self.program, *words)

    def ask(self, name: str, path: str, body: object = None) -> Any:
        put = () if body is None else ("-XPUT", "-d", orjson.dumps(body).decode())
        answer = self.hosts[name].run(
            *("curl", "-f", "--noproxy", "*", "--cacert", str(self.tls.ca_file), *put),
            *("-H", f"X-Consul-Token: {self.token}", f"{URL}/v1/{path}"),
        )
        return orjson.loads(answer or "null")

    def holder(self, key: str) -> str:
        return (self.ask("b", f"kv/{key}") or [{}])[0].get("Session", "")

    def own_node(self, name: str) -> str:
        """The template reads `agent/self`, and then that name in `catalog/node`."""
        (file := self.folder / "node").write_text("{{ (node).Node.Node }}")
        program = str(installed("consul-template") / "consul-template")
        words = ("-once", "-dry", f"-template={file}")
        return self.hosts[name].run(*self.login, program, *words).split()[-1]


@pytest.fixture(params=[False, True], ids=["shared", "own agents"])
def machines(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Machines]:
    with ExitStack() as stack:
        yield Machines(tmp_path, stack, own_agents=request.param)


def test_only_the_holder_finds_its_node_in_the_session(machines: Machines) -> None:
    host = machines.hosts["a"]
    command = host.command(*machines.program, "lock", "jobs/daily", "sleep 600")
    machines.stack.callback(host.kill_all)
    machines.stack.callback(Program(command, {}, machines.folder / "lock.log").kill)
    wait_until(lambda: machines.holder("jobs/daily/.lock"), "the lock")

    (session,) = machines.ask("b", "session/list")
    assert [n for n in "ab" if machines.own_node(n) == session["Node"]] == ["a"]

    assert machines.consul("a", "leave")
    assert machines.holder("jobs/daily/.lock") == session["ID"]  # It has a TTL.


def test_a_machine_takes_its_sessions_along(machines: Machines) -> None:
    node = ADDRESSES["a"]
    waiter = machines.ask("b", "session/create", {})["ID"]
    usual = machines.ask("a", "session/create", {})["ID"]
    terms = {"LockDelay": "60s"} | ({} if machines.own_agents else {"Node": node})

    def lock(name: str, session: str, key: str) -> str:
        return machines.consul(name, "kv", "put", "-acquire", "-session", session, key)

    for key, remove in {
        "jobs/1": lambda: machines.consul("a", "leave"),
        "jobs/2": lambda: machines.consul("b", "force-leave", node),
        "jobs/3": lambda: machines.ask("b", "catalog/deregister", {"Node": node}),
    }.items():
        assert lock("a", machines.ask("a", "session/create", terms)["ID"], key)
        remove()

        assert not machines.holder(key)
        assert not lock("b", waiter, key)
    assert lock("b", waiter, "jobs/free")
    assert bool(machines.ask("b", f"session/info/{usual}")) != machines.own_agents
