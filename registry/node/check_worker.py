"""The program of a health check worker, and how a replica starts it.

A worker may start months after its replica, and its probes must still give the same
results as the replica's. So the worker gets the replica's settings and module search
path as they were at the replica's start, and the certificate authorities that the
replica uses. The worker refuses to run if the installed code has been replaced since
the replica started.
"""

import asyncio
import ctypes
import os
import signal
import socket
import ssl
import sys
import threading
from contextlib import suppress
from pathlib import Path

import msgspec

from registry.config.settings import HealthCheckConfig
from registry.health.workers.messages import framed, receive
from registry.health.workers.process import Program
from registry.health.workers.worker import Worker
from registry.node import garbage, health_checks
from registry.node.event_loop import LoopClock
from registry.support.outbound import client_tls
from registry.support.private_apis.uvloop_repair import RepairedUvloop
from registry.telemetry import logs

# A worker inherits the environment variables with these prefixes. They are the
# variables that Python, OpenSSL, c-ares, gRPC and the C library read. Other variables
# may hold secrets, so a worker does not inherit them.
INHERITED = (
    "PYTHON", "LD_", "DYLD_", "MALLOC_", "LANG", "LC_", "HOME", "SSL_CERT_", "OPENSSL_",
    "RES_OPTIONS", "LOCALDOMAIN", "HOSTALIASES", "CARES_", "GRPC_", "UV_USE_IO_URING",
)  # fmt: skip
_START = f"import sys; sys.path[:] = sys.argv[2:]; from {__name__} import main; main()"
_PR_SET_PDEATHSIG = 1
# The name that `ps` and `top` show. Linux keeps only 15 bytes.
PROCESS_NAME = "registry-checks"
FLUSH_S = 1.0


class Setup(msgspec.Struct):
    """The first message to a worker."""

    health: HealthCheckConfig
    # The content of the configured CA file, or else of the system's CA file.
    authorities: bytes
    # The size and mtime of each of the replica's modules, to detect replaced code.
    code: dict[str, tuple[int, int]]


def setup_of(health: HealthCheckConfig, former: Setup | None = None) -> Setup:
    """Build the first message for a worker, with the CA file's current content.

    If an earlier message is given as ``former``, the sizes and mtimes of the modules
    (``code``) are copied from it, instead of being read from disk again.
    """
    authorities = b""
    with suppress(OSError):  # The replica reports an unusable file elsewhere.
        if file := health.tls_ca_file or ssl.get_default_verify_paths().cafile:
            authorities = Path(file).read_bytes()
    return Setup(health, authorities, former.code if former else _code())


def program_of(setup: Setup) -> Program:
    """Return the command for starting a worker. Needs a running event loop."""
    has_uvloop = isinstance(asyncio.get_running_loop(), RepairedUvloop)
    loop = "uvloop" if has_uvloop else "asyncio"
    return Program(
        [sys.executable, "-P", "-c", _START, loop, *map(os.path.abspath, sys.path)],
        {name: text for name, text in os.environ.items() if name.startswith(INHERITED)},
        framed(setup),
    )


def main() -> None:
    """Run the health checks that the replica sends over stdin."""
    _defer_to_replica()
    with suppress(OSError):
        Path("/proc/self/comm").write_text(PROCESS_NAME)
    logs.configure(level="warning", log_format="json", stream=sys.stderr)
    loop = RepairedUvloop() if sys.argv[1] == "uvloop" else asyncio.SelectorEventLoop()
    asyncio.set_event_loop(loop)
    loop.run_until_complete(_work())
    logs.flush(FLUSH_S)
    os._exit(0)  # Exit at once, so that no library thread can keep the process alive.


async def _work() -> None:
    reader, writer = await asyncio.open_connection(sock=socket.socket(fileno=os.dup(0)))
    setup = await receive(reader, Setup)
    if not _code().items() <= setup.code.items():
        sys.exit("The installed package has changed: restart this replica")
    rules = health_checks.rules_of(setup.health)
    prober = health_checks.prober_of(setup.health, rules, _tls_of(setup))
    clock = LoopClock(asyncio.get_running_loop())
    garbage.tune()
    await Worker(prober, clock).run(reader, writer)
    await prober.close()


def _defer_to_replica() -> None:
    """Make this process die with the replica, be OOM-killed first, and yield CPU."""
    if sys.platform == "linux":
        with suppress(OSError):
            ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)
        with suppress(OSError):
            Path("/proc/self/oom_score_adj").write_text("1000")
        with suppress(OSError):
            os.sched_setscheduler(0, os.SCHED_BATCH, os.sched_param(0))


def _code() -> dict[str, tuple[int, int]]:
    marks = {}
    for name, module in list(sys.modules.items()):
        if name.startswith(("registry.", "cluster.")) and module.__file__:
            with suppress(OSError):
                status = Path(module.__file__).stat()
                marks[name] = status.st_size, status.st_mtime_ns
    return marks


def _tls_of(setup: Setup) -> ssl.SSLContext:
    """Build the TLS context, passing the CA certificates to OpenSSL through a pipe.

    OpenSSL reads a pipe just like the original file. If we passed the certificates as
    bytes, it would accept fewer formats.
    """
    if not setup.health.tls_verify:
        return health_checks.tls_of(setup.health)
    source, sink = os.pipe()
    file = f"/dev/fd/{source}"
    # Raise an error if /dev/fd is not available. OpenSSL would silently ignore an
    # SSL_CERT_FILE that does not exist.
    Path(file).stat()

    def write() -> None:
        with os.fdopen(sink, "wb") as pipe:
            pipe.write(setup.authorities)

    threading.Thread(target=write, daemon=True).start()
    if setup.health.tls_ca_file:
        return client_tls.verifying(file)
    os.environ["SSL_CERT_FILE"] = file
    return client_tls.verifying()
