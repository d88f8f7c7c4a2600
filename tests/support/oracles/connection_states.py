"""Checks connections against the states that `registry/http/fast/protocol.py` lists.

The table of transitions is read from that docstring, so it cannot become outdated.
"""

import re
from contextlib import AbstractContextManager
from functools import partial, wraps
from inspect import iscoroutinefunction, isfunction
from unittest.mock import patch

from registry.http import server
from registry.http.fast import protocol
from registry.http.fast.protocol import FastProtocol

TRANSITIONS = set(re.findall(r"([A-Z_]+) +-> ([A-Z_]+)", protocol.__doc__))


def checking_states(violations: list[str]) -> AbstractContextManager[object]:
    """A server that starts within this block adds its illegal states to the list.

    They are not raised, as the server would catch the error.
    """
    return patch.object(server, "FastProtocol", partial(_Checked, violations))


def _state_of(c: FastProtocol) -> str:
    if c.abandon is not None:
        return "WATCHING" if c.is_watching else "ANSWERING"
    if c.is_stopped:
        return "STOPPED"
    if c._aiohttp is not None:
        return "WITH_AIOHTTP"
    return "IDLE" if c._begun is None else "AWAITING_BODY"


def _broken_invariants(c: FastProtocol) -> list[int]:
    is_over = c.is_stopped or c.transport.is_closing()
    holds = {
        1: sum(one is not None for one in (c._begun, c.abandon, c._aiohttp)) <= 1,
        2: c._is_busy or not c.is_answering,
        3: not c.is_watching or (c.is_answering and not c.has_input_ended),
        4: (c._aiohttp is None) == (c._borders is None),
        5: c._aiohttp is None or not c._is_paused,
        6: is_over or not c._held or c._is_busy or c._is_paused,
        7: is_over or c._held_bytes == sum(map(len, c._held or ())),
        8: is_over or not c._is_reading_paused or c._held or c.has_input_ended,
    }
    return [number for number, is_true in holds.items() if not is_true]


class _Checked(FastProtocol):
    """Checks transitions around each call, and invariants after the outermost one."""

    _state, _depth, _watches = "IDLE", 0, False

    def __init__(self, violations: list[str], *arguments) -> None:
        self._violations = violations
        super().__init__(*arguments)

    # `FastPath` sets it from outside.
    @property
    def is_watching(self) -> bool:
        return self._watches

    @is_watching.setter
    def is_watching(self, value: bool) -> None:
        self._watches = value
        self._check_transition("is_watching")

    def _check_transition(self, step: str) -> None:
        before, self._state = self._state, _state_of(self)
        if before != self._state and (before, self._state) not in TRANSITIONS:
            self._violations.append(f"{step}: {before} -> {self._state}")


def _checked(method):
    step = method.__name__

    @wraps(method)
    def call(self: _Checked, *arguments, **keywords):
        self._check_transition(step)
        self._depth += 1
        try:
            return method(self, *arguments, **keywords)
        finally:
            self._depth -= 1
            self._check_transition(step)
            is_settled = not self._depth and hasattr(self, "transport")
            if is_settled and (broken := _broken_invariants(self)):
                self._violations.append(f"{step}: {self._state} breaks {broken}")

    return call


for _name, _method in vars(FastProtocol).items():
    if isfunction(_method) and not iscoroutinefunction(_method) and _name[:2] != "__":
        setattr(_Checked, _name, _checked(_method))
