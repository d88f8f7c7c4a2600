"""The proxy of `registry run --proxy`.

It has a process of its own, so that its load cannot delay a heartbeat or a renewal.
`run` keeps the listening socket, so calls wait there while a proxy is started again.

The proxy's stdin is a socket to `run`, the *link*. The proxy writes one byte to it when
it has its ports. Each process knows by the link's end that the other one has ended.
"""

import asyncio
import os
import signal
import socket
import subprocess
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import ExitStack, asynccontextmanager, suppress

from registry.client import authorities, credentials, file_options
from registry.commands.arguments.login_files import CA_OPTION, TOKEN_OPTION
from registry.commands.connect.supervising.program import FORWARDED_SIGNALS, tell
from registry.commands.failures import CommandFailed
from registry.commands.module_command import module_command

PROXY_SETTING = "SERVICE_REGISTRY_PROXY"
_ACCESS_LOG_SETTING = f"{PROXY_SETTING}_ACCESS_LOG"
START_AGAIN_S = 0.5
# How long a proxy has for its last calls, and until it is killed.
GRACE_S, END_S = 1.0, 5.0


def no_proxy_settings(environ: Mapping[str, str]) -> dict[str, str]:
    """Return the variables that keep calls to our proxy away from an ``http_proxy``.

    Programs differ in which spelling they prefer, so each spelling keeps its hosts.

    >>> no_proxy_settings({"http_proxy": "x", "NO_PROXY": "db"})
    {'no_proxy': 'db,127.0.0.1', 'NO_PROXY': 'db,127.0.0.1'}
    >>> no_proxy_settings({"ALL_PROXY": "x", "no_proxy": "*"}), no_proxy_settings({})
    ({'no_proxy': '*', 'NO_PROXY': '*'}, {})
    """
    settings = {}
    if any(name.lower() in ("http_proxy", "all_proxy") for name in environ):
        for name in ("no_proxy", "NO_PROXY"):
            hosts = environ.get(name) or environ.get(name.swapcase(), "")
            # A star means all hosts only if it stands alone.
            settings[name] = "*" if hosts == "*" else f"{hosts},127.0.0.1".lstrip(",")
    return settings


@asynccontextmanager
async def own_proxy(
    urls: Sequence[str], zone: str, environ: Mapping[str, str]
) -> AsyncIterator[str]:
    """Keep a proxy running, and yield its URL. Raises CommandFailed."""
    options = [f"--url={','.join(urls)}", *([f"--zone={zone}"] if zone else [])]
    if ca_file := file_options.given(authorities.CA_SETTING):
        options += [CA_OPTION, ca_file]
    started: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    async def keep_running() -> None:
        while True:
            try:
                await _run(listener, options, environ, started)
            except OSError as error:
                tell(f"the proxy cannot be run: {error}")
            if not started.done():
                return
            tell("the proxy has ended; starting it again")
            await asyncio.sleep(START_AGAIN_S)

    with socket.create_server(("127.0.0.1", 0)) as listener:
        keeping = asyncio.create_task(keep_running())
        try:
            await asyncio.wait([started, keeping], return_when=asyncio.FIRST_COMPLETED)
            if not started.done():
                keeping.result()
                raise CommandFailed("the program was not started, as its proxy failed")
            yield f"http://127.0.0.1:{listener.getsockname()[1]}"
        finally:
            keeping.cancel()
            await asyncio.wait([keeping])


async def _run(
    listener: socket.socket,
    options: Sequence[str],
    environ: Mapping[str, str],
    started: asyncio.Future[None],
) -> None:
    """Run one proxy until it ends. Cancelling this ends it."""
    loop = asyncio.get_running_loop()
    link, theirs = socket.socketpair()
    with link:
        with theirs:
            process = _spawn(listener.fileno(), theirs, options, environ)
        link.setblocking(False)
        try:
            while await loop.sock_recv(link, 1):
                if not started.done():
                    started.set_result(None)
        finally:
            with suppress(OSError):  # TimeoutError is one, too.
                link.shutdown(socket.SHUT_WR)
                async with asyncio.timeout(END_S):
                    while await loop.sock_recv(link, 1):
                        pass
            process.kill()
            process.wait()


def _spawn(
    listener: int,
    link: socket.socket,
    options: Sequence[str],
    environ: Mapping[str, str],
) -> subprocess.Popen[bytes]:
    command = [
        *module_command("registry"),
        "proxy",
        f"--under-run={listener}",
        *options,
    ]
    descriptors, file = [listener], file_options.given(credentials.FILE_SETTING)
    with ExitStack() as stack:
        if credentials.is_from_descriptor():
            reading, writing = os.pipe()
            stack.callback(os.close, reading)
            with open(writing, "w") as pipe:
                pipe.write(credentials.authorization()["Authorization"])
            descriptors.append(reading)
            file = f"/dev/fd/{reading}"
        return subprocess.Popen(
            [*command, TOKEN_OPTION, file] if file else command,
            env=environ,
            stdin=link.fileno(),
            stdout=None if environ.get(_ACCESS_LOG_SETTING) else subprocess.DEVNULL,
            pass_fds=descriptors,
            start_new_session=True,  # Signals of the terminal are for the program.
        )


def stop_with_run(stop: asyncio.Event) -> None:
    """In the proxy: tell `run` of the start, and set ``stop`` when the link ends."""
    loop = asyncio.get_running_loop()

    def on_end() -> None:
        loop.remove_reader(0)
        stop.set()

    # A service manager may send these to all processes of a service.
    for number in FORWARDED_SIGNALS:
        signal.signal(number, signal.SIG_IGN)
    loop.add_reader(0, on_end)
    with suppress(OSError):  # `run` may have ended already.
        os.write(0, b"\n")
