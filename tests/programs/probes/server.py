"""A server that follows scripts, one step whenever it is told to.

It has real sockets but no thread. So the prober reads each piece of an answer by
itself, and a case repeats exactly. Each port speaks HTTP with and without TLS.
"""

import errno
import re
import select
import socket
import ssl
import struct
import time
from contextlib import ExitStack, suppress

from bench.launchers.certificates import DAY, Authority
from tests.programs.probes import cases

REFUSES, HANGS, DENIED = "127.0.0.3", "127.0.0.4", "127.0.0.9"
LISTENING = ("127.0.0.1", "127.0.0.2", "::1", DENIED)
NAMES = {
    "localhost": ["127.0.0.1"],
    "web.test": ["127.0.0.1"],
    "a_b.test": ["127.0.0.1"],
    "123456": ["127.0.0.1"],
    "xn--bcher-kva.test": ["127.0.0.2"],
    "both.test": ["::1", "127.0.0.1"],
    "first-refuses.test": [REFUSES, "127.0.0.2"],
    "first-hangs.test": [HANGS, "127.0.0.2"],
    "all-refuse.test": [REFUSES, f"::ffff:{REFUSES}"],
    "first-denied.test": [DENIED, "127.0.0.2"],
    "denied.test": [DENIED],
}
_BUFFER_BYTES = 256 * 1024
_HANDSHAKE = b"\x16"


class Server:
    def __init__(self, folder):
        self._sockets, self._listeners = ExitStack(), []
        self.port, self.other_port = self._open_port(), self._open_port()
        authority = Authority(folder)
        self.ca_file = str(authority.ca_file)
        self.contexts = _contexts(authority, Authority(folder, "foreign-ca"))
        self.connections = []

    def _open_port(self):
        while True:
            with suppress(_Taken):
                return self._bind_everywhere(0)

    def _bind_everywhere(self, port):
        for host in (*LISTENING, REFUSES, HANGS):
            family = socket.AF_INET6 if ":" in host else socket.AF_INET
            sock = self._sockets.enter_context(socket.socket(family))
            try:
                sock.bind((host, port))
            except OSError as error:
                raise _Taken if error.errno == errno.EADDRINUSE else error from None
            port = sock.getsockname()[1]
            if host in LISTENING:
                sock.listen()
                self._listeners.append(sock)
            elif host == HANGS:
                # Linux ignores further connections while the queue is full.
                sock.listen(0)
                self._sockets.enter_context(socket.create_connection((host, port)))
        return port

    def expect(self, probe):
        self.probe, self.requests = probe, []

    def step(self):
        """Let one connection take a step. False if all of them wait."""
        for listener in select.select(self._listeners, [], [], 0)[0]:
            self.connections.append(Connection(self, listener.accept()[0]))
        return any(next(one.steps, False) for one in self.connections)

    def with_ports(self, data):
        data = data.replace(b"<port>", b"%d" % self.port)
        return data.replace(b"<other>", b"%d" % self.other_port)

    def without_ports(self, text):
        text = re.sub(rf"\b{self.port}\b", "<port>", text)
        return re.sub(rf"\b{self.other_port}\b", "<other>", text)

    def hang_up(self):
        while self.connections:
            self.connections.pop().sock.close()

    def close(self):
        self._sockets.close()


class _Taken(Exception):
    """Another process has the port at one of the addresses."""


class Connection:
    """Its generators yield True after a step, and False while they wait."""

    def __init__(self, server, sock):
        sock.setblocking(False)
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._server, self.sock = server, sock
        self._number = len(server.connections)
        self.address, self._port = sock.getsockname()[:2]
        self._tls, self._received = None, b""
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self.wakes_s = None
        self.steps = self._run()

    def _run(self):
        with self.sock, suppress(OSError, EOFError):
            yield from self._follow(self._server.probe.greeting)
            self._received = yield from self._receive()
            if self._received.startswith(_HANDSHAKE):
                yield from self._shake_hands()
            while True:
                yield from self._answer()
        yield True

    def _answer(self):
        while b"\r\n\r\n" not in self._received:
            self._received += yield from self._read()
        head, _, self._received = self._received.partition(b"\r\n\r\n")
        length = re.search(rb"(?i)\ncontent-length: (\d+)", head)
        size = int(length[1]) if length else 0
        if b"100-continue" in head:
            yield from self._follow([b"HTTP/1.1 100 Continue\r\n\r\n"])
        while len(self._received) < size:
            self._received += yield from self._read()
        body, self._received = self._received[:size], self._received[size:]
        server, place = self._server, f"{self.address} {self._port}"
        if self._tls:
            place += f" TLS {self._tls.name} {self._tls.selected_alpn_protocol()}"
        text = (head + b"\r\n\r\n" + body).decode("latin1")
        server.requests.append(
            (self._number, *map(server.without_ports, (place, text)))
        )
        yield from self._follow(server.probe.scripts[: len(server.requests)][-1])

    def _follow(self, script):
        for step in script:
            if isinstance(step, float):
                self.wakes_s = time.monotonic() + step
                while time.monotonic() < self.wakes_s:
                    yield False
                self.wakes_s = None
            elif isinstance(step, int):
                yield from self._end(step)
            elif step:
                (self._tls or self._outgoing).write(self._server.with_ports(step))
                yield from self._flush()

    def _end(self, how):
        if how == cases.RESET:
            at_once = struct.pack("ii", 1, 0)
            self.sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, at_once)
        elif how == cases.HALF_CLOSE:
            self.sock.shutdown(socket.SHUT_WR)
            yield True
            while True:
                yield from self._receive()
        elif self._tls and how == cases.CLOSE:
            with suppress(ssl.SSLWantReadError):
                self._tls.unwrap()
        elif self._tls and how == cases.BAD_RECORD:
            self._outgoing.write(b"\x17\x03\x03\x00\x20" + bytes(32))
        yield from self._flush()
        raise EOFError

    def _shake_hands(self):
        context = self._server.contexts[self._server.probe.certificate]
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_side=True)
        self._incoming.write(self._received)
        self._received = b""
        yield from self._with_tls(self._tls.do_handshake)

    def _with_tls(self, action):
        while True:
            try:
                return action()
            except ssl.SSLWantReadError:
                yield from self._flush()
                self._incoming.write((yield from self._receive()))
            except ssl.SSLError:
                yield from self._flush()  # The alert.
                raise

    def _read(self):
        if not self._tls:
            return (yield from self._receive())
        data = yield from self._with_tls(lambda: self._tls.read(_BUFFER_BYTES))
        if not data:
            yield from self._end(cases.CLOSE)
        return data

    def _receive(self):
        while True:
            with suppress(BlockingIOError):
                if data := self.sock.recv(_BUFFER_BYTES):
                    return data
                raise EOFError
            yield False

    def _flush(self):
        # A larger piece could have to wait for the kernel's window, in real time.
        while piece := self._outgoing.read(32 * 1024):
            while piece:
                sent = 0
                with suppress(BlockingIOError):
                    sent = self.sock.send(piece)
                piece = piece[sent:]
                yield bool(sent)


def _contexts(authority, foreign):
    names = tuple(NAMES)
    good = authority.issue("good", dns=names)
    bad = {
        "expired": authority.issue("expired", dns=names, left=-DAY / 2),
        "foreign": foreign.issue("foreign", dns=names),
        "misnamed": authority.issue("misnamed", dns=("localhost",)),
    }
    contexts = {}
    for kind in cases.CERTIFICATES:
        files = bad.get(kind, good)
        contexts[kind] = context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(files.cert_file, files.key_file)
        context.set_alpn_protocols(["h2", "http/1.1"])
        context.sni_callback = lambda tls, name, _: setattr(tls, "name", name)
    contexts["TLS 1.2"].maximum_version = ssl.TLSVersion.TLSv1_2
    contexts["mutual"].verify_mode = ssl.CERT_REQUIRED
    return contexts
