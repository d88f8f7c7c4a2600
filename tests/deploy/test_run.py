"""The unit and the Dockerfile of docs/guides/languages.md, with a token and TLS."""

import shlex
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from bench.launchers.waiting import wait_until
from tests.deploy.booting import CREDENTIALS, Machine, booted
from tests.programs.chaos.beds import container_engine as engine
from tests.support.machine.installed import build_wheel
from tests.support.pages import Shell, block_with, replaced

pytestmark = [pytest.mark.docker, pytest.mark.before_release]

PAGE = "docs/guides/languages.md"
# At SIGTERM it says who sent the signal, and dies of it.
SHOP = """#!/usr/bin/env python3
import os, signal, socket
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
server = socket.create_server(("", 9000))
sender = signal.sigwaitinfo([signal.SIGTERM]).si_pid
print("stopped by", "registry run" if sender == os.getppid() else sender, flush=True)
signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGTERM])
signal.raise_signal(signal.SIGTERM)
"""
# It answers with its port. At /call it asks `shop`, through the proxy.
NODE_SHOP = """
const call = () => fetch(`${process.env.SERVICE_REGISTRY_PROXY}/shop/`);
require("node:http").createServer(async (request, out) => {
  out.end(request.url === "/call" ? await (await call()).text() : "9000");
}).listen(9000, "0.0.0.0");
"""
# Not every machine can pull Node's image. Like that one, this has no Python.
NODE_IMAGE = """FROM python:3.14-slim-bookworm
RUN apt-get update && apt-get purge -y 'python3*' && rm -rf /usr/local/* \\
 && apt-get install -y --no-install-recommends nodejs && useradd node"""


@pytest.fixture(scope="module")
def machine() -> Iterator[Machine]:
    with booted() as one:
        one.run(f"cp -a {CREDENTIALS} /etc/shop; chmod a+rX /etc/shop{{,/ca.pem}}")
        ready = "curl -fs --cacert /etc/shop/ca.pem https://host1:8100/ready"
        wait_until(lambda: one.tried(ready)[0] == 0, "the replica with TLS")
        yield one


@pytest.fixture(scope="module")
def wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return build_wheel(tmp_path_factory.mktemp("wheel"))


def read(machine: Machine, path: str) -> str:
    login = '--cacert ca.pem --oauth2-bearer "$(cat ops.token)"'
    return machine.run(f"cd /etc/shop; curl -fsS {login} https://host1:8100{path}")


def is_listed(machine: Machine) -> bool:
    return "service_id" in read(machine, "/services/shop")


def test_systemd_restarts_after_a_crash_and_stops_in_order(machine: Machine) -> None:
    unit = block_with("ini", "KillMode", PAGE)
    machine.run(f"""
        mount --make-shared /run  # as on a real machine; credentials need it
        ln -s /opt/venv /opt/registry
        install -D <(echo {shlex.quote(SHOP)}) /opt/shop/shop
        echo {shlex.quote(unit)} > /etc/systemd/system/shop.service
    """)
    assert machine.run("systemd-analyze verify shop.service") == ""
    machine.run("systemctl enable --now shop")
    wait_until(lambda: is_listed(machine), "the registration")

    show = "systemctl show --value shop --property"
    machine.run(f"kill -USR1 $({show} MainPID)")  # The program does not handle it.
    wait_until(lambda: int(machine.run(f"{show} NRestarts")) == 1, "the restart")
    wait_until(lambda: is_listed(machine), "the second registration")

    machine.run("systemctl stop shop")
    assert not is_listed(machine)
    assert machine.run(f"{show} Result") == "success\n"
    assert "stopped by registry run" in machine.run("journalctl --sync; journalctl")


@pytest.mark.parametrize("is_pid_1", [False, True], ids=["as shown", "PID 1, --host"])
def test_a_container_registers_calls_and_leaves(
    machine: Machine, tmp_path: Path, is_pid_1: bool, wheel: Path
) -> None:
    shutil.copy(wheel, tmp_path)
    (tmp_path / "shop.js").write_text(NODE_SHOP)
    shown = block_with("dockerfile", "ENTRYPOINT", PAGE)
    base = {"FROM node:26-bookworm-slim": NODE_IMAGE}
    (tmp_path / "Dockerfile").write_text(replaced(shown, base))
    (tmp_path / "secrets").mkdir()
    for file in ("ca.pem", "shop.token"):
        (tmp_path / "secrets" / file).write_text(machine.run(f"cat /etc/shop/{file}"))

    replica = machine.run("hostname -I").split()[0]
    hosts = " ".join(f"--add-host host{n}:{replica}" for n in (1, 2, 3))
    name, image = f"{machine.container.name}-shop", f"registry-shop:{engine.TAG}"
    more = "--host shop.test -- node /app/shop.js" if is_pid_1 else ""
    ours = {
        "--tag shop": f"--tag {image} --label {engine.LABEL}=image",
        "--name shop": f"--name {name} --hostname shop.test {hosts}",
        "--init": "" if is_pid_1 else "--init",
        "ca.pem shop": f"ca.pem {image} {more}",
    }
    shell = Shell(tmp_path, run_s=engine.BUILD_S)
    try:
        shell.run(replaced(block_with("bash", "docker run", PAGE), ours))
        wait_until(lambda: is_listed(machine), "the registration")
        address = shell.run(f"docker exec {name} hostname -I").split()[0]
        host = "shop.test" if is_pid_1 else address
        assert f'"{host}"' in read(machine, "/services/shop")
        assert machine.run(f"curl -fsS http://{address}:9000/call") == "9000"

        assert shell.run(f"docker stop {name} >&2; docker wait {name}") == "143\n"
        assert not is_listed(machine)
    finally:
        shell.run(f"docker rm --force {name}")
