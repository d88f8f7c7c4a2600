"""Nomad on two machines, with a token and TLS, configured as in the docs."""

import re
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import orjson
import pytest

from bench.launchers.certificates import Authority
from bench.launchers.programs import Program
from bench.launchers.replica import COMMAND, ReplicaProcess
from bench.launchers.waiting import wait_until
from registry.http.access import token_file
from registry.http.access.grants import Permission
from tests.clients.running import installed
from tests.clients.site import PAGE
from tests.support.machine.lan import Host, lan
from tests.support.pages import block_with, replaced

pytestmark = pytest.mark.clients

SETTING = "SERVICE_REGISTRY_CONSUL_AGENT_PER_MACHINE"
CLIENTS = {"a": "10.78.0.2", "b": "10.78.0.3"}
HOSTS = {"r": ["10.78.0.1"], **{name: [host] for name, host in CLIENTS.items()}}
# Nomad compares its services with the agent's every 30 s.
WITHIN_S = 120.0
# The client on b finds the server on a through the registry.
AGENT = """
name = "%(name)s"
data_dir = "%(folder)s"
disable_update_check = true
advertise { http = "%(host)s", rpc = "%(host)s", serf = "%(host)s" }
server { enabled = %(is_server)s, bootstrap_expect = 1 }
client {
  enabled = true
  network_interface = "lan"
  cpu_total_compute = 1000
  options {
    "fingerprint.denylist" = "env_aws,env_gce,env_azure,env_digitalocean"
    "driver.allowlist" = "raw_exec"
  }
}
plugin "raw_exec" { config { enabled = true, no_cgroups = true } }
"""
JOB = """
job "shop" {
  type = "system"
  group "shop" {
    network {
      port "http" {}
    }
    service {
      name = "shop"
      port = "http"
      check {
        type = "http"
        path = "/"
        interval = "1s"
        timeout = "1s"
      }
    }
    task "serve" {
      driver = "raw_exec"
      config {
        command = "%s"
        args = ["-m", "http.server", "${NOMAD_PORT_http}"]
      }
    }
  }
}
"""


class Fleet:
    def __init__(self, folder: Path, hosts: dict[str, Host]) -> None:
        self.folder, self.hosts = folder, hosts
        self.program = str(installed("nomad") / "bin" / "nomad")
        self.tls = Authority(folder).issue("registry", dns=("registry",))
        self.token, self.digest = token_file.mint()

    def start_registry(self, stack: ExitStack, per_machine: str) -> None:
        rights = {Permission.REGISTER: ["*"], Permission.DISCOVER: ["*"]}
        tokens = self.folder / "tokens.toml"
        tokens.write_text(token_file.entry("nomad", rights, admin=False) % self.digest)
        settings = {
            SETTING: per_machine,
            "SERVICE_REGISTRY_BIND": "0.0.0.0:8100",
            "SERVICE_REGISTRY_ADVERTISE": "https://registry:8100",
            "SERVICE_REGISTRY_DATA_DIR": str(self.folder / "data"),
            "SERVICE_REGISTRY_TOKENS_FILE": str(tokens),
            "SERVICE_REGISTRY_TLS_CERT_FILE": str(self.tls.cert_file),
            "SERVICE_REGISTRY_TLS_KEY_FILE": str(self.tls.key_file),
        }
        replica = ReplicaProcess("r", "", settings, self.folder / "registry.log")
        replica.command = self.hosts["r"].command(*COMMAND)
        replica.start()
        stack.callback(replica.kill)
        wait_until(lambda: bool(self.registry("services")), "the registry's start")

    def start_nomad(self, stack: ExitStack, name: str) -> None:
        own = {"name": name, "host": CLIENTS[name], "folder": self.folder / name}
        ours = {"TOKEN": self.token, "/etc/nomad.d/ca.crt": str(self.tls.ca_file)}
        file = self.folder / f"{name}.hcl"
        file.write_text(
            AGENT % {**own, "is_server": str(name == "a").lower()}
            + replaced(block_with("hcl", "consul {", PAGE), ours)
        )
        command = self.hosts[name].command(self.program, "agent", f"-config={file}")
        agent = Program(command, {}, self.folder / f"{name}.log")
        stack.callback(self.hosts[name].kill_all)  # Tasks outlive their agent.
        stack.callback(agent.kill)

    def registry(self, *words: str) -> str:
        return self.hosts["b"].run(
            "env",
            "SERVICE_REGISTRY_URL=https://registry:8100",
            f"SERVICE_REGISTRY_TOKEN={self.token}",
            f"SERVICE_REGISTRY_CA_FILE={self.tls.ca_file}",
            *(sys.executable, "-m", "registry", *words),
        )

    def nomad(self, *words: str) -> str:
        return self.hosts["a"].run("env", "-i", self.program, *words)

    def expect(self, name: str, *machines: str) -> None:
        def is_so() -> bool:
            answer = orjson.loads(self.registry("why", name, "--output", "json"))
            (found,) = answer["answers"].values()
            listed = sorted((i["host"], i["status"]) for i in found["instances"])
            return listed == [(CLIENTS[machine], "healthy") for machine in machines]

        wait_until(is_so, f"{name} on {machines}", deadline_s=WITHIN_S)


@contextmanager
def running(folder: Path, per_machine: str) -> Iterator[Fleet]:
    names = "127.0.0.1 localhost\n10.78.0.1 registry\n"
    with lan(folder, HOSTS, names=names) as hosts, ExitStack() as stack:
        fleet = Fleet(folder, hosts)
        fleet.start_registry(stack, per_machine)
        fleet.start_nomad(stack, "a")
        fleet.expect("nomad", "a", "a", "a")
        fleet.start_nomad(stack, "b")
        (folder / "job.hcl").write_text(JOB % sys.executable)
        assert fleet.nomad("job", "run", "-detach", str(folder / "job.hcl"))
        yield fleet


def test_each_client_keeps_its_own_services(tmp_path: Path) -> None:
    with running(tmp_path, "true") as fleet:
        fleet.expect("nomad-client", "a", "b")
        fleet.expect("shop", "a", "b")

        assert fleet.nomad("node", "drain", "-self", "-enable", "-force", "-detach")
        fleet.expect("shop", "b")
        assert fleet.nomad("job", "stop", "-detach", "shop")
        fleet.expect("shop")
        assert SETTING not in fleet.registry("why", "shop")
    log = (tmp_path / "b.log").read_text()
    assert not re.findall(r"\[(?:WARN|ERROR)\] +\S*consul\S*:.*", log)


def test_without_the_setting_the_doctor_names_it(tmp_path: Path) -> None:
    with running(tmp_path, "false") as fleet:
        wait_until(
            lambda: SETTING in fleet.registry("doctor"), "the note", deadline_s=WITHIN_S
        )

        assert SETTING in fleet.registry("why", "shop")
