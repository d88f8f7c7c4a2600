"""The programs that `make install-clients` has installed, as processes."""

import os
import shutil
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path

import pytest

from bench.launchers.ports import LOOPBACK
from tests.support.pages import TOP

INSTALLED = TOP / ".venv" / "clients"
SOURCES = Path(__file__).parent / "programs"
END_S = 60.0
SHOWN_CHARACTERS = 4000
# A start takes about 7 s of a processor, and a busy machine gives it a small share.
SPRING_START_S = 180.0


def installed(name: str) -> Path:
    """Return the folder of a client. Without it the test is skipped, or fails in CI."""
    folder = INSTALLED / name
    if not (folder / ".installed").exists():
        reason = f"{folder.relative_to(TOP)} is missing: `make test-clients` gets it"
        if os.environ.get("CI") == "true":
            pytest.fail(reason)
        pytest.skip(reason)
    return folder


def on_path(name: str) -> str:
    """Return a program of the system. Without it the test ends as in ``installed``."""
    found = shutil.which(name, path=f"{os.environ['PATH']}{os.pathsep}/usr/sbin")
    if found is None:
        assert os.environ.get("CI") != "true", f"{name} is not installed"
        pytest.skip(f"{name} is not installed")
    return found


def spring_command(
    installation: Path, main: str, folder: Path, settings: Mapping[str, str]
) -> list[str]:
    """Return the command of a Spring application that runs in ``folder``."""
    # Spring looks up the name of its machine: Java answers from this file, not by DNS.
    hosts = folder / "hosts"
    if not hosts.exists():  # Another application may be reading it.
        hosts.write_text(f"{LOOPBACK} localhost\n")
    return [
        *("java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xms256m"),
        # Without verification the start is shorter.
        *("-XX:+UnlockDiagnosticVMOptions", "-XX:-BytecodeVerificationRemote"),
        f"-Djdk.net.hosts.file={hosts}",
        *("-classpath", f"{installation}/classes:{installation}/lib/*", main),
        f"--server.address={LOOPBACK}",
        *(f"--{name}={value}" for name, value in settings.items()),
    ]


class Program:
    """A running client, with its output in a file."""

    def __init__(
        self, command: Sequence[str | Path], settings: Mapping[str, str], log: Path
    ) -> None:
        self.log = log
        # No proxy or address of Consul that the developer has set may reach it.
        environment = {"PATH": os.environ["PATH"], **settings}
        with log.open("wb") as output:
            self.process = subprocess.Popen(
                command,
                cwd=log.parent,
                env=environment,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=subprocess.STDOUT,
            )

    @property
    def output(self) -> str:
        return self.log.read_text(errors="replace")[-SHOWN_CHARACTERS:]

    def assert_running(self) -> None:
        assert self.process.poll() is None, self.output

    def assert_succeeds(self) -> None:
        assert self.process.wait(END_S) == 0, self.output

    def kill(self) -> None:
        self.process.kill()
        self.process.wait(END_S)
