"""Reads single key presses from stdin, which may be a terminal, a pipe or closed."""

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
    """Reads key presses. As a context manager, it restores the terminal's modes."""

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
            with suppress(termios.error):  # Raised if the terminal has hung up.
                termios.tcsetattr(self._descriptor, termios.TCSANOW, self._former_modes)
                termios.tcflush(self._descriptor, termios.TCIFLUSH)

    def read(self, timeout_s: float) -> str:
        """Return the demo's keyboard shortcuts that are pressed within the timeout."""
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
        # In a terminal, ignore input that also has unknown characters. Otherwise a
        # command that was pasted by mistake could kill parts of the demo.
        return "" if self._is_terminal and known != typed.strip() else known

    def _is_in_background(self) -> bool:
        """True for a background job, which would be stopped if it used the terminal."""
        try:
            return os.tcgetpgrp(self._descriptor) != os.getpgrp()
        except OSError:  # The descriptor is not this process's controlling terminal.
            return False

    def _end_line_editing(self) -> None:
        """Turn off the terminal's line editing, so that each key arrives at once.

        We call this before each read, because suspending the demo with ctrl-Z resets
        the terminal's settings.
        """
        if not self._is_terminal:
            return
        modes = termios.tcgetattr(self._descriptor)
        if modes[_LOCAL_MODES] & _LINE_EDITING:
            self._former_modes = termios.tcgetattr(self._descriptor)
            modes[_LOCAL_MODES] &= ~_LINE_EDITING
            modes[_CONTROL_CHARS][termios.VMIN] = 1
            modes[_CONTROL_CHARS][termios.VTIME] = 0
            termios.tcsetattr(self._descriptor, termios.TCSANOW, modes)
