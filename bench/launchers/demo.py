"""`registry dev --demo` as a process whose keys come through a pipe."""

import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from bench.launchers.dev import COMMAND
from bench.launchers.dev_ports import free_base
from bench.launchers.processes import pids_with
from bench.launchers.replica import TOP, environment
from bench.launchers.waiting import wait_until

PRINTED_WITHIN_S = 100.0
# Every process of a demo inherits this variable.
MARK = "DEMO_UNDER_TEST"


@dataclass
class RunningDemo:
    process: subprocess.Popen[bytes]
    data: Path
    base: int
    _pressed_at: int = 0

    @property
    def output(self) -> str:
        return self.data.with_suffix(".out").read_text()

    def press(self, key: str, *texts: str) -> None:
        """Press a key, and wait until the demo has printed these texts since."""
        self._pressed_at = len(self.output)
        self.process.stdin.write(f"{key}\n".encode())
        self.wait_for(*texts)

    def wait_for(self, *texts: str) -> None:
        def has_printed() -> bool:
            found = all(text in self.output[self._pressed_at :] for text in texts)
            assert found or self.process.poll() is None, self.output
            return found

        try:
            wait_until(has_printed, str(texts), deadline_s=PRINTED_WITHIN_S)
        except AssertionError as error:
            raise AssertionError(f"{error}\n{self.output}") from None


def demo_environment(data: Path) -> dict[str, str]:
    return environment({MARK: str(data)})


def processes_of(data: Path) -> list[int]:
    """Return the pids of a demo and of all that it has started."""
    return pids_with(MARK, data)


@contextmanager
def demo(
    data: Path, *options: str, command: Sequence[str] = COMMAND, folder: Path = TOP
) -> Iterator[RunningDemo]:
    """Run the demo until the shop is open. At the end it is killed with SIGKILL."""
    base = free_base()
    arguments = ["--demo", "--base-port", str(base), "--data-dir", str(data), *options]
    with data.with_suffix(".out").open("wb") as output:
        process = subprocess.Popen(
            [*command, *arguments],
            cwd=folder, env=demo_environment(data), bufsize=0, start_new_session=True,
            stdin=subprocess.PIPE, stdout=output, stderr=subprocess.STDOUT,
        )  # fmt: skip
    with process:
        try:
            running = RunningDemo(process, data, base)
            running.wait_for("The shop is open")
            yield running
        finally:
            process.kill()
            wait_until(lambda: not processes_of(data), "the end of all its processes")
