"""Starts and kills the programs of the shop, through the ``launcher``."""

import os
import select
import subprocess
from collections.abc import Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Self

import msgspec

from registry.commands.failures import CommandFailed
from registry.commands.get_started.dev.cluster import STOP_S, without_settings
from registry.commands.get_started.dev.demo.layout import Program
from registry.commands.module_command import module_command

# This is long because the launcher imports its libraries before its first reply.
ANSWER_TIMEOUT_S = 60.0


class Order(msgspec.Struct, frozen=True):
    """A request to the launcher.

    ``start`` lists the programs to start. ``stop`` and ``kill`` name the programs that
    get SIGTERM and SIGKILL.
    """

    start: tuple[Program, ...] = ()
    stop: tuple[str, ...] = ()
    kill: tuple[str, ...] = ()
    # True if the service ``HANGING`` should hang. Every request to the launcher
    # includes this value.
    hangs: bool = False


class Running(msgspec.Struct, frozen=True):
    """The launcher's reply: the pids by program, and the customers' request counts."""

    pids: dict[str, int] = {}
    succeeded: int = 0
    failed: int = 0


class Processes:
    """Controls the launcher. Its methods raise CommandFailed.

    As a context manager, it leaves no process behind.
    """

    def __init__(self, settings: Mapping[str, str], log: Path) -> None:
        self.running = Running()
        # Whether the service ``HANGING`` should hang. It is sent with every request to
        # the launcher.
        self.hangs = False
        self._log = log
        with log.open("wb") as output:
            self._launcher = subprocess.Popen(
                module_command(f"{__package__}.launcher"),
                env=without_settings(os.environ) | dict(settings),
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=output,
                start_new_session=True,
            )

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_exc: object) -> None:
        try:
            # ``communicate`` closes the launcher's stdin. The launcher then kills its
            # programs.
            with suppress(subprocess.TimeoutExpired):
                self._launcher.communicate(timeout=STOP_S)
        finally:
            self._launcher.kill()
            self._launcher.wait()

    def is_running(self, program: Program) -> bool:
        """True if the program was running when the launcher last replied."""
        return program.name in self.running.pids

    def refresh(self) -> None:
        self._send(Order())

    def start(self, programs: Iterable[Program]) -> None:
        self._send(Order(start=tuple(programs)))

    def stop(self, programs: Iterable[Program]) -> None:
        """Send SIGTERM to the programs, without waiting for their end."""
        self._send(Order(stop=tuple(one.name for one in programs)))

    def kill(self, programs: Iterable[Program]) -> None:
        self._send(Order(kill=tuple(one.name for one in programs)))

    def _send(self, order: Order) -> None:
        orders, answers = self._launcher.stdin, self._launcher.stdout
        assert orders is not None
        assert answers is not None
        order, line = msgspec.structs.replace(order, hangs=self.hangs), b""
        with suppress(BrokenPipeError):
            os.write(orders.fileno(), msgspec.json.encode(order) + b"\n")
            if select.select([answers], [], [], ANSWER_TIMEOUT_S)[0]:
                line = answers.readline()
        if not line:
            raise CommandFailed(f"the shop's processes have ended; see {self._log}")
        self.running = msgspec.json.decode(line, type=Running)
