"""Registers a gunicorn server while it runs. In ``gunicorn.conf.py``:

    when_ready = registered("billing", health_endpoint="/health")

A worker may be replaced at any time, so no worker can keep the registration. The master
may fork at any time, so it should run no extra thread: a worker would inherit the locks
that this thread holds. The master therefore leaves the registration to a helper
process, ``registry.client.presence.helper``.

This module must not import ssl or asyncio, as gevent's workers patch them later.
"""

import json
import logging
import math
import os
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import cache
from tempfile import TemporaryFile
from typing import Any, Unpack

import msgspec

from registry.client.asking.caller import CALLER_SETTING
from registry.client.options import number
from registry.client.presence.claim import Details, claim_of
from registry.client.presence.crashes import crash_of
from registry.client.presence.switch import is_off, off_notice
from registry.support.names.addresses import is_loopback

# The time that the helper process gets to deregister and exit, in addition to
# ``drain_s``.
END_WITHIN_S = 6.0
RESTART_EVERY_S = 5.0
# After an upgrade by SIGUSR2, the old master waits this long before it deregisters, so
# that the new master can register first.
HANDOVER_S = 3.0

_HELPER = (
    "import sys; sys.path += sys.argv[3:];"
    " from registry.client.presence.helper import main; main(*map(int, sys.argv[1:3]))"
)
_LOCKS_FD = "_REGISTRY_GUNICORN_LOCKS_FD"
# The latest options, by service name. They are global because on HUP gunicorn runs its
# configuration file again, but does not call ``when_ready`` again.
_options: dict[str, dict[str, Any]] = {}


def registered(
    name: str,
    *,
    port: int | None = None,
    host: str = "",
    urls: str | Sequence[str] = (),
    drain_s: float = 1.0,
    **details: Unpack[Details],
) -> Callable[[Any], None]:
    """Return a ``when_ready`` hook that keeps the server registered while it runs.

    The arguments are those of ``AsyncRegistry.registered``; ``port`` and ``host``
    default to gunicorn's ``bind``. Clients in the workers use ``name`` as their caller
    name.
    """
    # Validate the arguments and SERVICE_REGISTRY_REGISTER now, so that an error points
    # to the line in the user's configuration file.
    claim_of(name, host, port or 0, details, new_id="")
    is_off()
    drain_s = number(drain_s, float, "drain_s")
    _options[name] = msgspec.to_builtins(
        dict(details, name=name, port=port, host=host, urls=urls, drain_s=drain_s)
    )
    os.environ[CALLER_SETTING] = os.environ.get(CALLER_SETTING) or name

    def when_ready(server: Any) -> None:
        if is_off():
            server.log.warning("%s", off_notice(name))
        else:
            _Helper(server, name).supervise()

    return when_ready


class _Helper:
    """Starts and controls the helper process. It runs in gunicorn's master.

    We cannot ask for the helper's exit status, because gunicorn reaps all child
    processes itself. The only sign that the helper has ended is that its socket
    (``_link``) closes.
    """

    def __init__(self, server: Any, name: str) -> None:
        self._server = server
        self._name = name
        self._pid = os.getpid()
        self._link: socket.socket | None = None
        self._starts = 0
        self._start_at_s = 0.0
        self._sent: object = None
        self._unread = b""
        self._is_refused = False
        self._service_id = ""
        self._had_successor = False
        # Set when SIGTERM arrives: the time at which the instance deregisters, and the
        # time at which gunicorn stops even if the helper has not ended.
        self._leave_at_s = self._stop_at_s = math.inf
        # gunicorn has no hook in its main loop, and no hook before it stops its
        # workers. So wrap its methods.
        self._manage, server.manage_workers = server.manage_workers, self._on_turn
        self._terminate, server.handle_term = server.handle_term, self._on_term
        self._stop, server.stop = server.stop, self._on_stop

    def supervise(self) -> None:
        """Keep the helper process running, and send it the current options."""
        if self._is_refused and self._starts == 1:
            self._server.halt(f"{self._name} cannot be registered", 1)
        wanted = _wanted(self._server, _options[self._name])
        if self._link is None and time.monotonic() >= self._start_at_s:
            self._start_at_s = time.monotonic() + RESTART_EVERY_S
            try:
                self._start()
            except OSError as error:
                self._server.log.error("The registry's helper cannot start: %s", error)
        # On SIGUSR2, gunicorn starts a second master for an upgrade. If that new master
        # has exited again, and both masters used the same service id, the registry
        # still has the new master's options under that id. So register again.
        is_rolled_back = self._had_successor and not self._server.reexec_pid
        self._had_successor = bool(self._server.reexec_pid)
        if self._sent is None and self._service_id:
            # The helper process has ended, and a new one was started. Give the new
            # helper the old service id, so that it takes over the registration.
            self._send(wanted | {"service_id": self._service_id})
        elif wanted != self._sent or (is_rolled_back and wanted.get("service_id")):
            self._send(wanted)
        self._sent = wanted

    def _on_turn(self) -> None:
        """Called in each iteration of gunicorn's main loop, at least once a second."""
        self._read(within_s=0.0)
        now_s = time.monotonic()
        if self._stop_at_s == math.inf:
            self.supervise()
        elif self._link is None or now_s >= self._stop_at_s:
            self._terminate()
        elif now_s >= self._leave_at_s:
            self._leave_at_s = math.inf
            self._send({"crash": "", "drain_s": _options[self._name]["drain_s"]})
        self._manage()

    def _on_term(self) -> None:
        """Handle SIGTERM: delay gunicorn's shutdown until the helper process has ended.

        Until then, gunicorn keeps serving, and still replaces workers that exit.
        """
        if self._stop_at_s == math.inf:
            wait_s = HANDOVER_S if self._server.reexec_pid else 0.0
            drain_s = _options[self._name]["drain_s"]
            self._leave_at_s = time.monotonic() + wait_s
            self._stop_at_s = self._leave_at_s + END_WITHIN_S + drain_s

    def _on_stop(self, graceful: bool = True) -> None:
        """Deregister at once if gunicorn stops for a reason other than SIGTERM."""
        if self._pid == os.getpid():
            # Find out whether this stop is a crash, from the exception that gunicorn is
            # handling. StopIteration means an orderly shutdown. If the exception is
            # gunicorn's HaltServer, report its ``reason`` as the cause of the crash.
            error = sys.exception()
            is_orderly = isinstance(error, StopIteration)
            crash = "" if is_orderly else getattr(error, "reason", crash_of(error))
            self._send({"crash": str(crash), "drain_s": 0.0})
            self._read(within_s=END_WITHIN_S)
        self._stop(graceful)

    def _start(self) -> None:
        if self._starts:
            self._server.log.warning("The registry's helper ended; starting it again")
        fd = _locks_fd(self._server)
        arguments = [str(self._pid), str(fd), *sys.path]
        ours, theirs = socket.socketpair()
        with theirs:
            self._process = subprocess.Popen(
                [sys.executable, "-P", "-c", _HELPER, *arguments],
                pass_fds=[fd],
                stdin=theirs.fileno(),
                # Start a new session, so that the terminal's signals reach the master
                # but not the helper.
                start_new_session=True,
            )
        self._link, self._sent, self._unread = ours, None, b""
        self._starts += 1

    def _send(self, order: dict[str, Any]) -> None:
        if self._link is not None:
            # Sending fails if the helper has ended. Ignore that here, because ``_read``
            # will notice the closed socket.
            with suppress(OSError):
                self._link.settimeout(END_WITHIN_S)
                self._link.sendall(msgspec.json.encode(order) + b"\n")

    def _read(self, *, within_s: float) -> None:
        """Forward the helper's log to gunicorn until the helper exits or time is up."""
        until_s = time.monotonic() + within_s
        while self._link is not None:
            self._link.settimeout(max(0.0, until_s - time.monotonic()))
            try:
                data = self._link.recv(65_536)
            except BlockingIOError, TimeoutError:
                return
            except OSError:
                data = b""
            if not data:
                self._link.close()
                self._link = None
            *lines, self._unread = (self._unread + data).split(b"\n")
            for level, text in map(json.loads, lines):
                if level == "id":
                    self._service_id = text
                else:
                    self._server.log.log(level, "%s", text)
                self._is_refused |= level == logging.CRITICAL


@cache
def _locks_fd(server: Any) -> int:
    """Return the descriptor of the lock file that the helper processes share.

    They use it to lock service ids. A new master that gunicorn starts on SIGUSR2
    inherits the file, so that the helpers of both masters can see each other's locks.
    """
    if not (server.master_pid and _LOCKS_FD in os.environ):
        with TemporaryFile(dir=server.cfg.worker_tmp_dir) as file:
            fd = os.dup(file.fileno())
        os.set_inheritable(fd, True)
        os.environ[_LOCKS_FD] = server.cfg.env_orig[_LOCKS_FD] = str(fd)
    return int(os.environ[_LOCKS_FD])


def _wanted(server: Any, options: dict[str, Any]) -> dict[str, Any]:
    """Return the message that tells the helper process what to register.

    The host and the port default to the address that gunicorn is bound to.
    """
    # With ``reuse_port``, the master has no listening sockets. Use the configured
    # addresses then.
    binds = [one.getsockname() for one in server.LISTENERS] or server.cfg.address
    bind = next((one[:2] for one in binds if isinstance(one, tuple)), None)
    if bind is None:
        return options | {"bind": os.fsdecode(binds[0])}
    wanted = options | {"bind": bind}
    if not options["port"]:
        wanted["port"] = bind[1]
        # If gunicorn is bound to a loopback address, pass no host. The library then
        # chooses the address, and warns if other machines cannot reach the service.
        wanted["host"] = options["host"] or ("" if is_loopback(bind[0]) else bind[0])
        if server.cfg.is_ssl:
            wanted["metadata"] = {"scheme": "https", **(options.get("metadata") or {})}
    return wanted
