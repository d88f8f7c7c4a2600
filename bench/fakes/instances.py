"""Many instances that answer health checks, in one cheap process (Linux only).

Each has its own address of loopback, and all share one port. The listener is bound to
the loopback device, so no other machine can reach it. The instances note when they are
checked, so a late check is seen from outside the registry.
"""

import ctypes
import gc
import select
import socket
import ssl
import struct
import subprocess
import sys
import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from ipaddress import IPv4Address

import msgspec

from bench.launchers.replica import TOP
from bench.load.fleet import allow_all_files
from cluster.transport.settings import Tls

# Far from the addresses of a fleet's clients.
FIRST_HOST = IPv4Address("127.128.0.1")
BACKLOG = 65_535
# From Linux's headers.
SO_ATTACH_FILTER, SKF_NET_OFF = 26, -0x100000
KEEPING = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"
CLOSING = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\nConnection: close\r\n\r\nok"


def host(number: int) -> str:
    """Return the address of an instance."""
    return str(FIRST_HOST + number)


class Seen(msgspec.Struct, frozen=True):
    """What the instances saw in a period. Only ``unanswered`` counts hanging ones."""

    seconds: float
    checks: int
    connections: int
    unanswered: int
    # For each check but an instance's first: the time since the one before.
    gaps_s: list[float]
    # For each instance that was ever checked: the time since its last check.
    waits_s: list[float]

    def late(self, longest_gap_s: float) -> int:
        """Count the checks that came after a longer gap, or are still overdue."""
        return sum(gap_s > longest_gap_s for gap_s in self.gaps_s + self.waits_s)


class _Setup(msgspec.Struct, frozen=True):
    keeps_connections: bool
    # The certificate and its key.
    tls_files: tuple[str, str] | None


class FakeInstances:
    """The handle of their process. Its methods raise RuntimeError if that has ended."""

    def __init__(self, process: subprocess.Popen[bytes], setup: _Setup) -> None:
        self._process = process
        self.pid = process.pid
        self.port = int(self._ask(setup))
        self.scheme = "https" if setup.tls_files else "http"

    def hang(self, numbers: Iterable[int]) -> None:
        """From now on, exactly these instances accept connections but never answer."""
        self._ask([host(number) for number in numbers])

    def drop_packets(self, every: int) -> None:
        """Ignore new connections to instances 0, ``every``, and so on; 0 ends it."""
        self._ask(every)

    def take(self) -> Seen:
        """Return what the instances have seen since the last call."""
        return msgspec.json.decode(self._ask(None), type=Seen)

    def _ask(self, message: object) -> bytes:
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        self._process.stdin.write(msgspec.json.encode(message) + b"\n")
        self._process.stdin.flush()
        if line := self._process.stdout.readline():
            return line
        raise RuntimeError(f"the instances ended with code {self._process.wait()}")


@contextmanager
def fake_instances(
    *, keeps_connections: bool = False, tls: Tls | None = None
) -> Iterator[FakeInstances]:
    """Answer every request to any ``host(number)`` with 200."""
    files = (str(tls.cert_file), str(tls.key_file)) if tls else None
    with subprocess.Popen(
        [sys.executable, "-m", "bench.fakes.instances"],
        cwd=TOP,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        # Linux shares the cores among sessions, and each replica has its own.
        start_new_session=True,
    ) as process:
        try:
            yield FakeInstances(process, _Setup(keeps_connections, files))
        finally:
            process.kill()


# -- in the instances' process


class _Server:
    """Plain sockets on one poll, as an event loop would cost as much as the checker."""

    def __init__(self, setup: _Setup) -> None:
        self._keeps_connections = setup.keeps_connections
        self._tls = None
        if setup.tls_files:
            self._tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            self._tls.load_cert_chain(*setup.tls_files)
        self._listener = _listen()
        self._poll = select.epoll()
        self._poll.register(self._listener, select.EPOLLIN)
        self._poll.register(sys.stdin, select.EPOLLIN)
        self._open: dict[int, tuple[socket.socket, str]] = {}
        self._hanging: set[str] = set()
        self._checked_at_s: dict[str, float] = {}
        self._begin_period()

    def serve(self) -> None:
        """Run until the parent closes the pipe."""
        _reply(self._listener.getsockname()[1])
        listener = self._listener.fileno()
        while True:
            for file, _ in self._poll.poll():
                if file == listener:
                    self._accept()
                elif file in self._open:
                    if not self._answer(*self._open[file]):
                        self._open.pop(file)[0].close()
                elif line := sys.stdin.buffer.readline():
                    self._obey(msgspec.json.decode(line))
                else:
                    return

    def _accept(self) -> None:
        with suppress(BlockingIOError, ConnectionError):
            # `accept` spends most of its time on making enums.
            file, _ = self._listener._accept()  # type: ignore[attr-defined]
            sock = socket.socket(socket.AF_INET, socket.SOCK_STREAM, 0, file)
            sock.setblocking(False)
            address = sock.getsockname()[0]
            self._connections += address not in self._hanging
            if self._tls:
                try:
                    sock = self._tls.wrap_socket(
                        sock, server_side=True, do_handshake_on_connect=False
                    )
                except ssl.SSLError:  # The checker has given up already.
                    return
            if self._answer(sock, address):
                self._open[file] = sock, address
                self._poll.register(file, select.EPOLLIN)
            else:
                sock.close()

    def _answer(self, sock: socket.socket, address: str) -> bool:
        """Answer a request if one has arrived; False if the connection is over."""
        try:
            data = sock.recv(16_384)
            if not data.endswith(b"\r\n\r\n"):
                return bool(data)
            if address in self._hanging:
                self._unanswered += 1
                return True
            self._count(address)
            keeps = self._keeps_connections and b"connection: close" not in data.lower()
            sock.send(KEEPING if keeps else CLOSING)
        except BlockingIOError, ssl.SSLWantReadError:
            return True
        except OSError:
            return False
        return keeps

    def _count(self, address: str) -> None:
        now_s = time.monotonic()
        self._checks += 1
        if before_s := self._checked_at_s.get(address):
            self._gaps_s.append(now_s - before_s)
        self._checked_at_s[address] = now_s

    def _obey(self, hanging: list[str] | int | None) -> None:
        if isinstance(hanging, int):
            _drop_packets(self._listener, every=hanging)
            _reply(None)
            return
        if hanging is None:
            _reply(self._seen())
            self._begin_period()
            return
        self._hanging = set(hanging)
        for address in hanging:
            self._checked_at_s.pop(address, None)
        _reply(None)

    def _begin_period(self) -> None:
        self._began_s = time.monotonic()
        self._checks = self._connections = self._unanswered = 0
        self._gaps_s: list[float] = []

    def _seen(self) -> Seen:
        now_s = time.monotonic()
        return Seen(
            seconds=now_s - self._began_s,
            checks=self._checks,
            connections=self._connections,
            unanswered=self._unanswered,
            gaps_s=self._gaps_s,
            waits_s=[now_s - at_s for at_s in self._checked_at_s.values()],
        )


def _listen() -> socket.socket:
    sock = socket.socket()
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, b"lo")
    # Wake up once for a connection and its request.
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_DEFER_ACCEPT, 5)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    sock.bind(("", 0))
    sock.listen(BACKLOG)
    sock.setblocking(False)
    return sock


def _drop_packets(listener: socket.socket, every: int) -> None:
    """Attach a classic BPF program. Unlike a firewall rule, it needs no root."""
    drop = [
        (0x20, 0, 0, SKF_NET_OFF + 16),  # Load the destination address.
        (0x14, 0, 0, int(FIRST_HOST)),  # Subtract.
        (0x94, 0, 0, every),  # Take the remainder.
        (0x15, 0, 1, 0),  # Skip a step unless it is 0.
        (0x06, 0, 0, 0),  # Keep nothing of the packet.
    ]
    steps = [*(drop if every else ()), (0x06, 0, 0, -1)]  # Keep all of it.
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBi", *s) for s in steps))
    program = struct.pack("HP", len(steps), ctypes.addressof(code))
    listener.setsockopt(socket.SOL_SOCKET, SO_ATTACH_FILTER, program)


def _reply(message: object) -> None:
    sys.stdout.buffer.write(msgspec.json.encode(message) + b"\n")
    sys.stdout.buffer.flush()


if __name__ == "__main__":
    allow_all_files()
    gc.disable()
    _Server(msgspec.json.decode(sys.stdin.buffer.readline(), type=_Setup)).serve()
