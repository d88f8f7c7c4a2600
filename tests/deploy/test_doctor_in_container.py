"""`registry doctor` in a replica's container, as an operator runs it there."""

import json
import os
import subprocess
from pathlib import Path

import pytest
import yaml

from bench.launchers.waiting import wait_until
from tests.deploy.compose import Composed, composed
from tests.support.pages import TOP, Shell, block_with, replaced, steps
from tests.support.processes.doctor import problems

pytestmark = [pytest.mark.docker, pytest.mark.before_release]

PORTS = {"a": 8100, "b": 8110, "c": 8120}
# The user of the image.
REGISTRY = 10001
SECRETS = "/run/secrets/tls"
PAGE, SECTION = "docs/operations/monitoring.md", "What the doctor checks"
DOCTOR = "registry doctor --output json"


def secured(shell: Shell) -> Path:
    """Make certificates and tokens as security.md does, and settings with them."""
    names = {f"{one}=host{n}": f"{one}=replica-{one}" for n, one in enumerate("abc", 1)}
    shell.run(
        replaced(block_with("bash", "--name ops", "docs/operations/security.md"), names)
    )
    for file in shell.folder.iterdir():
        os.chown(file, REGISTRY, REGISTRY)
    shell.folder.chmod(0o755)
    services = {
        one: {
            "environment": {
                "SERVICE_REGISTRY_ADVERTISE": f"https://localhost:{port}",
                "SERVICE_REGISTRY_TOKENS_FILE": f"{SECRETS}/tokens.toml",
                "SERVICE_REGISTRY_TLS_CERT_FILE": f"{SECRETS}/{one}.pem",
                "SERVICE_REGISTRY_TLS_KEY_FILE": f"{SECRETS}/{one}.key",
            },
            "volumes": [f"{shell.folder}:{SECRETS}:ro"],
        }
        for one, port in PORTS.items()
    }
    file = shell.folder.parent / "secured.yaml"
    file.write_text(yaml.safe_dump({"services": services}))
    return file


def asked(shell: Shell, project: Composed, script: str) -> tuple[int, str]:
    """Run `docker exec` with this; return how it ended, and what it said."""
    done = subprocess.run(
        ["bash", "-euc", script.replace("CONTAINER", project.container("a"))],
        cwd=shell.folder,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=60.0,
    )
    return done.returncode, done.stdout or done.stderr


def test_doctor_in_a_container_asks_all_replicas(tmp_path: Path) -> None:
    """It has the replica's socket and authority; the others want a token by https."""
    folder = tmp_path / "secrets"
    folder.mkdir()
    shell = Shell(folder)
    replicas = dict.fromkeys(PORTS, 8100)
    file = TOP / "deploy" / "compose.yaml"
    with composed(file, replicas, tmp_path, secured(shell)) as project:
        project.wait_healthy()
        (command,) = steps(SECTION, PAGE)
        with_token = command.replace("registry doctor", DOCTOR)

        def is_well() -> bool:
            code, said = asked(shell, project, with_token)
            found = json.loads(said)
            assert found["unchecked"] == []
            assert (code == 0) == found["well"]
            return len(found["replicas"]) == 3 and problems(said) == {}

        wait_until(is_well, "three replicas without a problem")
        code, said = asked(shell, project, "docker exec CONTAINER registry doctor")

    assert code == 1
    # The first line also depends on the disks, which tests may slow down.
    (shown,) = steps(SECTION, PAGE, "text")
    assert shown.partition("\n")[2].strip() in said
