"""`registry systemd` in a temporary root. tests/deploy has a real machine."""

import os
import shlex
import sys
from collections.abc import Iterator
from contextlib import chdir
from dataclasses import replace
from pathlib import Path

import pytest
from click.testing import CliRunner

from registry.commands.failures import CommandFailed
from registry.commands.operate.systemd.host import FILES, Call, Host, run_process
from registry.commands.root import root
from tests.support.pages import TOP

PEERS = "a=host1:8101,b=host2:8101,c=host3:8101"
BARE = f"install --node-id a --peers {PEERS}"
SECURE, WITH_KEY = f"{BARE} --credentials .", f"{BARE} --raft-key raft.key"
BACKUP = "backup --url https://host1:8100 --token-file raft.key --ca-file ca.pem"
START = "systemctl start service-registry.service"
TIMER = "systemctl enable --now service-registry-backup.timer"
LEADS = "ActiveState=active\nStatusText=leads\nNRestarts=0"


class FakeMachine:
    """Runs no process. Only `registry config check` is real."""

    def __init__(self, top: Path) -> None:
        self.top = top
        self.calls: list[str] = []
        self.failing = "nothing"
        self.states = ["ActiveState=inactive"]
        self.states_after_start = [LEADS]
        (top / "run/systemd/system").mkdir(parents=True)
        program = self.put("opt/env/bin/registry", "from registry.cli import main")
        self.host = Host(top, True, program, (), self._answer, lambda _: None)
        self.settings = self.host.etc / "environment"

    def put(self, name: str, text: str = "") -> Path:
        path = self.top / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        return path

    def run(self, line: str, code: int = 0) -> str:
        words = ["systemd", *shlex.split(line)]
        done = CliRunner().invoke(root, words, obj=self.host, catch_exceptions=False)
        assert done.exit_code == code, done.output
        return done.output

    def refused(self, line: str, code: int) -> str:
        before = self._changes()
        said = self.run(line, code)
        assert self._changes() == before
        return said

    def _changes(self) -> object:
        files = {p: p.read_bytes() for p in self.top.rglob("*") if p.is_file()}
        return files, [c for c in self.calls if c.startswith(("useradd", "systemctl"))]

    def _answer(self, call: Call) -> tuple[int, str]:
        line = " ".join(call.words)
        self.calls.append(line)
        if self.failing in line:
            return 3, "Error: the cause"
        if "config check" in line:
            done = CliRunner().invoke(root, call.words[1:], env=call.settings)
            return done.exit_code, done.output
        if line.startswith("getent"):
            exists = any(one.startswith("useradd") for one in self.calls)
            return (0, f"user:x:{os.getuid()}:{os.getgid()}::") if exists else (2, "")
        if line.startswith("systemctl show"):
            return 0, self.states.pop(0) if self.states[1:] else self.states[0]
        if line == START:
            self.states = self.states_after_start
        return 0, "the log" if line.startswith("journalctl") else ""


@pytest.fixture(scope="module")
def credentials(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("credentials")
    with chdir(folder):
        for line in (
            "certificate create a=host1 b=host2 c=host3",
            "certificate create read-replica.service-registry=host4",
            "token create tokens.toml --name ops --admin",
            "keygen raft.key",
        ):
            assert CliRunner().invoke(root, line).exit_code == 0
    return folder


@pytest.fixture
def machine(tmp_path: Path, credentials: Path) -> Iterator[FakeMachine]:
    umask = os.umask(0o022)
    (tmp_path / "var/lib").mkdir(parents=True)
    with chdir(credentials):
        yield FakeMachine(tmp_path)
    os.umask(umask)


def mode_of(path: Path) -> int:
    return path.stat().st_mode & 0o777


def test_the_package_has_the_files_of_deploy() -> None:
    released = [TOP / "deploy/registry", *TOP.glob("deploy/service-registry*")]

    assert {file.name: file.read_text() for file in FILES.iterdir()} == {
        file.name: file.read_text() for file in released
    }


def test_a_replica_gets_only_its_own_credentials(machine: FakeMachine) -> None:
    os.umask(0o077)
    assert "the replica runs, and leads" in machine.run(SECURE)

    etc = machine.host.etc
    assert mode_of(etc) == 0o755
    assert {file.name: mode_of(file) for file in etc.iterdir()} == {
        **dict.fromkeys(("environment", "ca.pem", "http.pem", "raft.crt"), 0o644),
        **dict.fromkeys(("tokens.toml", "http.key", "raft-tls.key"), 0o600),
    }
    assert (etc / "http.key").read_text() == Path("a.key").read_text()
    assert f"REGISTRY_TLS_KEY_FILE={etc}/http.key\n" in machine.settings.read_text()
    unit = (machine.host.units / "service-registry.service").read_text()
    assert f"ExecStart={machine.host.program} serve" in unit
    assert "/opt/service-registry" not in unit


def test_a_read_replica_gets_the_shared_certificate(machine: FakeMachine) -> None:
    machine.run(f"{SECURE} --read-replica --node-id r1 --advertise https://host4:8100")

    shared = Path("read-replica.service-registry.key").read_text()
    assert (machine.host.etc / "raft-tls.key").read_text() == shared
    assert "SERVICE_REGISTRY_READ_REPLICA=1\n" in machine.settings.read_text()


def test_a_second_run_renews_only_the_unit(machine: FakeMachine) -> None:
    machine.run(SECURE)
    edited = f'{machine.settings.read_text()}# ours\nSERVICE_TTL = "30"\n'
    machine.settings.write_text(edited)
    machine.settings.chmod(0o600)
    unit = machine.put("etc/systemd/system/service-registry.service", "old")
    said = machine.run("install")

    assert said.startswith(f"wrote {unit}\nthe replica runs, and was not restarted")
    assert machine.settings.read_text() == edited
    assert mode_of(machine.settings) == 0o600
    assert [one for one in machine.calls if "start " in one] == [START]


def test_an_option_changes_only_its_setting(machine: FakeMachine) -> None:
    machine.run(WITH_KEY)
    before = machine.settings.read_text()
    machine.settings.write_text(before.replace(",", ",\\\n"))
    machine.run(f"install --peers {PEERS.replace('host3', 'host4')}")

    assert machine.settings.read_text() == before.replace("host3", "host4")


def test_no_start_leaves_a_data_directory_for_a_restore(machine: FakeMachine) -> None:
    machine.run("install --node-id a --peers a=host1:8101 --no-start")

    assert START not in machine.calls
    assert "systemctl enable service-registry.service" in machine.calls
    assert mode_of(machine.top / "var/lib/service-registry") == 0o700


@pytest.mark.parametrize(
    ("line", "cause"),
    [
        ("install", "--node-id and --peers are needed"),
        (BARE, "need a key or TLS"),
        (f"{WITH_KEY} --peers ''", "--peers is empty"),
        (f"{WITH_KEY} --node-id d", "is not one of the peers"),
        (f"{WITH_KEY} --read-replica", "is a member's id"),
        (f"{WITH_KEY} --read-replica --node-id r1", "must not have the Raft key"),
        (f"{BARE} --read-replica --node-id r1", "keygen --read-replicas"),
        (f"{BARE} --raft-key a.key", "a.key"),
        (f"{SECURE} --node-id d", "no such file: d.key, d.pem"),
        (f"{SECURE} --node-id ca", "the authority's key"),
        (SECURE.replace("host1", "other"), "a.pem is not valid for other"),
        (f"{SECURE} --advertise host1:8100", "--advertise https://host1:8100"),
        ("backup", "--url is needed"),
    ],
)
def test_wrong_options_change_nothing(
    machine: FakeMachine, line: str, cause: str
) -> None:
    assert cause in machine.refused(line, 2)


def test_the_node_id_changes_only_without_data(machine: FakeMachine) -> None:
    machine.run(f"{WITH_KEY} --no-start")
    machine.run("install --node-id b")
    machine.put("var/lib/service-registry/wal-0000000000000001.log")

    assert "this machine is replica b" in machine.refused("install --node-id c", 2)


@pytest.mark.slow
def test_a_member_is_not_cut_off_from_its_cluster(machine: FakeMachine) -> None:
    machine.run(SECURE)
    machine.put("var/lib/service-registry/wal-0000000000000001.log")
    tokens = machine.put("other/tokens.toml", Path("tokens.toml").read_text())
    with chdir(tokens.parent):
        CliRunner().invoke(root, "certificate create a=host1")
        assert "none of the authorities" in machine.refused(SECURE, 2)

    assert "lacks b, c" in machine.refused("install --peers a=host1:8101", 2)
    machine.run(f"{SECURE} --peers {PEERS},d=host4:8101,e=host5:8101")


@pytest.mark.parametrize("line", [SECURE, BACKUP])
def test_an_unfit_machine_is_refused(machine: FakeMachine, line: str) -> None:
    python = machine.host.program.with_name("python")
    python.symlink_to(machine.put("home/me/.pyenv/python"))
    machine.host = replace(machine.host, loaded_files=[python])
    assert "/home, which the unit cannot see" in machine.refused(line, 1)

    machine.host = replace(machine.host, is_root_user=False)
    assert "sudo" in machine.refused(line, 1)

    (machine.top / "run/systemd/system").rmdir()
    assert "systemd does not run" in machine.refused(line, 1)


@pytest.mark.parametrize("folder", ["opt/env", "etc/service-registry"])
def test_a_private_folder_is_refused(machine: FakeMachine, folder: str) -> None:
    machine.put(f"{folder}/file").parent.chmod(0o700)

    assert f"{folder} (mode 700)" in machine.refused(SECURE, 1)


def test_the_wrapper_replaces_a_link_but_no_program(machine: FakeMachine) -> None:
    host, wrapper = machine.host, machine.put("usr/local/bin/registry", "docker's")
    assert "is another program" in machine.refused(SECURE, 1)
    machine.host = replace(host, program=wrapper)
    assert "where a script that calls it must go" in machine.refused(SECURE, 1)

    machine.host = host
    wrapper.unlink()
    wrapper.symlink_to(host.program)
    machine.run(SECURE)
    assert f"exec {host.program} " in wrapper.read_text()
    assert host.program.read_text() == "from registry.cli import main"


@pytest.mark.parametrize(
    ("states", "problem"),
    [
        ([LEADS, LEADS, "NRestarts=1", "NRestarts=2"], "but fails"),
        (["ActiveState=active"], "has not started within 60 s"),
    ],
)
def test_a_failed_start_shows_the_log(
    machine: FakeMachine, states: list[str], problem: str
) -> None:
    machine.states_after_start = [*states]
    said = machine.run(SECURE, 1)

    assert problem in said
    assert "the log" in said


def test_a_backup_keeps_settings_that_work(machine: FakeMachine) -> None:
    machine.run(BACKUP)
    machine.run("backup")
    etc = machine.host.etc

    assert machine.calls[-1] == TIMER
    assert mode_of(etc / "backup.token") == 0o600
    assert (etc / "backup").read_text().split() == [
        "SERVICE_REGISTRY_URL=https://host1:8100",
        f"SERVICE_REGISTRY_TOKEN_FILE={etc}/backup.token",
        f"SERVICE_REGISTRY_CA_FILE={etc}/backup-ca.pem",
    ]
    machine.failing = "snapshot save"
    assert "the cause" in machine.refused("backup --token-file a.key", 3)


def test_no_timer_is_enabled_for_a_service_that_fails(machine: FakeMachine) -> None:
    machine.failing = "systemctl start"

    assert "the log" in machine.run(BACKUP, 1)
    assert TIMER not in machine.calls


def test_a_program_that_hangs_is_ended() -> None:
    words = (sys.executable, "-c", "import time; time.sleep(60)")

    with pytest.raises(CommandFailed, match="did not finish"):
        run_process(Call(words, deadline_s=0.01))
