"""The programs that `make install-clients` has installed, as processes."""

import os
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path

from bench.launchers.ports import LOOPBACK
from bench.launchers.replica import TOP

INSTALLED = TOP / ".venv" / "clients"
END_S = 60.0
SHOWN_CHARACTERS = 4000


def is_installed(name: str) -> bool:
    return (INSTALLED / name / ".installed").exists()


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
    """A running program, with its output in a file."""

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
