"""Sends a registration's heartbeats from a child process if uWSGI stops threads.

    program and its forks --commands, as JSON lines--> deputy --heartbeats--> registry
                          <--status, in shared memory--

The child process, the *deputy*, is a fork. So it has the client's token and TLS
context, and needs no path to a Python interpreter.

uWSGI's master runs no Python code when it exits or reloads. So the deputy also
deregisters when all processes that could send it commands have exited. The deputy
cannot tell whether those processes crashed. See also the module ``uwsgi``.
"""

import atexit
import json
import logging
import mmap
import os
import pickle
import signal
import socket
import struct
import time
from collections.abc import Callable
from contextlib import AbstractContextManager, suppress
from typing import Any, NoReturn

from registry.client import uwsgi
from registry.client.errors import Refused
from registry.client.locking.block import LockBlock
from registry.client.locking.contender import TTL_S
from registry.client.presence.keeper import LEAVE_S, Keeper, RegistrationStatus

LOOK_EVERY_S = 0.25
# A margin that is added to each timeout when waiting for the child process.
EXTRA_S = 2.0
# After uWSGI reloads, the instance stays listed for up to this long, so that the
# reloaded application has time to register.
HANDOVER_S = 30.0
_MAX_ANSWER_BYTES = 1 << 20
# The layout of the shared memory: the time of the last write, the status, the host.
_STATE = struct.Struct("d16p256p")
# The child process ignores these signals. They are meant for the uWSGI server, but
# `killall uwsgi` sends them to the child process, too.
_IGNORED = ("SIGHUP", "SIGINT", "SIGQUIT", "SIGUSR1", "SIGUSR2")

Block = Callable[[], AbstractContextManager[Keeper]]

_log = logging.getLogger("registry.client")


class NoDeputy(Exception):
    """The child process cannot run, for example in a subinterpreter."""


class Deputy:
    """A registration whose heartbeats a child process sends; see ``Registered``.

    Processes that the program forks later, such as uWSGI's workers, may use it, too.
    """

    # Deregisters, and waits for ``drain_s``.
    close: Callable[[], Any]

    def __init__(self, block: Block, *, timeout_s: float) -> None:
        """Start the child process, which registers by entering ``block()``.

        ``block`` returns the context manager that keeps the registration. If entering
        it raises an exception in the child, that exception is raised here. Raises
        NoDeputy if the child cannot run.
        """
        if not _is_main_interpreter():
            raise NoDeputy("this is not the main thread of the main interpreter")
        self._state = mmap.mmap(-1, _STATE.size)
        self._link, theirs = socket.socketpair()
        self._pid = os.getpid()
        self._crash = ""
        self._has_left = False
        try:
            with theirs:
                self._child = os.fork()
                if not self._child:
                    self._link.close()
                    _serve(block, theirs, self._state, self._pid)
            self._link.settimeout(timeout_s + LEAVE_S + EXTRA_S)
            answer = pickle.loads(self._link.recv(_MAX_ANSWER_BYTES))
        except (OSError, RuntimeError, EOFError) as error:
            self._link.close()
            raise NoDeputy(str(error)) from error
        if isinstance(answer, Exception):
            self._wait(EXTRA_S)
            raise answer
        self.service_id: str = answer["service_id"]
        self.port: int = answer["port"]
        self.drain_s: float = answer["drain_s"]
        # The Raft index of the registration. The program's reads wait for this index,
        # so that they show the registration.
        self.index: int = answer["index"]
        self._link.settimeout(EXTRA_S)
        atexit.register(self.leave)

    def __repr__(self) -> str:
        return f"<{self.host or '?'}:{self.port}, {self.service_id}: {self.status}>"

    @property
    def host(self) -> str:
        """See Registered."""
        return str(_STATE.unpack(self._state[:])[2].decode(errors="replace"))

    @property
    def status(self) -> RegistrationStatus:
        """See Registered."""
        if self._has_left:
            return RegistrationStatus.LEFT
        at_s, text, _ = _STATE.unpack(self._state[:])
        if text != b"left" and time.monotonic() > at_s + LEAVE_S + EXTRA_S:
            # The child process has stopped updating the shared state, so it must have
            # been killed.
            return RegistrationStatus.UNREACHABLE
        return RegistrationStatus(text.decode())

    def report(self, status: str, note: str = "") -> None:
        """See Registered."""
        self._order("report", status, note)

    def report_check(self, check: str, status: str, note: str = "") -> None:
        """See Registered."""
        self._order("report_check", check, status, note)

    def leading(
        self, *, ttl_s: float = TTL_S, wait_s: float | None = None
    ) -> LockBlock:
        """Raise Refused, because this kind of registration cannot lead its service.

        If the lock were lost, the child process could not stop the program's work in
        time.
        """
        raise Refused(
            "a child process keeps this registration, so it cannot lead. Set uWSGI's"
            " options enable-threads and lazy-apps"
        )

    def crashed(self, cause: str) -> None:
        """Record the cause of a crash, which ``leave`` reports to the registry."""
        self._crash = self._crash or cause

    def leave(self) -> None:
        """Deregister, then wait for ``drain_s``. Does nothing in a forked worker."""
        if self._pid == os.getpid() and not self._has_left:
            self._order("leave", self._crash, self.drain_s)
            self._has_left = True
            atexit.unregister(self.leave)
            self._wait(LEAVE_S + self.drain_s + EXTRA_S)

    def _order(self, *words: object) -> None:
        if self.status is RegistrationStatus.LEFT:
            return
        try:
            self._link.sendall(f"{json.dumps(words, default=str)}\n".encode())
        except OSError as error:
            _log.warning("The process that keeps %r does not answer: %s", self, error)

    def _wait(self, within_s: float) -> None:
        """Wait until the child process has ended. uWSGI may have reaped it already."""
        with self._link, suppress(OSError):
            self._link.settimeout(within_s)
            if not self._link.recv(1):
                os.waitpid(self._child, 0)


def _is_main_interpreter() -> bool:
    """True in the main thread of the main interpreter, where Python can fork.

    Python aborts a fork from a subinterpreter, but has no public way to detect a
    subinterpreter. So we rely on ``signal.signal``, which raises ValueError there.
    """
    try:
        signal.signal(signal.SIGKILL, signal.SIG_DFL)
    except OSError:
        # The operating system never allows a handler for SIGKILL, so this error is
        # expected. It shows that Python itself allowed the call, so we are in the main
        # thread of the main interpreter.
        return True
    except ValueError:
        pass
    return False


def _serve(
    block: Block, link: socket.socket, state: mmap.mmap, parent: int
) -> NoReturn:
    """Run the child process. It always exits, and never returns into the program."""
    try:
        os.setsid()
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        for name in _IGNORED:
            signal.signal(getattr(signal, name), signal.SIG_IGN)
        uwsgi.leave_server()
        with block() as keeper:
            _show(keeper, state)
            known = {"service_id": keeper.service_id, "port": keeper.port}
            known |= {"drain_s": keeper.drain_s, "index": keeper.index}
            # Ignore a closed socket here, as ``_follow`` will notice it.
            with suppress(ConnectionError):
                link.sendall(pickle.dumps(known))
            if not _follow(keeper, link, state):
                _hand_over(keeper, parent)
        _show(keeper, state)
    except Exception as error:
        link.sendall(pickle.dumps(error))
    finally:
        os._exit(0)


def _follow(keeper: Keeper, link: socket.socket, state: mmap.mmap) -> bool:
    """Carry out the program's commands, which arrive over ``link``.

    Return True on the command to leave, and False if the socket was closed.
    """
    unread = b""
    link.settimeout(LOOK_EVERY_S)
    while True:
        _show(keeper, state)
        try:
            data = link.recv(65_536)
        except TimeoutError:
            continue
        except ConnectionError:
            data = b""
        if not data:
            return False
        *lines, unread = (unread + data).split(b"\n")
        for order, *words in map(json.loads, lines):
            if order == "leave":
                cause, keeper.drain_s = words
                keeper.crashed(cause)
                return True
            (keeper.report if order == "report" else keeper.report_check)(*words)


def _hand_over(keeper: Keeper, parent: int) -> None:
    """Keep the instance listed while uWSGI reloads the application.

    During a reload, uWSGI keeps its process id and its port. So if the parent process
    still exists, it may be reloading. Wait until it is gone, but for at most
    HANDOVER_S.
    """
    keeper.drain_s = 0.0
    until_s = time.monotonic() + HANDOVER_S
    while os.getppid() == parent and time.monotonic() < until_s:
        time.sleep(LOOK_EVERY_S)
    if os.getppid() == parent and keeper.is_id_given:
        # By now the reloaded application should have registered under the same id, so
        # exit without deregistering.
        os._exit(0)


def _show(keeper: Keeper, state: mmap.mmap) -> None:
    now_s = time.monotonic()
    state[:] = _STATE.pack(now_s, keeper.status.encode(), keeper.host.encode())
