"""Reads single keys from stdin, whether that is a terminal, a pipe or nothing."""

import os
import select
import termios
import time
from contextlib import suppress
from typing import Any, Self

_LOCAL_MODES, _CONTROL_CHARS = 3, 6
_LINE_EDITING = termios.ICANON | termios.ECHO
_MAX_READ_BYTES = 4096


class Keyboard:
    """As a context manager it gives the terminal its former modes back."""

    def __init__(self, keys: str, descriptor: int = 0) -> None:
        self._keys = keys
        self._descriptor = descriptor
        self._is_terminal = os.isatty(descriptor)
        self._has_ended = False
        self._former_modes: list[Any] | None = None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_exc: object) -> None:
        if self._former_modes is not None and not self._is_in_background():
            with suppress(termios.error):  # The terminal has hung up.
                termios.tcsetattr(self._descriptor, termios.TCSANOW, self._former_modes)
                termios.tcflush(self._descriptor, termios.TCIFLUSH)

    def read(self, timeout_s: float) -> str:
        """Return the known keys that come within this time; often there is none."""
        if self._has_ended or self._is_in_background():
            time.sleep(timeout_s)
            return ""
        try:
            self._end_line_editing()
            if not select.select([self._descriptor], [], [], timeout_s)[0]:
                return ""
            typed = os.read(self._descriptor, _MAX_READ_BYTES).decode(errors="replace")
        except OSError, termios.error:
            typed = ""
        self._has_ended = not typed
        known = "".join(key for key in typed if key in self._keys)
        # A command that is pasted into the wrong terminal must not kill anything.
        return "" if self._is_terminal and known != typed.strip() else known

    def _is_in_background(self) -> bool:
        """The system stops a background job that reads or changes its terminal."""
        try:
            return os.tcgetpgrp(self._descriptor) != os.getpgrp()
        except OSError:  # It is not the terminal that controls this process.
            return False

    def _end_line_editing(self) -> None:
        """Checked before each read, as a shell sets its own modes after ctrl-Z."""
        if not self._is_terminal:
            return
        modes = termios.tcgetattr(self._descriptor)
        if modes[_LOCAL_MODES] & _LINE_EDITING:
            self._former_modes = termios.tcgetattr(self._descriptor)
            modes[_LOCAL_MODES] &= ~_LINE_EDITING
            modes[_CONTROL_CHARS][termios.VMIN] = 1
            modes[_CONTROL_CHARS][termios.VTIME] = 0
            termios.tcsetattr(self._descriptor, termios.TCSANOW, modes)
