"""A program that must outlive neither its lock nor this process.

    last renewal            two thirds of the TTL    five sixths    the whole TTL
    |-----------------------|-- SIGTERM -------------|-- SIGKILL ---|-- lock is free

The program has a process group of its own, so that signals reach its children. Without
a terminal, it also has a session of its own. A watchdog process sends the SIGKILL if
this process is killed, stopped or hung. If both this process and the watchdog are
killed, the kernel sends the SIGKILL (see the module ``tripwires``).

Ctrl-Z is refused, as a stopped supervisor cannot renew the lock. When the program uses
the terminal from the background, the kernel stops it with SIGTTIN or SIGTTOU. We then
give the program the terminal, and let it continue.
"""

import asyncio
import logging
import math
import os
import select
import signal
import subprocess
import sys
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from functools import partial
from types import FrameType
from typing import Self

from registry.client.errors import LockLost
from registry.client.locking.lock import Lock
from registry.commands.connect.supervising import watchdog
from registry.commands.connect.supervising.program import (
    STOP_SIGNALS,
    Program,
    exit_code,
    tell,
)
from registry.commands.connect.supervising.terminal import Terminal
from registry.commands.connect.supervising.tripwires import Tripwire, follow_groups
from registry.commands.connect.supervising.watchdog import (
    groups_of,
    names_of,
    now_s,
    signal_all,
)
from registry.commands.failures import CommandFailed
from registry.support.wording.visible import visible

# The exit code of our command if the lock was lost while the program ran. It is 76
# because 75 already means "another process holds the lock".
LOST = 76
KILL_SHARE = 5 / 6
# How long we wait for processes to exit after SIGKILL. We send SIGKILL when the lock
# has a sixth of its TTL left. The longest allowed TTL is 60 s, so at most 10 s are left
# until the lock expires.
KILLED_WITHIN_S = 10.0
WATCHDOG_START_S = 30.0
FIRST_POLL_S, POLL_S = 0.005, 0.25
# How often to look for new process groups of the program. Each group needs a
# ``Tripwire``, which kills the group if this process dies.
NEW_GROUPS_S = 0.5
ENDING_SIGNALS = (*STOP_SIGNALS, signal.SIGHUP)
_BY_CTRL_C = exit_code(-signal.SIGINT)
_PR_SET_PDEATHSIG = 1


def why_lost(lock: Lock) -> str:
    """Return the message that explains a lost lock, or "" while it is held."""
    try:
        lock.check()
    except LockLost as error:
        return str(error)
    return ""


def _is_not_about_a_loss(record: logging.LogRecord) -> bool:
    """Filter out the library's log line about a lost lock: commands print their own."""
    return not record.getMessage().startswith("The work must stop")


class GuardedProgram(Program):
    """A program whose processes all end before the ``async with`` block does.

    - ``interrupted``: a signal has asked this process to end. See ``catch_signals``.
    - ``has_kept_ctrl_c``: Ctrl-C has ended the program, but the terminal did not send
      SIGINT to our process group.
    - ``has_survivors``: a process survived SIGKILL, so the lock must not be released.
    """

    def __init__(
        self,
        command: Sequence[str],
        *,
        to_all: Collection[int],
        folders: Sequence[str] = (),
    ) -> None:
        """Prepare the program, but do not start it yet.

        - ``to_all``: the signals that are forwarded to all of the program's processes.
        - ``folders``: temporary folders, which the watchdog removes when we exit.
        """
        super().__init__(command)
        self.interrupted = asyncio.Event()
        self.has_kept_ctrl_c = False
        self.has_survivors = False
        self._terminal = Terminal.find()
        self._to_all = to_all
        self._folders = folders
        self._ending: list[int] = []
        # The id of the program's process group. It is 0 before the program starts, and
        # once the group is gone.
        self._group = 0
        self._is_terminated = False
        self._kill_at_s = math.inf
        self._watchdog: subprocess.Popen[bytes] | None = None
        self._wires: dict[int, Tripwire] = {}

    async def __aenter__(self) -> Self:
        logging.getLogger("registry.client").addFilter(_is_not_about_a_loss)
        try:
            self._start_watchdog()
        except OSError as error:
            raise CommandFailed(f"the watchdog cannot be started: {error}") from None
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.end(within_s=0)
        process, self._watchdog = self._watchdog, None
        if process is not None:
            with suppress(subprocess.TimeoutExpired):
                process.communicate(timeout=KILLED_WITHIN_S)

    def catch_signals(self) -> None:
        """Set ``interrupted`` on any signal that would otherwise end this process."""
        for number in ENDING_SIGNALS:
            if signal.getsignal(number) != signal.SIG_IGN:
                self._ending.append(number)
                signal.signal(number, self._on_signal)

    def start(self, environ: Mapping[str, str]) -> bool:
        """Start the program, and set up job control and the tripwires."""
        if not super().start(environ):
            self._forget_group()
            return False
        signal.signal(signal.SIGTTIN, signal.SIG_IGN)
        signal.signal(signal.SIGTTOU, signal.SIG_IGN)
        self._loop.add_signal_handler(signal.SIGTSTP, self._refuse_suspension)
        # We can find the program's other process groups only if the program has its own
        # session. It has its own session only if there is no terminal.
        if self._terminal is None:
            self._wire_groups(FIRST_POLL_S)
        return True

    def lend_terminal(self) -> bool:
        """Put the program into the terminal's foreground.

        Return False if that is not possible, as when this process is in the background.
        """
        if self._group and self._terminal and self._terminal.lend(self._group):
            self._send_to_all(signal.SIGCONT)
            return True
        return False

    def bind_to(self, lock: Lock) -> None:
        """Set the program's kill deadline to shortly before the lock expires.

        Call this each time the lock is renewed.
        """
        self._kill_at_s = now_s() + lock.ttl_s * KILL_SHARE - lock.age_s
        self._tell_watchdog(f"until {self._kill_at_s}")

    async def gone(self) -> None:
        """Wait until no process of the program is left."""
        await asyncio.shield(self.ended)
        pause_s = FIRST_POLL_S
        while self.has_processes():
            await asyncio.sleep(pause_s)
            pause_s = min(POLL_S, pause_s * 2)

    def has_processes(self) -> bool:
        """True if any process of the program is left."""
        if self._group and self.ended.done() and not groups_of(self._group):
            # The scan found no process, but it can miss one that was forked during the
            # scan. Kill any such process.
            self._send_to_all(signal.SIGKILL)
            self._forget_group()
        return bool(self._group)

    def processes(self) -> list[str]:
        """List the remaining processes. Omit arguments, which may hold secrets."""
        names = names_of(self._group) if self._group else {}
        found = [f"{visible(name)} (pid {pid})" for pid, name in names.items()]
        return found or [f"the process group {self._group}"]

    def terminate(self) -> None:
        """Send SIGTERM to all processes of the program, but only once."""
        if not self._is_terminated:
            self._is_terminated = True
            self._send_to_all(signal.SIGTERM, signal.SIGCONT)

    async def end(self, *, within_s: float = math.inf) -> None:
        """Wait for the program to end.

        Kill it after ``within_s`` or at its kill deadline, whichever comes first.
        """
        if await self._is_gone_within(min(within_s, self._kill_at_s - now_s())):
            return
        self._send_to_all(signal.SIGKILL)
        if not await self._is_gone_within(KILLED_WITHIN_S):
            tell(
                f"the process group {self._group} has survived SIGKILL: it belongs to"
                " another user, or waits for a device"
            )
            self.has_survivors = True
            self._forget_group()

    async def _is_gone_within(self, wait_s: float) -> bool:
        if self.has_processes():
            with suppress(TimeoutError):
                async with asyncio.timeout(wait_s):
                    await self.gone()
        return not self._group

    def _spawn(self, environ: Mapping[str, str]) -> subprocess.Popen[bytes]:
        die_with_parent = _parent_death_signal()
        # The process group has no id yet, so store its tripwire under 0. If the start
        # fails, ``_forget_group`` removes the tripwire.
        wire = self._wires[0] = Tripwire()

        def prepare() -> None:
            # This function runs in the child process, just before the program starts.
            # That way, the watchdog knows the program's pid from the beginning.
            #
            # The watchdog may just have exited, and writing to it would then raise
            # SIGPIPE. In the child, Python has restored that signal's default action,
            # which kills the process. So ignore SIGPIPE during the write.
            signal.signal(signal.SIGPIPE, signal.SIG_IGN)
            self._tell_watchdog(f"program {os.getpid()}")
            signal.signal(signal.SIGPIPE, signal.SIG_DFL)
            wire.arm(os.getpid())
            die_with_parent()

        process = subprocess.Popen(
            self.command,
            env=environ,
            close_fds=False,
            start_new_session=self._terminal is None,
            process_group=None if self._terminal is None else 0,
            preexec_fn=prepare,
        )
        self._group = process.pid
        self._wires = {self._group: wire}
        return process

    def _wire_groups(self, pause_s: float) -> None:
        if self._group:
            follow_groups(self._wires, {self._group, *groups_of(self._group)})
            next_s = min(NEW_GROUPS_S, pause_s * 2)
            self._loop.call_later(pause_s, self._wire_groups, next_s)

    def _forget_group(self) -> None:
        """Stop using the group's id, as the system may give it to another process."""
        self._group = 0
        self._tell_watchdog("program 0")
        follow_groups(self._wires, set())

    # -- signals

    def _on_signal(self, number: int, frame: FrameType | None) -> None:
        if self._loop.is_closed():  # This process is about to exit.
            return
        self.received.add(number)
        if number in self._ending:
            self._loop.call_soon_threadsafe(self.interrupted.set)
        if self._group:
            self._forward(number)
        elif not self.ended.done():  # The program may be starting right now.
            self._loop.call_soon_threadsafe(self._forward, number)

    def _forward(self, number: int) -> None:
        if number not in self._to_all:
            self.send(number)
        # Also send SIGCONT, as a stopped process would not handle the signal.
        elif number in ENDING_SIGNALS:
            self._send_to_all(number, signal.SIGCONT)
        else:
            self._send_to_all(number)

    def _send_to_all(self, *numbers: int) -> None:
        for number in numbers if self._group else ():
            signal_all(self._group, number)

    def _on_child(self, pid: int, status: int) -> None:
        if os.WIFSTOPPED(status):
            if pid == self._group:
                self._loop.call_soon(self._on_stop, os.WSTOPSIG(status))
        elif self._watchdog is not None and pid == self._watchdog.pid:
            self._replace_watchdog(self._watchdog)
        elif pid == self._group:
            self._loop.call_soon(self._leave_foreground, pid, status)
            super()._on_child(pid, status)

    # -- the terminal

    def _on_stop(self, number: int) -> None:
        if number == signal.SIGTSTP:
            self._refuse_suspension()
        elif number != signal.SIGSTOP and self._terminal and not self.lend_terminal():
            tell(f"{self.command[0]} waits for the terminal: type fg")
            self._lend_terminal_later()

    def _lend_terminal_later(self) -> None:
        """Keep trying to put the program into the terminal's foreground.

        We must poll, because the shell's `fg` sends no signal to a job that is running.
        """
        if not self.ended.done() and not self.lend_terminal():
            self._loop.call_later(POLL_S, self._lend_terminal_later)

    def _leave_foreground(self, group: int, status: int) -> None:
        if self._terminal is not None and self._terminal.was_lent:
            self._terminal.take_back(group)
            # The terminal sent Ctrl-C only to the program, not to us. Record the
            # signal, so that the program's exit does not count as a crash.
            by_ctrl_c = exit_code(os.waitstatus_to_exitcode(status)) == _BY_CTRL_C
            if by_ctrl_c and signal.SIGINT not in self.received:
                self.received.add(signal.SIGINT)
                self.has_kept_ctrl_c = True

    def _refuse_suspension(self) -> None:
        self._send_to_all(signal.SIGCONT)
        tell("not suspended, as its lock would be lost")

    # -- the watchdog

    def _start_watchdog(self) -> None:
        """Start the watchdog, and wait until it is ready. Raises OSError."""
        arguments = (str(self._group), str(self._kill_at_s), *self._folders)
        process = subprocess.Popen(
            [sys.executable, "-I", "-S", watchdog.__file__, *arguments],
            bufsize=0,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            start_new_session=True,
        )
        assert process.stdin is not None
        assert process.stdout is not None
        os.set_blocking(process.stdin.fileno(), False)
        self._watchdog = process
        has_answered = select.select([process.stdout], [], [], WATCHDOG_START_S)[0]
        if not has_answered or not process.stdout.readline():
            self._watchdog = None
            process.kill()
            raise OSError(f"it has exited with the code {process.wait()}")

    def _replace_watchdog(self, ended: subprocess.Popen[bytes]) -> None:
        self._watchdog = None
        ended.communicate()
        try:
            self._start_watchdog()
        except OSError as error:
            self._send_to_all(signal.SIGKILL)
            tell(f"{self.command[0]} is killed, as it has no watchdog: {error}")

    def _tell_watchdog(self, line: str) -> None:
        if self._watchdog is not None and self._watchdog.stdin is not None:
            with suppress(OSError):
                os.write(self._watchdog.stdin.fileno(), f"{line}\n".encode())


def _parent_death_signal() -> Callable[[], object]:
    """Return a hook that makes Linux kill the child when this process ends.

    It works even if the child leaves its process group.
    """
    with suppress(ImportError, OSError, AttributeError):
        import ctypes

        prctl = ctypes.CDLL(None).prctl
        return partial(prctl, _PR_SET_PDEATHSIG, ctypes.c_ulong(signal.SIGKILL))
    return lambda: None
