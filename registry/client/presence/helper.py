"""A process that keeps its parent registered; see ``integrations.gunicorn``.

Its standard input is a socket to the parent, with one JSON value in each line:

    from the parent   {"bind", "urls", options of `registered`}   register like this
                      {"crash", "drain_s"}                        deregister and exit
    to the parent     [level, text]     a log line; CRITICAL: it cannot be registered
                      ["id", text]      the id of the registration

If the parent disappears, the helper reports a crash.

The parent is a gunicorn master, and this process is its *helper*. After an upgrade by
SIGUSR2, the helpers of two masters may keep the same service id registered. Only the
helper that exits last may deregister that id. So each helper holds a shared lock on one
byte of the file ``locks_fd``, at an offset derived from the id. Checking whether the
other master's pid is alive would not work: if both masters stop together, neither
helper would deregister.
"""

import asyncio
import fcntl
import json
import logging
import os
import socket
from contextlib import closing, suppress
from typing import Any, cast
from zlib import crc32

from registry.client.aio import AsyncRegistry
from registry.client.asking.caller import NO_CALLER
from registry.client.errors import RegistryError
from registry.client.presence.keeper import Keeper, Kept
from registry.support.names.addresses import is_wildcard

LOOK_EVERY_S = 0.25
ACCEPT_WITHIN_S = 5.0
MAX_LINE_BYTES = 1 << 20
_KILLED = {"crash": "the master process was killed", "drain_s": 0.0}

_log = logging.getLogger("registry.client")


def main(parent_pid: int, locks_fd: int = 0) -> None:
    """Carry out the commands of the parent process, gunicorn's master, until it ends.

    A master that still runs an older release of this library passes no ``locks_fd``.
    This helper process then does not share its locks on service ids with other helper
    processes.
    """
    asyncio.run(_follow(parent_pid, locks_fd))


async def _follow(parent_pid: int, locks_fd: int) -> None:
    reader, writer = await asyncio.open_connection(
        sock=socket.socket(fileno=0), limit=MAX_LINE_BYTES
    )
    _log.addHandler(_ToParent(writer))
    _log.setLevel(logging.INFO)
    order = await _next_order(reader, parent_pid)
    try:
        registry = AsyncRegistry(order.get("urls") or (), caller=NO_CALLER)
    except ValueError as error:
        _log.critical("%s", error)
        return
    kept: list[Kept[Any]] = []
    # Set just before the first registration is sent. From then on callers may know the
    # instance, so it must be drained before gunicorn stops.
    sent = asyncio.Event()
    async with registry:
        while "crash" not in order:
            registering = asyncio.create_task(
                _register(registry, writer, kept, sent, locks_fd, **order)
            )
            order = await _next_order(reader, parent_pid)
            registering.cancel()
        for keeper in registry.registrations:
            keeper.is_replaced |= not _release(locks_fd, keeper.service_id)
        registry.registrations.crashed(order["crash"])
    # The instance is now deregistered, but must go on serving for ``drain_s``. The
    # parent process serves until this helper ends, so wait that long before ending.
    # Stop waiting if the parent is killed.
    with suppress(TimeoutError):
        async with asyncio.timeout(order["drain_s"] if sent.is_set() else 0.0):
            await _next_order(reader, parent_pid)
    writer.close()


async def _next_order(reader: asyncio.StreamReader, parent_pid: int) -> dict[str, Any]:
    # Watch the parent's pid as well. The socket can outlive the parent, because
    # gunicorn's workers inherit it.
    with suppress(ConnectionError):
        while os.getppid() == parent_pid:
            with suppress(TimeoutError):
                async with asyncio.timeout(LOOK_EVERY_S):
                    line = await reader.readline()
                return json.loads(line) if line else _KILLED
    return _KILLED


async def _register(
    registry: AsyncRegistry,
    writer: asyncio.StreamWriter,
    kept: list[Kept[Any]],
    sent: asyncio.Event,
    locks_fd: int,
    *,
    bind: str | list[Any],
    urls: object,
    **options: Any,
) -> None:
    """Wait until a gunicorn worker accepts connections, and then register.

    After that, end the previous registration, if there is one.
    """
    while not await _is_accepting(bind):
        await asyncio.sleep(LOOK_EVERY_S)
    sent.set()
    if service_id := options.get("service_id"):
        _lock(locks_fd, str(service_id), fcntl.LOCK_SH)
    undrained: dict[str, Any] = {**options, "drain_s": 0.0}
    try:
        kept.append(await registry.keep_registered(**undrained))
        _send(writer, "id", kept[-1].service_id)
    except RegistryError as error:
        level = logging.ERROR if kept else logging.CRITICAL
        _log.log(level, "The registration of %s is refused: %s", options["name"], error)
    if len(kept) > 1:
        former = cast("Keeper", kept.pop(0))
        is_same = former.service_id == kept[-1].service_id
        former.is_replaced = is_same or not _release(locks_fd, former.service_id)
        await former.close()


def _lock(locks_fd: int, service_id: str, how: int) -> bool:
    """Lock or unlock the byte of the lock file that stands for this service id.

    Return False only if another helper process holds a conflicting lock.
    """
    try:
        fcntl.lockf(locks_fd, how, 1, crc32(service_id.encode()))
    except OSError as error:
        # Some file systems do not support locks; that is not a conflict.
        return not isinstance(error, BlockingIOError | PermissionError)
    return True


def _release(locks_fd: int, service_id: str) -> bool:
    """Release our lock on a service id; return True if no other helper holds one."""
    steps = (fcntl.LOCK_UN, fcntl.LOCK_EX | fcntl.LOCK_NB, fcntl.LOCK_UN)
    return all(_lock(locks_fd, service_id, how) for how in steps)


async def _is_accepting(bind: str | list[Any]) -> bool:
    """True if a worker accepts connections. This sends no request.

    The kernel completes a connection even while the workers are still loading the
    application. So this function closes the sending half of its connection, and waits:
    only a running worker closes the other half cleanly.
    """
    try:
        async with asyncio.timeout(ACCEPT_WITHIN_S):
            if isinstance(bind, str):
                reader, writer = await asyncio.open_unix_connection(bind)
            else:
                host, port = bind
                if is_wildcard(host):
                    host = "::1" if ":" in host else "127.0.0.1"
                reader, writer = await asyncio.open_connection(host, port)
            with closing(writer):
                writer.write_eof()
                await reader.read(1)
    except ConnectionError, TimeoutError:
        return False
    except OSError as error:
        _log.warning("Registering without waiting for a worker: %s", error)
    return True


class _ToParent(logging.Handler):
    def __init__(self, writer: asyncio.StreamWriter) -> None:
        super().__init__()
        self._writer = writer

    def emit(self, record: logging.LogRecord) -> None:
        _send(self._writer, record.levelno, self.format(record))


def _send(writer: asyncio.StreamWriter, *message: object) -> None:
    if writer.transport.get_write_buffer_size() < MAX_LINE_BYTES:
        writer.write(f"{json.dumps(message)}\n".encode())
