"""Programs that are started from a terminal, which can be closed."""

import fcntl
import os
import re
import select
import struct
import subprocess
import termios
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

from bench.launchers.replica import END_S, TOP

LINES = 50
TRIES = 20
EACH_TRY_S = 4.0
# Colours, and what else a program tells the terminal.
_ORDER = re.compile(r"\x1b(\[[0-9;?>=]*[a-zA-Z]|[=>]|\][^\x07\x1b]*(\x07|\x1b\\))")


class Terminal:
    """A terminal with one program, which leads its session."""

    def __init__(self, process: subprocess.Popen[bytes], screen: int) -> None:
        self.process = process
        self._screen = screen
        self._shown = b""

    def press(self, keys: str) -> None:
        """Send what a user types."""
        os.write(self._screen, keys.encode())

    def press_until(self, key: str, text: str) -> None:
        """Press a key until this is shown: it may do nothing on a busy machine."""
        for _ in range(TRIES):
            self.press(key)
            ends_s = time.monotonic() + EACH_TRY_S
            while (left_s := ends_s - time.monotonic()) > 0:
                if select.select([self._screen], [], [], left_s)[0]:
                    self._shown += os.read(self._screen, 65_536)
                if text in self.shown:
                    return
        raise AssertionError(f"there is no {text!r} in {self.shown!r}")

    def read_until(self, text: str | None = None) -> str:
        """Return all that was shown, as soon as that has this text, or at the end."""
        ends_s = time.monotonic() + END_S
        while text is None or text not in self.shown:
            ready = select.select([self._screen], [], [], ends_s - time.monotonic())[0]
            assert ready, f"there is no {text!r} in {self.shown!r}"
            try:
                read = os.read(self._screen, 65_536)
            except OSError:  # Nobody has the terminal open any more.
                read = b""
            if not read:
                assert text is None, f"it ended without {text!r}: {self.shown!r}"
                break
            self._shown += read
        return self.shown

    @property
    def shown(self) -> str:
        """What was read so far, as text."""
        text = self._shown.decode(errors="replace").replace("\r\n", "\n")
        return _ORDER.sub("", text)

    def close(self) -> None:
        """Close the window: the kernel sends SIGHUP."""
        if self._screen >= 0:
            os.close(self._screen)
            self._screen = -1

    def wait(self) -> int:
        """Return the exit code."""
        return self.process.wait(END_S)


@contextmanager
def in_terminal(
    command: Sequence[str],
    *,
    environ: Mapping[str, str],
    folder: Path = TOP,
    columns: int = 0,
) -> Iterator[Terminal]:
    """Run a program in a terminal of its own; nothing is left of it at the end."""
    screen, keyboard = os.openpty()
    if columns:
        size = struct.pack("HHHH", LINES, columns, 0, 0)
        fcntl.ioctl(keyboard, termios.TIOCSWINSZ, size)

    def take_terminal() -> None:
        fcntl.ioctl(0, termios.TIOCSCTTY, 0)

    try:
        process = subprocess.Popen(
            command,
            cwd=folder,
            env=dict(environ),
            stdin=keyboard,
            stdout=keyboard,
            stderr=keyboard,
            start_new_session=True,
            preexec_fn=take_terminal,
        )
    finally:
        os.close(keyboard)
    terminal = Terminal(process, screen)
    try:
        yield terminal
    finally:
        terminal.close()
        if process.poll() is None:
            with suppress(ProcessLookupError):
                process.kill()
            process.wait()
