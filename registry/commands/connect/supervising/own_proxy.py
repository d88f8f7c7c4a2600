"""Runs the proxy of `registry run --proxy`.

The proxy has a process of its own, so that its load cannot delay a heartbeat or a lock
renewal. `run` keeps the listening socket open, so calls queue there while a proxy is
restarted. The first proxy is a fork, which saves memory. A restarted proxy is a new
process, because `run` has threads by then and cannot fork safely.

The proxy's stdin is a socket to `run` (``link`` in the code). Once the proxy is
listening, it writes one byte to this socket. When the socket closes, each process knows
that the other has exited.
"""

import asyncio
import os
import socket
import subprocess
from collections.abc import Mapping, Sequence
from contextlib import ExitStack, suppress

from registry.client import authorities, credentials, file_options
from registry.commands.arguments.login_files import CA_OPTION, TOKEN_OPTION
from registry.commands.connect.proxy import import_modules, proxy
from registry.commands.connect.supervising.forked import Forked, can_fork
from registry.commands.connect.supervising.program import tell
from registry.commands.failures import CommandFailed
from registry.commands.module_command import module_command

PROXY_SETTING = "SERVICE_REGISTRY_PROXY"
_ACCESS_LOG_SETTING = f"{PROXY_SETTING}_ACCESS_LOG"
START_AGAIN_S = 0.5
# How long we wait for the proxy to stop before we kill it.
END_S = 5.0
_STDERR = 2
_NOT_STARTED = "the program was not started, as its proxy failed"

_Process = Forked | subprocess.Popen[bytes]


def no_proxy_settings(environ: Mapping[str, str]) -> dict[str, str]:
    """Return the variables that keep calls to our proxy away from an ``http_proxy``.

    Some programs read ``no_proxy``, and others ``NO_PROXY``. So both variables are set,
    and each keeps the hosts that it had.

    >>> no_proxy_settings({"http_proxy": "x", "NO_PROXY": "db"})
    {'no_proxy': 'db,127.0.0.1', 'NO_PROXY': 'db,127.0.0.1'}
    >>> no_proxy_settings({"ALL_PROXY": "x", "no_proxy": "*"}), no_proxy_settings({})
    ({'no_proxy': '*', 'NO_PROXY': '*'}, {})
    """
    settings = {}
    if any(name.lower() in ("http_proxy", "all_proxy") for name in environ):
        for name in ("no_proxy", "NO_PROXY"):
            hosts = environ.get(name) or environ.get(name.swapcase(), "")
            # A star means "all hosts" only if it is the whole value.
            settings[name] = "*" if hosts == "*" else f"{hosts},127.0.0.1".lstrip(",")
    return settings


class OwnProxy:
    """Runs a proxy process, and restarts it, until the ``async with`` block ends.

    Create this object before the event loop starts, because it may fork this process.
    """

    def __init__(
        self, urls: Sequence[str], zone: str, environ: Mapping[str, str]
    ) -> None:
        """Start the first proxy. Raises CommandFailed."""
        self._environ = environ
        self._options = [f"--url={','.join(urls)}"]
        if zone:
            self._options.append(f"--zone={zone}")
        if ca_file := file_options.given(authorities.CA_SETTING):
            self._options += [CA_OPTION, ca_file]
        # Fill descriptors 0 to 2 if they are closed, so that no socket gets one of
        # those numbers.
        while (descriptor := os.open(os.devnull, os.O_RDWR)) <= _STDERR:
            pass
        os.close(descriptor)
        self._listener = socket.create_server(("127.0.0.1", 0))
        try:
            self._first = self._start(is_fork=can_fork())
        except OSError as error:
            tell(f"the proxy cannot be run: {error}")
            raise CommandFailed(_NOT_STARTED) from None

    async def __aenter__(self) -> str:
        """Return the proxy's URL, once it is listening. Raises CommandFailed."""
        started: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._keeping = keeping = asyncio.create_task(self._keep_running(started))
        try:
            await asyncio.wait([started, keeping], return_when=asyncio.FIRST_COMPLETED)
            if not started.done():
                keeping.result()
                raise CommandFailed(_NOT_STARTED)
        except BaseException:
            await self.__aexit__()
            raise
        return f"http://127.0.0.1:{self._listener.getsockname()[1]}"

    async def __aexit__(self, *_error: object) -> None:
        with self._listener:
            self._keeping.cancel()
            await asyncio.wait([self._keeping])

    async def _keep_running(self, started: asyncio.Future[None]) -> None:
        with suppress(OSError):
            await _follow(*self._first, started)
        while started.done():
            tell("the proxy has ended; starting it again")
            await asyncio.sleep(START_AGAIN_S)
            try:
                await _follow(*self._start(is_fork=False), started)
            except OSError as error:
                tell(f"the proxy cannot be run: {error}")

    def _start(self, *, is_fork: bool) -> tuple[_Process, socket.socket]:
        """Start a proxy.

        Return its process, and our end of the socket that is its stdin.
        """
        link, theirs = socket.socketpair()
        with theirs, ExitStack() as stack:
            descriptors = [self._listener.fileno()]
            arguments = [f"--under-run={descriptors[0]}", *self._options]
            file = file_options.given(credentials.FILE_SETTING)
            if credentials.is_from_descriptor():
                reading, writing = os.pipe()
                stack.callback(os.close, reading)
                with open(writing, "w") as pipe:
                    pipe.write(credentials.authorization()["Authorization"])
                descriptors.append(reading)
                file = f"/dev/fd/{reading}"
            arguments += [TOKEN_OPTION, file] if file else []
            start = self._fork if is_fork else self._spawn
            try:
                return start(arguments, theirs.fileno(), descriptors), link
            except OSError:
                link.close()
                raise

    def _fork(self, arguments: list[str], link: int, kept: list[int]) -> Forked:
        # Import before the fork, so that both processes share the modules' memory.
        import_modules()
        return Forked(
            proxy,
            arguments,
            env=self._environ,
            stdin=link,
            has_stdout=bool(self._environ.get(_ACCESS_LOG_SETTING)),
            pass_fds=kept,
        )

    def _spawn(self, arguments: list[str], link: int, kept: list[int]) -> _Process:
        has_stdout = self._environ.get(_ACCESS_LOG_SETTING)
        return subprocess.Popen(
            [*module_command("registry"), "proxy", *arguments],
            env=self._environ,
            stdin=link,
            stdout=None if has_stdout else subprocess.DEVNULL,
            pass_fds=kept,
            # Keep the terminal's signals, such as Ctrl-C, away from the proxy.
            start_new_session=True,
        )


async def _follow(
    process: _Process, link: socket.socket, started: asyncio.Future[None]
) -> None:
    """Wait until a proxy exits. Cancelling this coroutine stops the proxy."""
    loop = asyncio.get_running_loop()
    with link:
        link.setblocking(False)
        try:
            while await loop.sock_recv(link, 1):
                if not started.done():
                    started.set_result(None)
        finally:
            with suppress(OSError):  # OSError includes TimeoutError.
                link.shutdown(socket.SHUT_WR)
                async with asyncio.timeout(END_S):
                    while await loop.sock_recv(link, 1):
                        pass
            process.kill()
            process.wait()
