"""A machine under systemd, set up by the commands of docs/operations/deployment.md."""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from bench.launchers.waiting import wait_until
from tests.programs.chaos.beds import container_engine as engine
from tests.support.pages import block_with, replaced, steps
from tests.support.processes.doctor import problems

IMAGE = "service-registry-machine:test"
DOCKERFILE = Path(__file__).parent / "machine" / "Dockerfile"
SETTINGS = "/etc/service-registry/environment"
# The operator's folder, with the tokens and certificates of
# docs/operations/security.md.
CREDENTIALS = "/srv/credentials"
# The operator's computer and host1 are the same container.
_SSH = """
ssh() { (cd /root && "${@:2}"); }
scp() { local target=${!#}; cp "${@:1:$#-1}" "/root/${target#*:}"; }
"""


class Machine:
    """A container whose first process is systemd."""

    def __init__(self, container: Any) -> None:
        self.container = container

    def tried(self, script: str) -> tuple[int, str]:
        """Run a script as root; return how it ended and what it said."""
        command = ["bash", "-euo", "pipefail", "-c", script]
        code, said = self.container.exec_run(command)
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


@contextmanager
def booted() -> Iterator[Machine]:
    """Boot one, and set it up for a cluster of one member with tokens and TLS."""
    engine.build_images()
    options = ("--file", str(DOCKERFILE), "--build-arg", f"IMAGE={engine.IMAGE}")
    engine.build(IMAGE, DOCKERFILE.parent, *options)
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
            # systemd must find its own group in the host's tree, which is mounted here.
            cgroupns="host",
            tmpfs={"/run": "", "/run/lock": ""},
            volumes={"/sys/fs/cgroup": {"bind": "/sys/fs/cgroup", "mode": "rw"}},
        )
        one = Machine(container)
        wait_until(lambda: one.tried("systemctl list-units")[0] == 0, "systemd")
        _set_up(one)
        wait_until(one.is_well, "a replica that leads")
        yield one
    finally:
        engine.remove_run(client, run)
        client.close()


def _set_up(machine: Machine) -> None:
    package, start, _ = steps("Under systemd", "docs/operations/deployment.md")
    machine.run("echo 127.0.0.1 host1 host2 host3 >> /etc/hosts")
    machine.run(package.splitlines()[-1])  # The image lacks only this link.
    make = block_with("bash", "--name ops", "docs/operations/security.md")
    alone = {
        ",b=host2:8101,c=host3:8101": "",
        " b=host2 c=host3": "",
        "|| break": "|| exit",
    }
    folder = f"mkdir {CREDENTIALS}\ncd {CREDENTIALS}\n"
    said = machine.run(f"{_SSH}{folder}{make}{replaced(start, alone)}")
    assert "the replica runs, and " in said
    create, _ = steps("Give a team a token", "docs/operations/security.md")
    machine.run(f"cd {CREDENTIALS}\numask 077\n{create}")
