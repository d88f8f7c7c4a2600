"""The systemd unit, on a machine that the commands of docs/deployment.md set up."""

import os
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.programs.chaos.beds import container_engine as engine
from tests.support.pages import TOP, replaced, steps
from tests.support.processes.doctor import problems
from tests.support.processes.waiting import wait_until

pytestmark = pytest.mark.docker

IMAGE = "service-registry-machine:test"
DOCKERFILE = Path(__file__).parent / "machine" / "Dockerfile"
SETTINGS = "/etc/service-registry/environment"
# After so many starts systemd gives up by default.
GIVEN_UP_AFTER = 5


class Machine:
    """A container whose first process is systemd."""

    def __init__(self, container: Any) -> None:
        self._container = container

    def tried(self, script: str) -> tuple[int, str]:
        """Run a script as root; return how it ended and what it said."""
        command = ["bash", "-euo", "pipefail", "-c", script]
        code, said = self._container.exec_run(command)
        return int(code), said.decode(errors="replace")

    def run(self, script: str) -> str:
        """Run a script that must succeed; return what it said."""
        code, said = self.tried(script)
        assert code == 0, f"{script}\n{said}"
        return said

    def is_well(self) -> bool:
        """Whether the doctor finds no problem of the registry."""
        code, said = self.tried("registry doctor --output json 2> /dev/null")
        return code in (0, 1) and said != "" and problems(said) == {}


@pytest.fixture(scope="module")
def machine() -> Iterator[Machine]:
    """Boot one, and set it up for a cluster of one member."""
    engine.build_images()
    options = ("--file", str(DOCKERFILE), "--build-arg", f"IMAGE={engine.IMAGE}")
    engine.build(IMAGE, TOP / "deploy", *options)
    run = f"registry-{os.urandom(4).hex()}"
    client = engine.connect()
    try:
        container = client.containers.run(
            IMAGE,
            name=run,
            labels=engine.labels(run),
            detach=True,
            cap_add=["SYS_ADMIN"],
            security_opt=["seccomp=unconfined", "apparmor=unconfined"],
            tmpfs={"/run": "", "/run/lock": ""},
            volumes={"/sys/fs/cgroup": {"bind": "/sys/fs/cgroup", "mode": "rw"}},
        )
        one = Machine(container)
        wait_until(lambda: one.tried("systemctl list-units")[0] == 0, "systemd")
        (commands,) = steps("Under systemd", "docs/deployment.md")
        here = {
            "make install\n": ".venv/bin/registry keygen raft.key\n",
            "a=host1:8101,b=host2:8101,c=host3:8101": "a=localhost:8101",
        }
        one.run(replaced(commands, here))
        wait_until(one.is_well, "a replica that leads")
        yield one
    finally:
        engine.remove_run(client, run)
        client.close()


def test_the_service_runs_as_its_own_user(machine: Machine) -> None:
    show = "systemctl show --property MainPID --value service-registry"
    process = machine.run(f"stat -c %U /proc/$({show})").strip()
    directory = machine.run("stat -c '%U %a' /var/lib/service-registry").strip()

    assert process == "service-registry"
    assert directory == "service-registry 700"


def test_the_service_starts_after_a_wrong_setting_is_corrected(
    machine: Machine,
) -> None:
    show = "systemctl show --property NRestarts --value service-registry"
    machine.run(f"echo SERVICE_REGISTRY_BIND=nowhere >> {SETTINGS}")
    machine.run("systemctl restart service-registry")
    wait_until(
        lambda: int(machine.run(show)) > GIVEN_UP_AFTER, "tries", deadline_s=60.0
    )
    assert not machine.is_well()
    machine.run(f"sed -i '$d' {SETTINGS}")

    wait_until(machine.is_well, "its return")


def test_systemd_shows_the_state_and_ends_a_replica_that_hangs(
    machine: Machine,
) -> None:
    show = "systemctl show --value service-registry --property"
    wait_until(
        lambda: machine.run(f"{show} StatusText").startswith("leads"), "its state"
    )
    process = machine.run(f"{show} MainPID")
    machine.run(f"kill -STOP {process}")

    wait_until(
        lambda: machine.run(f"{show} MainPID") not in (process, "0\n"),
        "another process",
        deadline_s=180.0,
    )
    wait_until(machine.is_well, "its return")


def test_a_failed_backup_is_a_failed_service(machine: Machine) -> None:
    (hourly,) = steps("Every hour", "docs/backups.md")
    urls = "http://host1:8100,http://host2:8100,http://host3:8100"
    machine.run(replaced(hourly, {urls: "http://localhost:8100"}))
    save, files = "systemctl start service-registry-backup", "/var/backups/*/*.snap"
    machine.run(save)
    assert int(machine.run(f"ls {files} | wc -l")) >= 2
    assert "service-registry-backup.timer" in machine.run("systemctl list-timers")

    machine.run(f"rm {files}")  # as if the volume were not mounted
    assert machine.tried(save)[0] != 0
    assert "service-registry-backup" in machine.run("systemctl --failed")
    log = machine.run("journalctl --unit service-registry-backup --output cat")
    assert "Is its volume mounted? Nothing was saved" in log
    machine.run("systemctl disable --now service-registry-backup.timer")


def test_the_data_moves_to_a_larger_disk(machine: Machine) -> None:
    """The unit lets the replica write there, and nowhere else."""
    register = "registry register moved 10.0.0.1 80 --ttl 0"
    machine.run(register)
    machine.run("install --directory /srv/service-registry")
    (move,) = steps("A disk is nearly full", "docs/operations.md")
    machine.run(move)

    wait_until(machine.is_well, "its return")
    assert "10.0.0.1" in machine.run("registry services moved")
    assert machine.run("ls /var/lib/service-registry") == ""
    assert "wal-" in machine.run("ls /srv/service-registry")


def test_the_service_stops_cleanly(machine: Machine) -> None:
    machine.run("systemctl stop service-registry")
    result = "systemctl show --property Result,ActiveState --value service-registry"

    assert set(machine.run(result).split()) == {"success", "inactive"}
    machine.run("systemctl start service-registry")
    wait_until(machine.is_well, "its return")
