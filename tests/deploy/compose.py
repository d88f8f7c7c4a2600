"""``docker compose`` with free ports on loopback and a project name of its own."""

import os
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

import yaml

from bench.launchers.ports import LOOPBACK, ReservedPorts
from tests.programs.chaos.beds import container_engine as engine

UP_S = 120.0


class Composed:
    """A compose project that runs."""

    def __init__(self, command: list[str], urls: Mapping[str, str]) -> None:
        # Of each service.
        self.urls = dict(urls)
        # Shared with ``composed``, whose `down` needs the profiles, too.
        self._command = command

    def wait_healthy(self) -> None:
        """Wait until all say so by their own checks."""
        _run(*self._command, "up", "--no-build", "--detach", "--wait")

    def start_profile(self, profile: str) -> None:
        """Add the services of a profile, and wait until they are healthy."""
        self._command += ["--profile", profile]
        self.wait_healthy()

    def services(self) -> set[str]:
        """Return the services that have a container."""
        return set(_run(*self._command, "ps", "--all", "--services").split())

    def run(self, *words: str) -> str:
        """Run a command of compose that must succeed; return what it printed."""
        return _run(*self._command, *words)

    def execute(self, service: str, *command: str) -> str:
        """Run a command that must succeed in a service; return what it printed."""
        return self.run("exec", "-T", service, *command)

    def container(self, service: str) -> str:
        """Return the id of the container of a service."""
        return _run(*self._command, "ps", "--quiet", service).strip()


@contextmanager
def composed(
    file: Path, services: Mapping[str, int], folder: Path, *changes: Path
) -> Iterator[Composed]:
    """Bring a compose file up; at the end nothing of it is left.

    ``services``: the port of each within its container. ``changes``: files to merge.
    """
    engine.build_images()
    ports = ReservedPorts()
    taken = {name: ports.take() for name in services}
    override = folder / "ports.yaml"
    override.write_text(_override(services, taken))
    name = f"registry-{os.urandom(4).hex()}"
    command = ["docker", "compose", "--project-name", name]
    for each in (file, override, *changes):
        command += ["--file", str(each)]
    try:
        _run(*command, "up", "--no-build", "--detach")
        urls = {one: f"http://{LOOPBACK}:{port}" for one, port in taken.items()}
        yield Composed(command, urls)
    finally:
        _run(*command, "down", "--volumes", "--timeout", "10")
        ports.close()


def _override(services: Mapping[str, int], taken: Mapping[str, int]) -> str:
    lines = ["services:" if services else "services: {}"]
    for name, port in services.items():
        published = yaml.safe_dump(f"{LOOPBACK}:{taken[name]}:{port}").splitlines()[0]
        lines += [f"  {name}:", "    ports: !override", f"      - {published}"]
    return "\n".join(lines) + "\n"


def _run(*command: str) -> str:
    """Run a command that must succeed; return what it printed."""
    settings = {"SERVICE_REGISTRY_IMAGE": engine.IMAGE}
    if (host := os.environ.get("DOCKER_HOST", "")).startswith("unix://"):
        settings["SERVICE_REGISTRY_DOCKER_SOCKET"] = host.removeprefix("unix://")
    done = subprocess.run(
        command,
        env=os.environ | settings,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=UP_S,
        check=False,
    )
    assert done.returncode == 0, f"{' '.join(command)}\n{done.stdout}\n{done.stderr}"
    return done.stdout
